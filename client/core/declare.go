package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/wire"
)

// declareCall is a DECLARE that is repeated, on later connections too, until it
// has a final answer. It comes from the application (ref), from a producer or
// consumer that begins to use a topic, or from a look-up of a name that is in
// use (topic).
type declareCall struct {
	ref      uint64
	producer *producer
	consumer *consumer
	worker   *worker
	topic    *topic

	name       string
	partitions uint16 // 0 for the broker's default
	remove     bool
	mustExist  bool   // the topic is found and never created
	queue      bool   // the topic is made a queue, unless mustExist is set
	byKey      bool   // with order=key
	viaDLQ     bool   // the last request named the dead-letter topic, see sendCall
	joined     *topic // what the producer or consumer gets

	inFlight  bool
	uncertain bool // an earlier sending may have had its effect
	abandoned bool // its outcome is not reported, or is reported already
	failures  int
	refusal   Err // the last one
	due       clock.Instant
}

// declare executes InputDeclare and InputDelete.
func (d *directory) declare(in *Input) {
	d.start(&declareCall{ref: in.Ref, name: in.Topic, partitions: in.Count, remove: in.Kind == InputDelete,
		queue: in.Queue, byKey: in.ByKey})
}

// start queues a call. It fails at once if the broker would refuse the name.
func (d *directory) start(k *declareCall) {
	if d.fatal.Failed() {
		d.finish(k, wire.DeclareResult{}, d.fatal)
		return
	}
	name := []byte(k.name)
	if err := wire.CheckTopicName(name); err != nil && (k.remove || !wire.IsDLQName(name)) {
		d.finish(k, wire.DeclareResult{}, declareRefused(wire.CodeInvalidTopic, err.(*wire.DecodeError).Message))
		return
	}
	k.due = d.now
	d.calls = append(d.calls, k)
}

func declareRefused(code wire.Code, message string) Err {
	return Err{Reason: ReasonRefused, Op: wire.OpDeclare, Code: code, Message: message}
}

// send sends every call that is due.
func (d *directory) send() {
	for i := 0; i < len(d.calls); {
		k := d.calls[i]
		if !k.inFlight && d.now >= k.due && d.conn.hasRoom() {
			d.sendCall(k)
		}
		if i < len(d.calls) && d.calls[i] == k {
			i++ // else it has failed and is removed
		}
	}
}

// deadline returns when the next call is due.
func (d *directory) deadline() clock.Instant {
	next := clock.Never
	for _, k := range d.calls {
		if !k.inFlight {
			next = min(next, k.due)
		}
	}
	return next
}

func (d *directory) sendCall(k *declareCall) {
	m := wire.Declare{Topic: []byte(k.name), PartitionCount: k.partitions}
	k.viaDLQ = false
	switch {
	case k.remove:
		m.Flags = wire.FlagDeclareDelete
	case k.mustExist && d.conn.server.known:
		m.Flags = wire.FlagDeclareLookup
	case k.mustExist && !wire.IsDLQName(m.Topic):
		// A broker without LOOKUP would create the topic. It never creates a
		// dead-letter topic, so ask for that: its id is the topic's plus one
		// (protocol.md, "Topics").
		dlq, ok := wire.DLQName(m.Topic)
		if !ok {
			d.remove(k)
			d.finish(k, wire.DeclareResult{}, declareRefused(wire.CodeInvalidTopic,
				"this broker cannot look up a topic name of more than 251 bytes: let it be declared"))
			return
		}
		m.Topic, k.viaDLQ = dlq, true
	case k.queue && !k.mustExist:
		if !d.conn.server.hasQueues() { // it would make an ordinary topic
			d.remove(k)
			d.finish(k, wire.DeclareResult{}, errNoQueues(wire.OpDeclare))
			return
		}
		m.Flags = wire.FlagDeclareQueue
		if k.byKey {
			m.Flags |= wire.FlagDeclareByKey
		}
	}
	d.conn.buf = m.Append(d.conn.buf)
	k.inFlight = true
	d.conn.request(request{op: wire.OpDeclare, call: k})
}

// callOK handles the OK of a DECLARE.
func (d *directory) callOK(k *declareCall, res wire.DeclareResult) {
	k.inFlight = false
	d.remove(k)
	if k.viaDLQ && res.TopicID > 0 {
		res.TopicID--
	}
	if !k.abandoned && (k.producer != nil || k.consumer != nil) {
		k.joined = d.join(k, res)
		if k.joined == nil {
			d.calls = append(d.calls, k) // repeat it after the look-up
			return
		}
	}
	d.finish(k, res, Err{})
}

// callRefused handles the ERR of a DECLARE: the call is repeated, or fails.
func (d *directory) callRefused(k *declareCall, err Err, info wire.CodeInfo) {
	k.inFlight, k.refusal = false, err
	if info.Outcome == wire.OutcomeUnknown {
		k.uncertain = true
	}
	repeat := info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader
	// Only an operator lifts a limit of topics, partitions or groups. But the
	// memory of groups comes back as messages are settled.
	if err.Code == wire.CodeQuotaExceeded {
		repeat = reason.Of(err.Code, err.Message) == reason.GroupsMemory
	}
	repeat = repeat || k.topic != nil && err.Code != wire.CodeUnknownTopic && err.Code != wire.CodeNotPermitted // the users of the topic need an answer
	if !k.abandoned && repeat && !formatStaysOld(&err, k.failures) {
		k.failures++
		k.due = d.now.Add(d.backoff(k.failures))
		return
	}
	err.Unknown = k.uncertain
	d.remove(k)
	d.finish(k, wire.DeclareResult{}, err)
}

// callLost handles a DECLARE whose connection ended before the answer.
func (d *directory) callLost(k *declareCall) {
	k.inFlight, k.uncertain = false, true
	k.due = d.now
	if k.abandoned {
		d.remove(k)
	}
}

func (d *directory) remove(k *declareCall) {
	for i, other := range d.calls {
		if other == k {
			d.calls = append(d.calls[:i], d.calls[i+1:]...)
			return
		}
	}
}

// finish reports the outcome of a call to where it came from.
func (d *directory) finish(k *declareCall, res wire.DeclareResult, err Err) {
	switch {
	case k.abandoned:
	case k.topic != nil:
		d.lookedUp(k.topic, res, err)
	case k.producer != nil:
		k.producer.resolved(k.joined, err)
	case k.consumer != nil:
		k.consumer.resolved(k.joined, err)
	case k.worker != nil:
		k.worker.declared(err)
	default:
		d.event(Event{Kind: EventDeclared, Ref: k.ref, TopicID: res.TopicID, Partitions: res.PartitionCount,
			Declared: res.Created, Err: err})
	}
}

// cancel executes InputCancelDeclare. The call fails now and is not sent again.
func (d *directory) cancel(ref uint64) {
	for _, k := range d.calls {
		if k.ref != ref || k.producer != nil || k.consumer != nil || k.worker != nil || k.topic != nil || k.abandoned {
			continue
		}
		d.finish(k, wire.DeclareResult{}, Err{Reason: ReasonCanceled, Unknown: k.inFlight || k.uncertain, Op: wire.OpDeclare,
			Code: k.refusal.Code, Message: k.refusal.Message})
		k.abandoned = true
		if !k.inFlight {
			d.remove(k)
		}
		return
	}
}

// abandon ends the call of a producer or a consumer that ends before its topic
// is resolved. The other argument is nil.
func (d *directory) abandon(p *producer, s *consumer) {
	for i := 0; i < len(d.calls); {
		k := d.calls[i]
		if (p == nil || k.producer != p) && (s == nil || k.consumer != s) {
			i++
			continue
		}
		k.abandoned = true
		if k.inFlight {
			i++ // its answer is still to come
			continue
		}
		d.calls = append(d.calls[:i], d.calls[i+1:]...)
	}
}

// end fails every call because the Core ends. Look-ups of names in use have
// nothing to report: their users end as well.
func (d *directory) end(err Err) {
	calls := d.calls
	d.calls = nil
	for _, k := range calls {
		if k.topic == nil {
			e := err
			e.Unknown = k.uncertain || k.inFlight
			d.finish(k, wire.DeclareResult{}, e)
		}
	}
}
