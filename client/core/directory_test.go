package core

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// values returns the values of all messages of a topic.
func values(t *testnode.Topic) (all []string) {
	for _, log := range t.Logs {
		for _, r := range log {
			all = append(all, r.Value)
		}
	}
	return all
}

// Goal: when a broker has other data, and so other topic ids, messages are
// still published to the topic with the producer's name. Those that were in
// flight end as Unknown, and are not in the new topic.
func TestTopicIDsChange(t *testing.T) {
	for _, c := range []struct {
		name    string
		cluster byte
		epoch   uint64
	}{{"wiped", 2, 1}, {"restored", 1, 3}, {"restarted later", 1, 9}} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, Options{})
			w.broker.Epoch = 5
			w.broker.Declare("orders", 4)
			w.broker.Declare("billing", 4)
			w.producer(1, "orders", nil)
			w.publish(1, 1, 0, "", "a")
			w.outcome(1)
			w.publish(1, 2, 0, "", "in flight")
			w.broker.Restore(c.cluster, c.epoch)
			w.broker.Declare("billing", 4)
			w.broker.Declare("orders", 2)
			w.turn(Input{Kind: InputPublish, Handle: 1, Ref: 3, Partition: AnyPartition, Key: []byte("k"), Value: []byte("unsent")})
			w.cut(w.current(), 0)
			w.publish(1, 4, 1, "", "later")
			w.publish(1, 5, 3, "", "in a partition that is no more")
			if o := w.outcome(2); o.Err.Reason != ReasonReplaced || !o.Err.Unknown {
				t.Errorf("in flight: %+v", o.Err)
			}
			for _, ref := range []uint64{4} {
				if o := w.outcome(ref); o.Err.Failed() || o.ProducerSeq != 1 {
					t.Errorf("publish %d: %+v", ref, o)
				}
			}
			if o := w.outcome(5); o.Err.Code != wire.CodeUnknownPartition || o.Err.Unknown {
				t.Errorf("publish 5: %+v", o)
			}
			w.outcome(3)
			w.publish(1, 6, 0, "", "last")
			if o := w.outcome(6); o.Err.Failed() {
				t.Errorf("%+v", o)
			}
			if all := values(w.broker.Topic("billing")); len(all) > 0 {
				t.Errorf("billing holds %q", all)
			}
			if all := values(w.broker.Topic("orders")); slices.Contains(all, "in flight") || !slices.Contains(all, "later") || !slices.Contains(all, "last") {
				t.Errorf("orders holds %q", all)
			}
			if e := w.findEvent(EventProducerMoved); e == nil || e.Partitions != 2 || e.TopicID != 3 {
				t.Errorf("%+v", e)
			}
			w.checkViolations()
		})
	}
}

// Goal: messages that were never sent are published to the new topic of that
// name, in order and in the partition of their key.
func TestUnsentGoesToNewTopic(t *testing.T) {
	w := newWorld(t, Options{})
	w.broker.Declare("other", 4)
	w.producer(1, "orders", nil)
	w.cut(w.current(), 0)
	w.broker.Restore(1, 1)
	w.broker.Declare("orders", 7)
	for i := range 20 {
		w.publish(1, uint64(i), AnyPartition, "k", fmt.Sprint(i))
	}
	for i := range 20 {
		o := w.outcome(uint64(i))
		if o.Err.Failed() || o.Partition != wire.Partition([]byte("k"), 7) || o.Sequence != uint64(i+1) {
			t.Fatalf("%d: %+v", i, o)
		}
	}
	w.checkViolations()
}

// Goal: a producer starts over if the broker has other data, even if the topic
// has the same id there.
func TestSameIDOfAnotherBroker(t *testing.T) {
	for _, same := range []bool{false, true} {
		w := newWorld(t, Options{})
		w.broker.Epoch = 5
		w.producer(1, "orders", nil)
		w.publish(1, 1, 0, "", "a")
		first := w.outcome(1)
		w.publish(1, 2, 0, "", "in flight")
		w.cut(w.current(), 0)
		if same {
			w.broker.Epoch = 6 // restarted: nothing is void
		} else {
			w.broker.Restore(1, 4)
			w.broker.Declare("orders", 4)
		}
		o := w.outcome(2)
		w.publish(1, 3, 0, "", "b")
		last := w.outcome(3)
		switch {
		case same && (o.Err.Failed() || last.Err.Failed() || last.ProducerID != first.ProducerID):
			t.Errorf("restarted: %+v, %+v", o, last)
		case !same && (o.Err.Reason != ReasonReplaced || !o.Err.Unknown || last.Err.Failed() || last.ProducerID == first.ProducerID || last.ProducerSeq != 1):
			t.Errorf("restored: %+v, %+v", o, last)
		}
		w.checkViolations()
	}
}

// Goal: a producer continues when its topic is deleted and created again.
// Between the two, publishes fail with UNKNOWN_TOPIC.
func TestDeletedAndCreatedAgain(t *testing.T) {
	for _, mustExist := range []bool{false, true} {
		w := newWorld(t, Options{})
		w.broker.Declare("orders", 4)
		w.producer(1, "orders", &ProducerOptions{MustExist: mustExist})
		w.publish(1, 1, 0, "", "a")
		w.outcome(1)
		w.broker.Delete("orders")
		for ref := uint64(2); ref < 5; ref++ { // one that finds out, and those that know
			w.publish(1, ref, 0, "", "nowhere")
			if o := w.outcome(ref); o.Err.Code != wire.CodeUnknownTopic || o.Err.Unknown || o.Err.Reason != ReasonRefused {
				t.Fatalf("publish %d: %+v", ref, o)
			}
		}
		if w.broker.Topic("orders") != nil {
			t.Fatal("a publish has created the deleted topic again")
		}
		w.broker.Declare("orders", 4)
		before := w.broker.Requests[wire.OpDeclare]
		w.turn(Input{Kind: InputPublish, Handle: 1, Ref: 5, Value: []byte("b")}, Input{Kind: InputPublish, Handle: 1, Ref: 6, Value: []byte("c")})
		w.publish(1, 7, 0, "", "d")
		for ref := uint64(5); ref < 8; ref++ {
			if o := w.outcome(ref); o.Err.Failed() || o.Sequence != ref-4 {
				t.Fatalf("publish %d: %+v", ref, o)
			}
		}
		if n := w.broker.Requests[wire.OpDeclare] - before; n != 1 {
			t.Errorf("%d look-ups", n)
		}
		// The same without a pause between the two.
		w.broker.Delete("orders")
		w.broker.Declare("orders", 4)
		for ref := uint64(8); ref < 20; ref++ {
			w.publish(1, ref, 0, "", fmt.Sprint(ref))
		}
		for ref := uint64(8); ref < 20; ref++ {
			if o := w.outcome(ref); o.Err.Failed() || o.Sequence != ref-7 {
				t.Fatalf("publish %d: %+v", ref, o)
			}
		}
		w.checkViolations()
	}
}

// Goal: a consumer joins again when its topic is replaced, on the same
// connection or a new one. Messages of the old topic that were handled do not
// count for the new one.
func TestConsumerFollowsTopic(t *testing.T) {
	for _, restored := range []bool{false, true} {
		w := newWorld(t, Options{})
		a := newApplication(w, 1)
		w.feed("orders", 0, 3)
		a.consume(1, ConsumerOptions{})
		w.until("delivery", func() bool { return len(a.unsettled) == 1 })
		if restored {
			w.broker.Restore(1, 1)
			w.broker.Declare("billing", 4)
		} else {
			w.broker.Delete("orders")
		}
		w.broker.Declare("orders", 6)
		w.replacements++
		w.feed("orders", 0, 3)
		w.feed("orders", 5, 3)
		a.until("all settled", func() bool { g := w.broker.Group("g"); return g != nil && g.Unsettled() == 0 && g.Members() == 1 })
		for _, p := range []int{0, 5} {
			for seq := 1; seq <= 3; seq++ {
				if n := a.handled[w.value(p, seq)]; n != 1 {
					t.Errorf("restored %v: message %d of partition %d was handled %d times", restored, seq, p, n)
				}
			}
		}
		if a.handled["0/1"] != 1 || len(a.owned[1]) != 6 {
			t.Fatalf("restored %v: %v, %v", restored, a.handled, a.owned)
		}
		w.checkCredit()
		w.checkViolations()
	}
}

// Goal: a broker with other data repeats a delivery id while a handler still
// has it. That handler's result does not settle the new message (C20).
func TestConsumerWithRepeatedDeliveryID(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 2)
	w.feed("orders", 0, 1)
	a.consume(1, ConsumerOptions{})
	w.until("delivery", func() bool { return len(a.unsettled) == 1 })
	old := a.unsettled[0]

	w.broker.Restore(9, 1)
	w.replacements++
	w.feed("orders", 0, 1)
	w.until("the new delivery", func() bool { return w.core.subscriber.consumers[0].buffered().count == 1 && w.sawEvent(EventLost) })
	a.settle(0, SettleAck, 0)
	w.until("its handler", func() bool { return len(a.unsettled) == 1 })
	if d := a.unsettled[0]; d.DeliveryID != old.DeliveryID || string(d.Value) != w.value(0, 1) || w.allSettled() {
		t.Fatalf("%+v follows %+v", d, old)
	}
	a.until("settled", w.allSettled)
}

// Goal: when a topic is deleted, its consumers end and its producers stay. When
// the broker has other data, both create the topic again, unless MustExist is
// set.
func TestTopicGone(t *testing.T) {
	for _, c := range []struct{ wiped, mustExist bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		w := newWorld(t, Options{})
		a := newApplication(w, 1)
		w.feed("orders", 0, 1)
		w.producer(7, "orders", &ProducerOptions{MustExist: c.mustExist})
		a.consume(1, ConsumerOptions{MustExist: c.mustExist})
		a.until("settled", w.allSettled)
		if c.wiped {
			w.broker.Restore(9, 1)
			w.cut(w.current(), 0)
		} else {
			w.broker.Delete("orders")
		}
		w.publish(7, 1, 0, "", "a")
		o := w.outcome(1)
		again := c.wiped && !c.mustExist
		if again == o.Err.Failed() {
			t.Fatalf("%+v: %+v", c, o)
		}
		if again {
			a.until("settled", w.allSettled)
		} else {
			a.until("the end", func() bool { return a.ended[1].Kind != EventInvalid })
			if e := a.ended[1]; e.Kind != EventConsumerFailed || e.Err.Code != wire.CodeUnknownTopic {
				t.Fatalf("%+v: %+v", c, e)
			}
		}
		w.checkViolations()
	}
}

// Goal: on a new connection, nothing is published or subscribed before the
// topic is looked up.
func TestLookUpComesFirst(t *testing.T) {
	w := newWorld(t, Options{})
	a := newApplication(w, 1)
	w.feed("orders", 0, 1)
	w.producer(7, "orders", nil)
	a.consume(1, ConsumerOptions{})
	a.until("settled", w.allSettled)
	w.broker.Refuse = func(op wire.Op) (wire.Code, string) {
		if op == wire.OpDeclare {
			return wire.CodeBackpressure, "" // for as long as this test wants
		}
		return wire.CodeOK, ""
	}
	before := w.broker.Requests
	w.cut(w.current(), 0)
	w.publish(7, 1, 0, "", "a")
	w.steps(200, clock.Second)
	for _, op := range []wire.Op{wire.OpPub, wire.OpSub, wire.OpPull} {
		if n := w.broker.Requests[op] - before[op]; n > 0 {
			t.Errorf("%d %v before the name was looked up", n, op)
		}
	}
	if n := w.broker.Requests[wire.OpDeclare] - before[wire.OpDeclare]; n == 0 || n > 200 {
		t.Errorf("%d look-ups", n)
	}
	w.broker.Refuse = nil
	if o := w.outcome(1); o.Err.Failed() {
		t.Errorf("%+v", o)
	}
	w.checkViolations()
}

// Goal: a second producer may find the name under another id. It is ready when
// the first one uses that id, too.
func TestSecondProducerFindsAnotherID(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	w.broker.Delete("orders")
	w.broker.Declare("orders", 3)
	w.turn(Input{Kind: InputPublish, Handle: 1, Ref: 1, Value: []byte("a")}, Input{Kind: InputProducer, Handle: 2, Topic: "orders"},
		Input{Kind: InputPublish, Handle: 1, Ref: 2, Value: []byte("b")})
	w.until("the second", func() bool {
		return slices.ContainsFunc(w.events, func(e Event) bool {
			return e.Kind == EventProducerReady && e.Handle == 2 && e.Partitions == 3
		})
	})
	w.publish(2, 3, 0, "", "c")
	for ref := uint64(1); ref <= 3; ref++ {
		if o := w.outcome(ref); o.Err.Failed() {
			t.Fatalf("%d: %+v", ref, o)
		}
	}
	w.turn(Input{Kind: InputCloseProducer, Handle: 1}, Input{Kind: InputCloseProducer, Handle: 2})
	if len(w.core.directory.topics) > 0 || len(w.core.directory.calls) > 0 {
		t.Fatalf("%d topics and %d calls are left", len(w.core.directory.topics), len(w.core.directory.calls))
	}
	w.checkViolations()
}

// Goal: messages without a key begin at a random partition, so that many
// producers of one message do not fill the same one.
func TestRandomPartition(t *testing.T) {
	count := [4]int{}
	for seed := range uint64(40) {
		w := newWorld(t, Options{Seed: seed*0x9E3779B97F4A7C15 + 1})
		w.producer(1, "orders", nil)
		w.publish(1, 1, AnyPartition, "", "a")
		count[w.outcome(1).Partition]++
	}
	for p, n := range count {
		if n < 3 || n > 20 {
			t.Errorf("partition %d got %d of 40", p, n)
		}
	}
}

// Goal: on a new connection, the DECLARE of a second producer or consumer does
// not confirm the old topic id. Only the look-up does.
func TestDeclareBeforeLookUp(t *testing.T) {
	for _, kind := range []InputKind{InputProducer, InputConsumer} {
		w := newWorld(t, Options{})
		w.producer(1, "orders", nil)
		w.publish(1, 1, 0, "", "a")
		w.outcome(1)
		w.turn(Input{Kind: kind, Handle: 2, Topic: "orders", Group: "g"})
		w.cut(w.current(), 0)
		for w.core.conn.phase != phaseOpen {
			if l := w.current(); l == nil {
				w.wait(clock.Second)
			} else {
				w.open(l)
				w.toBroker(l, 1<<20)
				w.toCore(l, 1<<20)
			}
		}
		l := w.current()
		w.toBroker(l, 4+int(binary.BigEndian.Uint32(l.toBroker))) // the DECLARE, not the LOOKUP behind it
		w.toCore(l, 1<<20)
		w.publish(1, 2, 0, "", "b")
		if w.core.publisher.inFlight > 0 {
			t.Errorf("%d publishes are in flight under an id in doubt", w.core.publisher.inFlight)
		}
		w.broker.Delete("orders")
		w.broker.Declare("orders", 3)
		if o := w.outcome(2); o.Err.Failed() || !slices.Contains(values(w.broker.Topic("orders")), "b") {
			t.Errorf("%+v", o)
		}
		w.checkViolations()
	}
}

// Goal: a producer that is closed while its DECLARE is on its way does not keep
// the name of its topic in use.
func TestAbandonedDeclareJoinsNoTopic(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	w.turn(Input{Kind: InputProducer, Handle: 2, Topic: "billing"})
	w.turn(Input{Kind: InputCloseProducer, Handle: 2})
	w.runFor(clock.Second)
	if d := &w.core.directory; len(d.topics) != 1 || len(d.calls) != 0 {
		t.Errorf("%d topics are in use, and %d calls are open", len(d.topics), len(d.calls))
	}
}
