package session

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// onDealt is called with the outcome of a Deal. A receive goes to its
// connection's outbox, or waits on if none of its steps had an effect.
func (qs *queues) onDealt(q *queue, o *op.Op, res *machine.Result) {
	defers := 0
	for i := range o.Steps() {
		if o.Step(i).Action == op.ActionDefer {
			defers++
		}
	}
	if qs.delays.onOutcome(defers, res) {
		qs.pauses.deals = max(0, qs.pauses.deals-1)
	}
	if res.Code != wire.CodeOK && res.Code != wire.CodeUnknownGroup {
		qs.endDealt(q, res.Code, res.Message)
		return
	}

	// From the back, so that those who wait on keep their order.
	for r := q.dealt.Back(); r != nil; r = q.dealt.Back() {
		if res.Count < uint64(o.Steps()) {
			r.got = slices.DeleteFunc(r.got, func(m dealtMessage) bool {
				d, ok := qs.view.Delivery(q.id, m.part, m.seq)
				return !ok || d.Delivery != m.delivery || d.State != machine.DeliveryOut
			})
		}
		switch {
		case len(r.got) > 0:
			r.moveTo(receiveSending)
			qs.sendLater(r.conn)
		case r.maxMsgs == 0 || r.replaced:
			qs.end(r, wire.CodeOK, "")
		default:
			r.moveTo(receiveWaiting)
		}
	}
}

// endDealt ends the receives of a Deal that was refused, or whose outcome is
// not known.
func (qs *queues) endDealt(q *queue, code wire.Code, text string) {
	for q.dealt.Len() > 0 {
		qs.end(q.dealt.Front(), code, text)
	}
}

// sendLater makes EndTurn go on with the outbox of a connection.
func (qs *queues) sendLater(c *clientConn) {
	if rr := c.receiver; rr != nil && !rr.listed && rr.outbox.Len() > 0 {
		rr.listed = true
		qs.toSend.Push(c)
	}
}

// continueOutbox takes one step with the first receive in the outbox of a
// connection. The connections take turns.
func (qs *queues) continueOutbox(c *clientConn) {
	if c.receiver == nil { // it has closed since
		return
	}
	c.update()
	rr := c.receiver
	if rr == nil {
		return
	}
	rr.listed = false
	rr.retryAt = clock.Never
	switch r := rr.outbox.Front(); {
	case r == nil:
	case c.State() != conn.Ready:
		qs.endAll(c)
	case c.OutputFull():
		qs.stall(c)
	case r.state == receiveHeld:
		r.moveTo(receiveWaiting)
		qs.wake(r.queue)
		qs.sendLater(c)
	default:
		qs.send(r)
	}
}

// stall lets an outbox wait for room in the output. What fills it may leave
// with this turn, and the network does not report that. So the first wait is
// short.
func (qs *queues) stall(c *clientConn) {
	rr := c.receiver
	rr.retryAt = qs.now.Add(clock.Millisecond)
	if rr.stalled {
		rr.retryAt = qs.now.Add(retryPause)
	}
	rr.stalled = true
	c.CheckBy(rr.retryAt)
}

// send sends the MSGs of a receive, and ends it behind the last.
func (qs *queues) send(r *receive) {
	c, group := r.conn, r.queue.id
	attempts := uint16(qs.view.GroupSetting(group, op.SettingAttempts, uint64(qs.view.Settings().DeliveryMaxAttempts)))
	for sent := 0; len(r.got) > 0; r.got = r.got[1:] {
		m := r.got[0]
		qs.work.Visit(1)
		// A slow connection may have outlasted the lease. Without one, the
		// message is sent all the same: it was never this receive's alone.
		d, ok := qs.view.Delivery(group, m.part, m.seq)
		if !ok || d.Delivery != m.delivery || d.State != machine.DeliveryOut && r.lease != 0 {
			continue
		}
		rec, found := qs.broker.Record(r.topic, m.part, m.seq)
		if found == LookupPending {
			c.receiver.listed = true
			qs.reading.Push(c)
			return
		}
		if found != LookupHit { // its lease brings it back
			qs.stats.Unreadable++
			continue
		}
		if !c.MaySend(rec.ContentSize()) || sent+rec.ContentSize() > conn.PullBytesMax {
			qs.stall(c)
			return
		}
		msg := qs.messageOf(r, m.part, &d, &rec, attempts)
		size := len(msg.Key) + msg.CreditSize()
		sent += c.SendMessage(msg.Append(c.Reserve(wire.MaxMsgOverhead + size)))
		qs.work.Copy(size)
		qs.stats.Messages++
		c.receiver.stalled = false
	}
	qs.end(r, wire.CodeOK, "")
	qs.sendLater(c)
}

// messageOf returns the MSG of a delivery. It borrows from the record.
func (qs *queues) messageOf(r *receive, part op.PartitionID, d *machine.DeliveryView, rec *format.Record, attempts uint16) wire.Msg {
	m := wire.Msg{
		SubscriptionID: uint16(r.queue.id), TopicID: uint16(r.topic), Partition: uint16(part), Sequence: uint64(d.Sequence),
		DeliveryID: uint64(d.Delivery), Attempt: max(1, d.Attempts), OwnershipEpoch: uint64(r.id),
		Flags: wire.FlagMsgShared | wire.FlagMsgLease | wire.FlagMsgAttempts, MaxAttempts: attempts,
	}
	// Not what is left of it: a worker renews by this length.
	m.LeaseMillis = qs.leaseOf(r.queue.id, r.lease)
	if d.Attempts > 1 {
		m.Flags |= wire.FlagMsgRedelivered
	}
	// With attempts without end, 0 - 1 is the largest number.
	if d.Suspect && d.Charges >= suspectCharges(attempts) && !fault.On("job_never_suspect") {
		m.Flags |= wire.FlagMsgSuspect
	}
	qs.setContent(&m, r.conn, rec)
	return m
}
