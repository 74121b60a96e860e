package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Tick does what is due now.
func (s *Sessions) Tick(now clock.Reading) {
	s.begin(now)
	s.conns.pool.Tick()
	if s.leader.leading {
		s.shared.CoverOutage()
		s.deliveries.expireLeases()
		s.members.expire()
		s.groups.expireRevokes()
		s.groups.assignDue()
		s.proposeTickIfDue()
		s.proposeAgain()
	}
}

// proposeAgain proposes what was refused or had to wait for a record.
func (s *Sessions) proposeAgain() {
	if s.now >= s.retryAt {
		s.retryAt = clock.Never
		s.deadLetters.resume()
		s.members.leavesDue = s.members.pendingLeaves.Len()
	}
	s.members.retryLeaves()
	s.deadLetters.run()
}

// hasWork reports whether this turn has left something to the next one.
func (s *Sessions) hasWork() bool {
	if s.conns.pool.HasToResume() || !s.conns.toPull.Empty() || s.conns.updating() {
		return true
	}
	return s.shared.HasWork() || s.deliveries.reassignment.pending() || s.deadLetters.hasWork() || s.topics.wakes.pending() || s.members.leavesDue > 0
}

// NextDeadline returns when Tick has to be called next, or clock.Never.
func (s *Sessions) NextDeadline() clock.Instant {
	if s.hasWork() {
		return s.now
	}
	at := s.conns.pool.NextDeadline()
	if s.leader.leading {
		at = min(at, s.leaseClock.nextTurn(s.nextLeaseDeadline()), s.groups.assignAt, s.groups.grace.endsAt, s.nextTick(), s.retryAt, s.shared.Deadline())
		if s.now < s.deliveries.pausedUntil {
			at = min(at, s.deliveries.pausedUntil)
		}
	}
	return at
}

// nextLeaseDeadline returns the first deadline on the lease clock.
func (s *Sessions) nextLeaseDeadline() clock.Instant {
	at := s.members.timeouts.Earliest()
	if s.now >= s.deliveries.pausedUntil {
		at = min(at, s.deliveries.leases.Earliest())
	}
	// The leases of shared groups are in log time. Regular turns continue while
	// they run, so that a pause of the process is noticed.
	if s.leader.leading && s.view.Leases() > 0 {
		at = min(at, s.leaseClock.now.Add(tickPeriod))
	}
	return min(at, s.groups.revokes.Earliest())
}

// EndTurn does what the events of the turn made possible. It appends to out
// what connections send, close and pause: one Send per connection.
func (s *Sessions) EndTurn(now clock.Reading, out []net.Request) []net.Request {
	s.begin(now)
	s.conns.continueUpdates()
	if s.leader.leading {
		s.proposeAgain()
		s.shared.CoverOutage()
		s.wakeConfirmed()
		s.shared.WakeDue()
		s.topics.continueWakes()
		s.topics.forgetProducers()
		s.topics.shrinkWindows()
		s.work.Step(work.Changeover, "change of owners")
		s.deliveries.continueReassignment()
	}

	// Each of these can make work for the others: a resumed frame may be a
	// PULL, and an answer may free the frames behind it.
	s.conns.pool.GrantRoom()
	for s.mayResume() || s.pulls.mayServe() || s.shared.MayServe() {
		s.resumeAll()
		s.serve()
		s.conns.pool.GrantRoom()
	}
	s.pulls.endTurn()

	// Leases pause while an ACK could not take effect.
	frozen := s.broker.Refusing() != wire.CodeOK || s.stopping
	s.leaseClock.endTurn(frozen, s.broker.Pending() > 0, s.nextLeaseDeadline() != clock.Never)
	s.deliveries.reassignment.left = s.work.Budget(work.Changeover)
	return s.conns.pool.Flush(out)
}

// wakeConfirmed wakes the PULLs and receives that wait for a round, if one has
// been answered.
func (s *Sessions) wakeConfirmed() {
	if _, confirmed := s.reads.Rounds(); confirmed > s.round {
		s.round = confirmed
		s.pulls.wakeUnconfirmed()
		s.shared.OnConfirmed()
	}
}

// serve serves PULLs and receives. They have one budget, so they alternate in
// going first.
func (s *Sessions) serve() {
	s.sharedFirst = !s.sharedFirst && s.shared.MayServe()
	if s.sharedFirst {
		s.shared.Serve()
	}
	s.pulls.serveWoken()
	s.shared.Serve()
}

// Stop begins the end of the node: nothing new is read, what is committed is
// answered, and each connection closes once it has no unanswered request.
func (s *Sessions) Stop(now clock.Reading) {
	s.begin(now)
	if !s.stopping {
		s.stopping = true
		s.conns.pool.Stop()
		s.conns.updateAll()
	}
}

// Drained reports whether no connection is left after Stop.
func (s *Sessions) Drained() bool { return s.stopping && s.conns.slots.inUse() == 0 }
