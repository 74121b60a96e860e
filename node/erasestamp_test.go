package node

import (
	"cmp"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// stampOfNext receives the next job of q, and returns its stamp.
func (f *flows) stampOfNext() wire.Stamp {
	f.awaitWith("q", wire.FlagReceiveStamp)
	var m wire.Msg
	f.p.check(m.Decode(f.p.take(wire.OpMsg)))
	return m.Stamp
}

// startStamped publishes a job to q, and returns the stamp of its delivery.
func (f *flows) startStamped(key string) wire.Stamp {
	answerTo(f, operator.Publish{Topic: "q", Key: []byte(key)})
	return f.stampOfNext()
}

// stampedPub returns a PUB to kids from a handler of cust-17.
func (f *flows) stampedPub(stamp wire.Stamp, key, value string) *wire.Pub {
	topic, _ := f.node.view.TopicByName([]byte("kids"))
	headers := wire.AppendHeader(wire.Headers(nil).WithHandlerKey([]byte("cust-17"), 0), wire.HeaderStamp, stamp.String())
	return &wire.Pub{TopicID: uint16(topic.ID), Flags: wire.FlagPubHeaders, Key: []byte(key), Value: []byte(value), Headers: headers}
}

// stores sends m, which must be acknowledged, and reports whether it is stored.
func (f *flows) stores(m *wire.Pub) bool {
	f.t.Helper()
	before := f.node.view.LastSeq(op.TopicID(m.TopicID), 0)
	f.equal(f.try(m.Append(nil)).Code, wire.CodeOK)
	return f.node.view.LastSeq(op.TopicID(m.TopicID), 0) > before
}

func erasureOfCustomer(topics ...string) api.ErasureReceipt {
	r := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), topics)
	r.ErasesPublished = true
	return r
}

// Goal: what an erased handler publishes reaches no file, during the erasure or
// after it, and its producer can continue.
func TestLatePublishIsDropped(t *testing.T) {
	t.Parallel()
	f, r := newErasable(t), erasureOfCustomer()
	stamp := f.startStamped("cust-17")
	answerTo(f, operator.Erase{Receipt: r})
	seq := uint64(0)
	publish := func(key, value string) bool {
		m := f.stampedPub(stamp, key, value)
		seq++
		m.ProducerID, m.ProducerSeq = 7, seq
		return f.stores(m)
	}
	for range 2 {
		f.equal(publish("", personal), false)
		f.equal(publish("cust-17", personal), false)
		f.equal(publish("payout", "1"), true)
		f.awaitErasure(r) // which restarts the node
	}
	f.equal(op.WithoutLabel(f.stored("kids", 0)[0].Headers).Get(wire.HeaderStamp) == nil, true)
}

// Goal: a publish stays unless the erasure matches both it and its handler's
// job, and follows the delivery on the same broker.
func TestLatePublishThatStays(t *testing.T) {
	t.Parallel()
	keeps := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), nil)
	for name, c := range map[string]struct {
		erasure          api.ErasureReceipt
		handler, key     string
		isLater, isAlien bool
	}{
		"an announcement":      {erasure: erasureOfCustomer(), handler: "erasure", key: "cust-17"},
		"a returning customer": {erasure: erasureOfCustomer(), handler: "cust-17", key: "cust-17", isLater: true},
		"what is kept":         {erasure: keeps, handler: "cust-17"},
		"another topic":        {erasure: erasureOfCustomer("q"), handler: "cust-17", key: "cust-17"},
		"a job that stays":     {erasure: erasureOfCustomer("kids"), handler: "cust-17", key: "cust-17"},
		"another broker":       {erasure: erasureOfCustomer(), handler: "cust-17", key: "cust-17", isAlien: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newErasable(t)
			stamp := f.startStamped(c.handler)
			answerTo(f, operator.Erase{Receipt: c.erasure})
			if c.isLater {
				stamp = f.startStamped(c.handler)
			}
			if c.isAlien {
				stamp.Cluster++
			}
			f.equal(f.stores(f.stampedPub(stamp, c.key, "1")), true)
		})
	}
}

// Goal: a publish that follows a proposed erasure waits for its outcome.
func TestLatePublishBehindErasure(t *testing.T) {
	t.Parallel()
	f, r := newErasable(t), erasureOfCustomer()
	m := f.stampedPub(f.startStamped("cust-17"), "", personal)
	f.proposeErasure(r)
	f.equal(f.try(m.Append(nil)).Code, wire.CodeBackpressure)
	f.pass(clock.Second)
	f.equal(f.stores(m), false)
	f.awaitErasure(r)
}

// Goal: only the job of a key has a stamp, and a damaged stamp is rejected.
func TestStampsAreChecked(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	f.equal(f.startStamped(""), wire.Stamp{})
	m := f.stampedPub(wire.Stamp{}, "", "1")
	m.Headers = wire.AppendHeader(nil, wire.HeaderStamp, "yesterday")
	f.contains(string(f.try(m.Append(nil)).Message), wire.HeaderStamp)
}

// stampedSchedule returns the request with which a handler sets the schedule s.
func stampedSchedule(stamp wire.Stamp, key, value string) query.Query {
	headers := wire.AppendHeader(nil, wire.HeaderStamp, stamp.String())
	return scheduleQuery("s", op.ScheduleSet, op.ScheduleSpec{EveryMillis: 3_600_000, Key: key, Value: value, Headers: string(headers)})
}

func (f *flows) scheduleOfQ() *machine.Schedule {
	topic, _ := f.node.view.TopicByName([]byte("q"))
	return f.node.view.Schedules().ByName(topic.ID, "s")
}

// Goal: a schedule that an erased handler sets with the erased key reaches no
// file, and replaces no other schedule.
func TestLateScheduleIsRejected(t *testing.T) {
	t.Parallel()
	f, r := newFlows(t, withCalendar), erasureOfCustomer()
	stamp := f.startStamped("cust-17")
	f.proposeErasure(r)
	f.equal(f.ask(stampedSchedule(stamp, "cust-17", personal)).Code, wire.CodeBackpressure)
	f.pass(clock.Second)
	f.equal(f.scheduleOfQ() == nil, true)
	for _, key := range []string{"payout", ""} {
		f.mustAsk(stampedSchedule(stamp, key, "1"))
		f.equal(f.ask(stampedSchedule(stamp, "cust-17", personal)).Code, wire.CodeUnknownDelivery)
		f.equal(*f.scheduleOfQ().ScheduleSpec, op.ScheduleSpec{EveryMillis: 3_600_000, Key: key, Value: "1"})
		f.awaitErasure(r)
	}
}

// Goal: a schedule is unchanged if only its stamp differs, and a returning
// customer may have one.
func TestStampOfScheduleIsNotStored(t *testing.T) {
	t.Parallel()
	f := newFlows(t, withCalendar)
	answerTo(f, operator.Erase{Receipt: erasureOfCustomer()})
	f.mustAsk(stampedSchedule(f.startStamped("cust-17"), "cust-17", "1"))
	first := *f.scheduleOfQ()
	f.pass(clock.Second)
	f.mustAsk(stampedSchedule(f.startStamped("cust-18"), "cust-17", "1"))
	f.equal(*f.scheduleOfQ().ScheduleSpec, *first.ScheduleSpec)
	f.equal(f.scheduleOfQ().Next, first.Next)
	f.equal(f.scheduleOfQ().Headers, "")
	f.equal(f.ask(stampedSchedule(wire.Stamp{}, "cust-17", "1")).Code, wire.CodeMalformedPayload)
}

// Goal: a child and an operator's publish are stored without their stamp, and
// reach no file if they come too late.
func TestStampsOfChildrenAndOperators(t *testing.T) {
	t.Parallel()
	f, r := newErasable(t), erasureOfCustomer()
	stamp := f.startStamped("cust-17")
	parent := f.startWith("cust-17", "", api.Options{})
	send := func(value string, want wire.Code) {
		m := f.stampedPub(stamp, "cust-17", value)
		spawn := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Queue: []byte("kids"), Children: []wire.Pub{*m}}
		f.equal(cmp.Or(f.call(parent, "set "+want.String(), spawn).Name, "OK"), want.String())
		f.equal(f.ask(query.New(operator.Publish{Topic: "kids", Key: m.Key, Value: m.Value, Headers: m.Headers})).Code, want)
	}
	send("1", wire.CodeOK)
	stored := f.stored("kids", 0)
	f.equal(len(stored), 2)
	for _, rec := range stored {
		f.equal(op.WithoutLabel(rec.Headers).Get(wire.HeaderStamp) == nil, true)
	}
	answerTo(f, operator.Erase{Receipt: r})
	send(personal, wire.CodeUnknownDelivery)
	f.awaitErasure(r)
}
