package core

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// receiver holds the receives of a Core. One that waits costs nothing in a
// turn, and does not count among the unanswered requests.
//
// Invariant: byID has every receive except those in receiveBehind and
// receiveDone. So at most one receive of an id is in flight.
type receiver struct {
	*env
	conn       *connection
	directory  *directory
	subscriber *subscriber // has the storage for small messages
	settler    *settler

	count     uint64
	byID      map[uint64]*receive
	byRef     map[uint64]*receive // those of InputReceive that have no outcome
	outbox    ring[*receive]
	alarms    schedule[*receive]
	lastTopic []byte // of the last sending
}

// execute executes InputReceive.
func (rc *receiver) execute(in *Input) {
	opt := in.Receive
	if opt == nil {
		opt = &ReceiveOptions{}
	}
	frame, err := newFrame(in.Topic, in.Group, opt)
	if rc.fatal.Failed() {
		err = rc.fatal
	}
	if err.Failed() {
		rc.out.Received = append(rc.out.Received, Received{Ref: in.Ref, Err: err})
		return
	}
	r := &receive{ref: in.Ref, frame: frame, waitUntil: rc.now.Add(max(opt.Wait, 0))}
	rc.byRef[in.Ref] = r
	rc.add(r)
}

// add begins a receive. One with the id of an earlier one waits for its end.
func (rc *receiver) add(r *receive) {
	rc.count++
	r.receiver, r.number = rc, rc.count
	if r.frame.ID == 0 {
		r.frame.ID, r.ownID = rc.rng.producerID(), true
	}
	first := rc.byID[r.frame.ID]
	if first == nil {
		rc.byID[r.frame.ID] = r
		r.makeDue()
		return
	}
	if old := first.successor; old != nil && !old.abandoned {
		old.report(nil, Err{}) // as the broker would end it
	}
	first.successor = r
	first.endWait()
}

// cancel executes InputCancelReceive.
func (rc *receiver) cancel(ref uint64) {
	r := rc.byRef[ref]
	if r == nil {
		return
	}
	r.report(nil, Err{Reason: ReasonCanceled, Op: wire.OpSub, Code: r.refusal.Code, Message: r.refusal.Message})
	r.abandon()
	if rc.outbox.len() > 2*len(rc.byID)+requestsMax {
		rc.restart() // else callers that give up would fill it during a long outage
	}
}

func (rc *receiver) send() {
	for rc.outbox.len() > 0 && rc.conn.hasRoom() {
		r := rc.outbox.pop()
		r.inOutbox = false
		r.send()
	}
}

func (rc *receiver) timers() {
	for rc.alarms.deadline() <= rc.now {
		r := rc.alarms.pop()
		if r.state == receiveBackingOff {
			r.makeDue()
		} else {
			r.endWait()
		}
	}
}

// sent returns the receive with that id if the broker is serving it, or nil.
func (rc *receiver) sent(id uint64) *receive {
	if r := rc.byID[id]; r != nil && r.state == receiveSent {
		return r
	}
	return nil
}

// onMsg handles a MSG with FlagMsgShared.
func (rc *receiver) onMsg(f wire.Frame) error {
	var m wire.Msg
	if err := m.Decode(f.Payload); err != nil {
		return err
	}
	r := rc.sent(m.OwnershipEpoch)
	if r == nil {
		return nil // its sending was refused meanwhile, and the repeat gets it
	}
	d := Delivery{Partition: m.Partition, Attempt: m.Attempt, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
		Redelivered: m.Flags&wire.FlagMsgRedelivered != 0, FromDLQ: m.Flags&wire.FlagMsgFromDLQ != 0,
		Suspect: m.Flags&wire.FlagMsgSuspect != 0, Time: m.Timestamp, Priority: m.Priority,
		ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq, Key: m.Key, Value: m.Value, Headers: m.Headers}
	if !f.Owned {
		d.Key, d.Value = rc.subscriber.copyMessage(m.Key, m.Value)
		if len(m.Headers) > 0 {
			_, d.Headers = rc.subscriber.copyMessage(nil, m.Headers)
		}
	}
	if r.jobs == nil {
		r.jobs = make([]Job, 0, r.expected())
	}
	r.jobs = append(r.jobs, Job{Delivery: d, Receipt: m.Receipt(wire.ClusterTag(rc.directory.identity.cluster)),
		Lease: clock.Duration(m.LeaseMillis) * clock.Millisecond, MaxAttempts: m.MaxAttempts, FirstTime: m.FirstTime, JobTag: m.JobTag})
	r.uncertain = true
	return nil
}

// onEnd handles the NOTICE that ends a receive.
func (rc *receiver) onEnd(m *wire.ReceiveEnd) {
	r := rc.sent(m.ID)
	switch {
	case r == nil:
	case m.Code == wire.CodeOK:
		r.held = len(m.Message) > 0
		r.ended()
	default:
		r.uncertain = true // its dispatch batch may still be committed
		r.failed(Err{Reason: ReasonRefused, Op: wire.OpSub, Code: m.Code, Message: string(m.Message)})
	}
}

// onErr handles the ERR of a receive or of its CANCEL.
func (rc *receiver) onErr(req *request, err Err) {
	r := req.receive
	switch {
	case r.state != receiveSent || r.sendings != req.generation:
		// That sending has ended.
	case req.leave:
		r.waits = true
		r.failures++
		rc.alarms.set(r, rc.now.Add(rc.backoff(r.failures)))
	default:
		r.uncertain = r.uncertain || mayHaveWorked(err.Code)
		r.failed(err)
	}
}

// inOrder returns the receives of a map in the order in which they began.
func inOrder(receives map[uint64]*receive) []*receive {
	all := make([]*receive, 0, len(receives))
	for _, r := range receives { // order-free: sorted below
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b *receive) int { return cmp.Compare(a.number, b.number) })
	return all
}

// connectionLost queues every receive for the next connection.
func (rc *receiver) connectionLost() {
	for _, r := range inOrder(rc.byID) {
		if r.state == receiveSent {
			r.uncertain = true
		}
		if r.state != receiveReleasing {
			r.makeDue()
		}
	}
	rc.restart()
}

// restart sorts the outbox, and drops from it what is done.
func (rc *receiver) restart() {
	rc.outbox = ring[*receive]{}
	for _, r := range inOrder(rc.byID) {
		if r.inOutbox {
			rc.outbox.push(r)
		}
	}
}

// end fails what the application waits for, because the Core ends.
func (rc *receiver) end(err Err) {
	err.Op = wire.OpSub
	for _, r := range inOrder(rc.byRef) {
		r.report(nil, err)
	}
	clear(rc.byID)
	rc.outbox, rc.alarms = ring[*receive]{}, schedule[*receive]{}
}
