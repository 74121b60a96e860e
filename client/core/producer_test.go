package core

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a message is stored in the partition of its key. All messages of a turn
// leave in one write.
func TestPublish(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	before := len(w.current().toBroker)
	w.turn(
		Input{Kind: InputPublish, Handle: 1, Ref: 1, Partition: AnyPartition, Key: []byte("k"), Value: []byte("v1")},
		Input{Kind: InputPublish, Handle: 1, Ref: 2, Partition: AnyPartition, Key: []byte("k"), Value: []byte("v2")},
		Input{Kind: InputPublish, Handle: 1, Ref: 3, Partition: 3, Value: []byte("v3")},
	)
	if len(w.out.Requests) != 1 || before != 0 {
		t.Fatalf("three publishes of one turn leave in %d writes", len(w.out.Requests))
	}
	want := wire.Partition([]byte("k"), 4)
	for ref, value := range map[uint64]string{1: "v1", 2: "v2", 3: "v3"} {
		o := w.outcome(ref)
		if o.Err.Failed() || ref < 3 && o.Partition != want || ref == 3 && o.Partition != 3 {
			t.Fatalf("publish %d: %+v", ref, o)
		}
		if r := w.broker.Topic("orders").Logs[o.Partition][o.Sequence-1]; r.Value != value {
			t.Fatalf("publish %d is at %d: %q", ref, o.Sequence, r.Value)
		}
	}
	w.checkViolations()
}

// Goal: a value that is too large to copy arrives whole.
func TestPublishLarge(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	value := string(make([]byte, 3<<20))
	w.publish(1, 1, 0, "", value)
	w.publish(1, 2, 0, "", "small")
	if o := w.outcome(2); o.Err.Failed() {
		t.Fatal(o.Err)
	}
	if log := w.broker.Topic("orders").Logs[0]; len(log) != 2 || log[0].Value != value || log[1].Value != "small" {
		t.Fatal("the log differs")
	}
}

// Goal: a publish that is refused ends as the retry column of the error
// registry says. The messages behind it are published.
func TestPublishCodes(t *testing.T) {
	for _, info := range wire.Codes() {
		for _, after := range []bool{false, true} {
			w := newWorld(t, Options{Addrs: []string{"a:1", "b:1"}})
			w.producer(1, "orders", nil)
			if after {
				if info.Outcome == wire.OutcomeNo {
					continue
				}
				w.broker.RefuseAfter = refuseOnce(wire.OpPub, info.Code)
			} else {
				w.broker.Refuse = refuseOnce(wire.OpPub, info.Code)
			}
			for i := range 5 {
				w.publish(1, uint64(i), 0, "", fmt.Sprint(i))
			}
			var kept []string
			for i := range 5 {
				o := w.outcome(uint64(i))
				repeated := info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader
				switch {
				case info.Close && o.Err.Unknown:
					// The connection closed while those behind it were in
					// flight, and its own outcome is unknown. The broker
					// refuses them, because it may not know their producer.
				case i > 0 || repeated:
					if o.Err.Failed() {
						t.Fatalf("%s (after %v): publish %d: %+v", info.Name, after, i, o.Err)
					}
				case o.Err.Reason != ReasonRefused || o.Err.Code != info.Code || o.Err.Unknown != (info.Outcome == wire.OutcomeUnknown):
					t.Fatalf("%s (after %v): publish %d: %+v", info.Name, after, i, o.Err)
				}
				if !o.Err.Failed() || after {
					kept = append(kept, fmt.Sprint(i))
				}
			}
			var log []string
			for _, r := range w.broker.Topic("orders").Logs[0] {
				log = append(log, r.Value)
			}
			if fmt.Sprint(log) != fmt.Sprint(kept) {
				t.Fatalf("%s (after %v): log %v, want %v", info.Name, after, log, kept)
			}
			w.checkViolations()
		}
	}
}

// Goal: a producer that the broker has forgotten gets SEQ_EXPIRED once, and
// continues under another producer_id.
func TestForgottenProducer(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	w.publish(1, 1, 0, "", "a")
	first := w.outcome(1)
	w.broker.ForgetProducers()
	w.publish(1, 2, 0, "", "b")
	w.publish(1, 3, 0, "", "c")
	if o := w.outcome(2); o.Err.Code != wire.CodeSeqExpired || o.Err.Unknown {
		t.Fatalf("%+v", o)
	}
	if o := w.outcome(3); o.Err.Failed() || o.ProducerID == first.ProducerID || o.ProducerSeq != 1 {
		t.Fatalf("%+v", o)
	}
	w.checkViolations()
}

// Goal: with MustExist a topic is found and never created.
func TestMustExist(t *testing.T) {
	w := newWorld(t, Options{})
	w.turn(Input{Kind: InputProducer, Handle: 1, Topic: "orders", Producer: &ProducerOptions{MustExist: true}})
	w.until("failure", func() bool { return w.sawEvent(EventProducerFailed) })
	if e := w.findEvent(EventProducerFailed); e.Err.Code != wire.CodeUnknownTopic || len(w.broker.Topics) != 0 {
		t.Fatalf("%+v", e)
	}
	w.broker.Declare("orders", 7)
	w.producer(2, "orders", &ProducerOptions{MustExist: true})
	if e := w.findEvent(EventProducerReady); e.TopicID != 1 || e.Partitions != 7 {
		t.Fatalf("%+v", e)
	}
}

// Goal: a message was in flight behind a refused one when the connection ended.
// If the refused one certainly was not stored, the message is published under
// another producer_id. Else it is Unknown.
func TestRefusedSequence(t *testing.T) {
	for _, code := range []wire.Code{wire.CodeUnknownPartition, wire.CodeInternal} {
		w := newWorld(t, Options{})
		w.producer(1, "orders", nil)
		w.publish(1, 1, 0, "", "a")
		first := w.outcome(1)
		w.broker.Refuse = refuseOnce(wire.OpPub, code)
		w.turn(Input{Kind: InputPublish, Handle: 1, Ref: 2, Value: []byte("b")}, Input{Kind: InputPublish, Handle: 1, Ref: 3, Value: []byte("c")})
		l := w.current()
		w.toBroker(l, 1<<20)
		for len(w.outcomes[2]) == 0 {
			w.toCore(l, 1)
		}
		w.cut(l, 0)
		if o := w.outcomes[2][0]; o.Err.Code != code || o.Err.Unknown != (code == wire.CodeInternal) {
			t.Fatalf("%v: %+v", code, o)
		}
		w.publish(1, 4, 0, "", "d")
		o := w.outcome(3)
		if surely := code == wire.CodeUnknownPartition; surely && (o.Err.Failed() || o.ProducerID == first.ProducerID) || !surely && !o.Err.Unknown {
			t.Fatalf("%v: %+v", code, o)
		}
		if o := w.outcome(4); o.Err.Failed() || o.ProducerID == first.ProducerID {
			t.Fatalf("%v: %+v", code, o)
		}
	}
}

// Goal: with KeepID, a load that any refusal has cut off can be repeated. Each
// message is then stored once, in order.
func TestKeepID(t *testing.T) {
	for _, info := range wire.Codes() {
		if info.Retry == wire.RetryNever && info.Close {
			continue // it ends the client
		}
		w := newWorld(t, Options{Addrs: []string{"a:1", "b:1"}})
		for run := range uint64(2) {
			w.producer(Handle(run+1), "orders", &ProducerOptions{ID: 7, KeepID: true})
			for i := range uint64(5) {
				if run == 0 && i == 2 {
					w.outcome(1)
					w.broker.Refuse = refuseOnce(wire.OpPub, info.Code)
				}
				w.publish(Handle(run+1), 5*run+i, 0, "", fmt.Sprint(i))
			}
			w.outcome(5*run + 4)
		}
		got := ""
		for _, r := range w.broker.Topic("orders").Logs[0] {
			got += r.Value
		}
		if got != "01234" {
			t.Errorf("%v: the log has %s", info.Code, got)
		}
	}
}
