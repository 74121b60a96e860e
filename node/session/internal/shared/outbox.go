package shared

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// missesMax is how many dispatches may give a non-blocking receive only jobs
// that become dead letters (dead_letter_on_receive) before it ends empty. Each
// such dispatch costs two commits, and a queue may have thousands of these
// jobs.
const missesMax = 8

// onDispatched is called with the outcome of a Deal, the op of a dispatch. Each
// receive that has got leases moves to the outbox of its connection. The others
// keep waiting or end.
func (gs *Groups) onDispatched(g *group, o *op.Op, res *machine.Result) {
	if isFinal(res) {
		gs.host.ReserveDefers(-countDefers(o))
		gs.pauses.dispatches = max(0, gs.pauses.dispatches-1)
	}
	if res.Code != wire.CodeOK && res.Code != wire.CodeUnknownGroup {
		gs.endAssigned(g, res.Code, res.Message)
		return
	}

	// Iterate from the back. Receives that keep waiting are pushed to the front
	// of their list, so this preserves their order.
	for r := g.assigned.Back(); r != nil; r = g.assigned.Back() {
		// A step has no effect if another op came first, such as a purge.
		if res.Count < uint64(o.Steps()) {
			r.jobs = slices.DeleteFunc(r.jobs, func(j assignedJob) bool {
				d, ok := gs.view.Delivery(g.id, j.part, j.seq)
				return !ok || d.Delivery != j.delivery || d.State != machine.DeliveryOut
			})
		}
		if res.Dead {
			r.misses++
		}
		givesUp := (!r.Wait || r.canceled) && r.misses >= missesMax
		switch {
		case len(r.jobs) > 0:
			gs.onLeased(r)
			r.moveTo(receiveSending)
			r.owner.sendLater()
		case r.MaxMsgs == 0 || r.replaced || givesUp:
			gs.end(r, wire.CodeOK, "")
		case r.multi != nil:
			gs.unclaim(r)
		default:
			r.moveTo(receiveWaiting)
		}
	}
}

func countDefers(o *op.Op) (n int) {
	for i := range o.Steps() {
		if o.Step(i).Action == op.ActionDefer {
			n++
		}
	}
	return n
}

// endAssigned ends the receives of a Deal that was refused, or whose outcome is
// not known. Their clients repeat them.
func (gs *Groups) endAssigned(g *group, code wire.Code, text string) {
	for g.assigned.Len() > 0 {
		gs.end(g.assigned.Front(), code, text)
	}
}

// sendLater queues the connection so that Serve sends the jobs in its outbox.
func (rr *Receiver) sendLater() {
	if !rr.listed && rr.outbox.Len() > 0 {
		rr.listed = true
		rr.groups.toSend.Push(rr.client)
	}
}

// outboxQuantum is how many receives of one connection are completed before the
// next connection is served. With a quantum of 1, each write to a socket would
// carry only a job or two.
const outboxQuantum = 32

// continueOutbox sends the jobs of up to outboxQuantum receives in the outbox
// of c, within the turn's work budget.
func (gs *Groups) continueOutbox(c Client) {
	gs.beginSending()
	if c.Receiver() == nil { // the connection has closed since it was queued
		return
	}
	c.Update()
	rr := c.Receiver()
	if rr == nil {
		return
	}
	rr.listed = false
	rr.retryAt = clock.Never
	for n := 1; rr.handleFirst(); n++ {
		if n == outboxQuantum || gs.work.Full(work.Pulls) {
			rr.sendLater()
			return
		}
		gs.beginSending()
	}
}

func (gs *Groups) beginSending() {
	gs.work.Step(work.Pulls, "messages of a receive")
	gs.work.Visit(1)
}

// handleFirst handles the first receive in the outbox, and reports whether the
// next one may follow.
func (rr *Receiver) handleFirst() bool {
	switch r := rr.outbox.Front(); {
	case r == nil:
	case rr.conn.State() != conn.Ready:
		rr.EndAll()
	case rr.conn.OutputFull():
		rr.stall()
	case r.state == receiveHeld:
		// The connection can send again, so the receive may take jobs again.
		r.moveTo(receiveWaiting)
		rr.groups.wake(r.group)
		return rr.outbox.Len() > 0
	default:
		return rr.send(r) && rr.outbox.Len() > 0
	}
	return false
}

// stall schedules another try of the outbox, because the output is full. The
// first wait is short, because the output may drain within this turn, and the
// network does not report that.
func (rr *Receiver) stall() {
	wait := clock.Millisecond
	if rr.stalled {
		wait = retryPause
	}
	rr.retryAt = rr.groups.host.Now().Add(wait)
	rr.stalled = true
	rr.conn.CheckBy(rr.retryAt)
}

// send sends a MSG for each job of a receive, and then ends it. It returns
// false if it has to wait.
func (rr *Receiver) send(r *receive) bool {
	gs, id := rr.groups, r.group.id
	for sent := 0; len(r.jobs) > 0; r.jobs = r.jobs[1:] {
		j := r.jobs[0]
		gs.work.Visit(1)
		// Skip a job whose lease has ended while the connection was slow. A
		// receive that asked for a lease of 0 gets the job anyway, because it
		// never had the job exclusively.
		d, ok := gs.view.Delivery(id, j.part, j.seq)
		if !ok || d.Delivery != j.delivery || d.State != machine.DeliveryOut && r.Lease != 0 {
			continue
		}
		// An erasure may have begun since the lease. The job's stamp would
		// follow that erasure, so its publishes would stay.
		tags := gs.view.Label(op.Origin{Group: id, Partition: j.part, Sequence: j.seq}).OwnerTags
		if gs.view.Erasures().Removing() > 0 && gs.view.Erasures().Doomed(r.Topic, j.part, j.seq, tags.Own, tags.Root) != 0 {
			continue
		}
		rec, ok, pending := gs.host.Record(r.Topic, j.part, j.seq)
		if pending {
			rr.listed = true
			gs.reading.Push(rr.client)
			return false
		}
		if !ok { // the record is unreadable; the job is redelivered when its lease expires
			gs.Stats.Unreadable++
			continue
		}
		if !rr.conn.MaySend(rec.ContentSize()) || sent+rec.ContentSize() > conn.PullBytesMax {
			rr.stall()
			return false
		}
		if r.multi != nil && !r.isAnnounced {
			r.announce()
		}
		m := &gs.message
		*m = gs.messageOf(r, j.part, &d, gs.view.MaxAttempts(id, j.part, j.seq))
		if gs.mayWorkAhead(r) && gs.mayWait(id, &d, m.MaxAttempts, &rec) {
			m.Flags |= wire.FlagMsgMayWait
		}
		if r.Stamp {
			m.Stamp = gs.host.StampOf(tags)
		}
		gs.record = rec
		rr.client.SetContent(m, &gs.record)
		size := len(m.Key) + m.CreditSize()
		sent += rr.conn.SendMessage(m.Append(rr.conn.Reserve(wire.MaxMsgOverhead + size)))
		gs.work.Copy(size)
		gs.Stats.Messages++
		gs.onSent(r, &d, &gs.record, tags)
		rr.stalled = false
	}
	gs.end(r, wire.CodeOK, r.endText())
	return true
}

// messageOf returns the MSG of a delivery, without its content.
func (gs *Groups) messageOf(r *receive, part op.PartitionID, d *machine.DeliveryView, attempts uint16) wire.Msg {
	m := wire.Msg{
		SubscriptionID: uint16(r.group.id), TopicID: uint16(r.Topic), Partition: uint16(part), Sequence: uint64(d.Sequence),
		DeliveryID: uint64(d.Delivery), Attempt: max(1, d.Attempts), OwnershipEpoch: r.clientID(),
		Flags: wire.FlagMsgShared | wire.FlagMsgLease | wire.FlagMsgAttempts, MaxAttempts: attempts, Failures: d.Charges,
	}
	// Send the lease's full length and not the remaining time, because the
	// worker schedules its renewals by this length.
	m.LeaseMillis = gs.LeaseOf(r.group.id, r.Lease)
	if r.FirstTime && d.First != 0 {
		m.Flags |= wire.FlagMsgFirstTime
		m.FirstTime = d.First
	}
	if d.Attempts > 1 {
		m.Flags |= wire.FlagMsgRedelivered
	}
	if d.Suspect && d.Charges >= gs.host.SuspectAfter(attempts) {
		m.Flags |= wire.FlagMsgSuspect
	}
	return m
}
