package session

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// reconnectGrace is how long workers get to connect again after an outage.
const reconnectGrace = 10 * clock.Second

// stallGraceFrom is the stall of a disk or quorum from which on clients may
// have given up their connections. A disk that is always a little slow earns no
// grace, or no lease would ever end.
const stallGraceFrom = 3 * clock.Second

// pauses moves the deadlines of shared groups by the time in which no worker
// could extend them (queues.md, "The clock of leases").
//
// Invariant 1: no Expire is proposed while time is owed. Behind the Pause it
// may be, because Apply checks the deadline.
type pauses struct {
	*env
	owed  outage
	grace clock.Duration // at least this much on top of it
	deals int            // in the log's queue
}

// beginEpoch owes the workers of an earlier leader the time to find this one.
// Log time has run since the EpochStart was written, however long its commit
// took, so that is owed too.
func (p *pauses) beginEpoch() {
	p.leaseClock.takeOutage()
	if p.view.Leases() > 0 {
		p.owed.stalled = p.sinceWritten()
		p.grace = reconnectGrace
	}
}

// holds reports whether leases must not end now.
func (p *pauses) holds() bool {
	return (p.owed != outage{} || p.grace > 0) && !fault.On("outage_is_no_pause")
}

// settle adds the outage since the last call to what is owed, and proposes a
// Pause once the outage is over.
func (p *pauses) settle() {
	last := p.leaseClock.takeOutage()
	p.owed.refused += last.refused
	p.owed.stalled += last.stalled
	if !p.holds() || p.leaseClock.stalls() || p.stopping || p.broker.Refusing() != wire.CodeOK {
		return
	}

	// A client's backoff grows with the outage, so a short one needs little
	// grace.
	grace := p.owed.refused
	if p.owed.stalled >= stallGraceFrom {
		grace += p.owed.stalled
	}
	pause := p.owed.refused + p.owed.stalled + max(p.grace, min(grace, reconnectGrace))
	p.proposal = op.Op{Kind: op.KindPause, DelayMillis: uint32(min(pause.Millis()+1, math.MaxUint32))}
	// A Deal in the log's queue has a deadline too, which runs since its write.
	if p.view.Leases()+p.deals == 0 || p.propose(Ref{}) == wire.CodeOK {
		p.owed = outage{}
		p.grace = 0
	}
}
