package session

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Every connection may have receivesMin receives. More are accepted while all
// connections together have fewer than Config.MaxReceives.
const receivesMin = 16

// pollsMin is how many receives without WAIT a connection may have beyond those
// limits. Otherwise receives that wait on idle queues would keep the other
// workers of their connection from every job.
const pollsMin = 16

const textLeaseMax = "a lease is at most 12 hours: ask for a shorter one, and extend it while the job runs"

// takesQueues reports whether the log may have the ops of queues, or else
// refuses the request.
func (r request) takesQueues(feature string) bool {
	if r.c.conns.view.Settings().Version >= op.VersionFourth {
		return true
	}
	r.refuse(wire.CodeMetadataReadOnly, format.NeedsVersion(feature, op.VersionFourth))
	return false
}

// takesLease reports whether a lease is in range, or else refuses the request.
func (r request) takesLease(millis uint32) bool {
	if millis > wire.MaxLeaseMillis && millis != wire.LeaseOfGroup {
		r.refuse(wire.CodeMutationNotPackable, textLeaseMax)
		return false
	}
	return true
}

// receive executes a SUB with RECEIVE.
func (qs *queues) receive(r request, payload []byte) {
	var m wire.Receive
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if m.Flags&wire.FlagReceiveCancel != 0 {
		qs.cancel(r, &m)
		return
	}
	if !qs.admit(r, &m) {
		return
	}
	t, ok := qs.view.TopicByName(m.Topic)
	if !ok {
		qs.refuseUnknown(r, "no topic has this name: create it first (mortarmq topics create NAME --queue)")
		return
	}

	demand := &receive{
		topic: t.ID, serial: t.Serial, id: op.ReceiveID(m.ID), lease: m.LeaseMillis, maxMsgs: min(m.MaxMsgs, wire.MaxReceiveMsgs), maxBytes: cmp.Or(m.MaxBytes, qs.cfg.CreditBytes),
		waits: m.Flags&wire.FlagReceiveWait != 0, keyRuns: m.Flags&wire.FlagReceiveKeyRuns != 0,
	}
	demand.isPoll = !demand.waits
	if r.c.receiver == nil {
		r.c.receiver = &receiver{retryAt: clock.Never}
	}
	g, ok := qs.groupOf(&m)
	switch {
	case !ok && m.Flags&wire.FlagSubMustExist != 0:
		qs.refuseUnknownAs(r, wire.CodeUnknownGroup, "the topic has no such shared group: make it first (mortarmq topics create NAME --queue)")
	case !ok:
		qs.proposal = op.Op{Kind: op.KindShare, Topic: t.ID, Name: m.Group, StartPolicy: uint8(m.StartPolicy)}
		if m.Flags&wire.FlagReceiveByKey != 0 {
			qs.proposal.Flags = op.FlagKey
		}
		r.c.receiver.joining = demand
		r.proposeWithin()
	case g.Topic != t.ID:
		text := "the names of groups are common to all topics, and " + qs.view.ReadsAnother(g.Topic)
		r.refuseJoin(&op.Op{Name: m.Group}, &machine.Result{Code: wire.CodeGroupExistsMismatch, Message: text})
	case !g.Shared:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextIsPartitioned)
	case m.Flags&wire.FlagReceiveByKey != 0 && !g.ByKey:
		r.refuse(wire.CodeGroupExistsMismatch, machine.TextNotByKey)
	default:
		qs.accept(r, demand, g.ID)
	}
}

// groupOf returns the group that a receive names.
func (qs *queues) groupOf(m *wire.Receive) (machine.GroupView, bool) {
	if len(m.Group) == 0 {
		return qs.view.DefaultGroup(string(m.Topic))
	}
	return qs.view.GroupByName(m.Group)
}

// admit reports whether a connection may have one more receive, or else refuses
// it.
func (qs *queues) admit(r request, m *wire.Receive) bool {
	if !r.c.may(access.Consume, m.Topic) {
		r.refuse(wire.CodeNotPermitted, textNoConsume)
		return false
	}
	if !r.takesQueues("a shared group") || !r.takesLease(m.LeaseMillis) {
		return false
	}
	if code := qs.broker.Refusing(); code != wire.CodeOK {
		r.refuse(code, "")
		return false
	}
	switch rr := r.c.receiver; {
	case rr == nil || rr.all.Len() < receivesMin:
	case m.Flags&wire.FlagReceiveWait == 0 && rr.polls < pollsMin && rr.all.Len() < wire.MaxReceivesPerConn:
	case rr.all.Len() >= wire.MaxReceivesPerConn:
		r.refuse(wire.CodeMaxWaitingPulls, "this connection has 8192 receives: wait until one ends, or open another connection")
		return false
	case qs.receives >= qs.cfg.MaxReceives:
		r.refuse(wire.CodeMaxWaitingPulls, "the broker has as many receives as it takes, so a connection may have only 16 that wait: ask without waiting")
		return false
	}
	return true
}

// onShared is called with the outcome of a Share, if its SUB still waits.
func (qs *queues) onShared(r request, o *op.Op, res *machine.Result) {
	r.c.update()
	rr := r.c.receiver
	switch {
	case res.Code != wire.CodeOK:
		r.refuseJoin(o, res)
	case rr == nil || qs.stopping:
		r.refuse(qs.notServing())
	case !r.c.mayByID(access.Consume, o.Topic): // the right went while the op was in the log
		r.refuse(wire.CodeNotPermitted, textNoConsume)
	default:
		demand := rr.joining
		rr.joining = nil
		qs.accept(r, demand, res.Group)
	}
}

// accept answers the SUB of a receive, and lists it for the group's next round.
func (qs *queues) accept(r request, demand *receive, group op.GroupID) {
	q := qs.ensure(group)
	// The client has repeated it, so nobody reads what the earlier one would
	// get.
	if earlier := q.byID[demand.id]; earlier != nil {
		earlier.replaced = true
		if earlier.state != receiveDealt && earlier.state != receiveSending {
			qs.end(earlier, wire.CodeOK, "")
		}
	}
	if q.byID == nil {
		q.byID = map[op.ReceiveID]*receive{}
	}
	q.byID[demand.id] = demand
	demand.conn = r.c
	demand.queue = q
	q.arrived.PushBack(&demand.inState, demand)
	r.c.receiver.all.PushBack(&demand.inConn, demand)
	if demand.isPoll {
		r.c.receiver.polls++
	}
	q.receives++
	qs.receives++
	qs.wake(q)
	r.ok()
}

// cancel executes a SUB with CANCEL. What a round has dealt is still sent.
func (qs *queues) cancel(r request, m *wire.Receive) {
	g, _ := qs.groupOf(m)
	if q := qs.find(g.ID); q != nil {
		if demand := q.byID[op.ReceiveID(m.ID)]; demand != nil && demand.conn == r.c {
			// One that has just arrived still gets what is ready, or a very
			// short wait would find less than none.
			demand.waits = false
			if demand.state == receiveWaiting || demand.state == receiveHeld {
				qs.end(demand, wire.CodeOK, "")
			}
		}
	}
	r.ok()
}

// end ends a receive, in any state. What it was dealt and not sent stays in
// flight, for a repeat. An empty text stands for the usual one of the code.
func (qs *queues) end(r *receive, code wire.Code, text string) {
	c := r.conn
	if text == "" && code != wire.CodeOK {
		text = c.conns.refusalText(code)
	}
	c.SendReceiveEnd(&wire.ReceiveEnd{ID: uint64(r.id), Code: code, Message: []byte(text)})
	qs.forget(r)
}

func (qs *queues) forget(r *receive) {
	q := r.queue
	r.unlist()
	r.conn.receiver.all.Remove(&r.inConn)
	if r.isPoll {
		r.conn.receiver.polls--
	}
	r.conn = nil
	if q.byID[r.id] == r {
		delete(q.byID, r.id)
	}
	q.receives--
	qs.receives--
	if q.receives == 0 {
		qs.wake(q) // to be removed
	}
}

// abandon forgets the receives of a connection that has ended.
func (qs *queues) abandon(c *clientConn) {
	if rr := c.receiver; rr != nil {
		qs.work.Visit(rr.all.Len() / receivesPerVisit)
		for rr.all.Len() > 0 {
			qs.forget(rr.all.Front())
		}
	}
}

// endAll ends the receives of a connection that ends.
func (qs *queues) endAll(c *clientConn) {
	if c.receiver == nil {
		return
	}
	if c.epochs != c.conns.epochs {
		c.endReceivesOfEpoch()
		return
	}
	all := &c.receiver.all
	qs.work.Visit(all.Len() / receivesPerVisit)
	code, text := qs.notServing()
	for all.Len() > 0 {
		qs.end(all.Front(), code, text)
	}
}

// dismiss ends the receives of a connection whose right is gone.
func (qs *queues) dismiss(c *clientConn) {
	if c.receiver == nil {
		return
	}
	qs.work.Visit(c.receiver.all.Len() / receivesPerVisit)
	for r := c.receiver.all.Front(); r != nil; {
		next := r.inConn.Next()
		if _, ok := qs.view.Topic(r.topic); ok && !c.mayByID(access.Consume, r.topic) {
			qs.end(r, wire.CodeNotPermitted, textNoConsume)
		}
		r = next
	}
}
