package core

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: an UNKNOWN_TOPIC does not count any more when the connection ends
// before the look-up. The next broker knows the id: the consumer continues, and
// the message is published.
func TestUnknownTopicOfLostConnection(t *testing.T) {
	for _, op := range []wire.Op{wire.OpPub, wire.OpPull, wire.OpSub} {
		w := newWorld(t, Options{})
		a := newApplication(w, 1)
		w.feed("orders", 0, 1)
		w.producer(1, "orders", nil)
		a.consume(2, ConsumerOptions{})
		a.until("settled", w.allSettled)
		if op == wire.OpSub {
			w.cut(w.current(), 0)
		}
		refused := 0
		w.broker.Refuse = func(o wire.Op) (wire.Code, string) {
			switch {
			case o == op && refused == 0:
				refused++
				return wire.CodeUnknownTopic, ""
			case o == wire.OpDeclare && refused > 0:
				return wire.CodeBackpressure, ""
			}
			return wire.CodeOK, ""
		}
		w.publish(1, 1, 0, "", "a")
		w.until("the refusal", func() bool { return refused > 0 && w.core.directory.topics[0].lookUp != nil })
		for range 5 { // until its answer is there
			w.exchange()
		}
		w.cut(w.current(), 0)
		w.broker.Refuse = nil
		if o := w.outcome(1); o.Err.Failed() {
			t.Errorf("%v: %+v", op, o.Err)
		}
		a.until("settled on the next connection", w.allSettled)
		w.steps(50, clock.Second)
		if len(a.ended) > 0 || len(w.core.subscriber.consumers) != 1 {
			t.Errorf("%v: %+v", op, a.ended)
		}
		w.checkViolations()
	}
}

// Goal: a look-up that is NOT_PERMITTED is not repeated for ever: the publish
// fails. When the right is back, the producer goes on.
func TestLookUpNotPermitted(t *testing.T) {
	w := newWorld(t, Options{})
	w.producer(1, "orders", nil)
	w.broker.Refuse = func(o wire.Op) (wire.Code, string) {
		return map[wire.Op]wire.Code{wire.OpPub: wire.CodeUnknownTopic, wire.OpDeclare: wire.CodeNotPermitted}[o], ""
	}
	w.publish(1, 1, 0, "", "a")
	if o := w.outcome(1); o.Err.Code != wire.CodeNotPermitted || o.Err.Unknown {
		t.Errorf("%+v", o.Err)
	}
	w.broker.Refuse = nil
	w.publish(1, 2, 0, "", "b")
	if o := w.outcome(2); o.Err.Failed() {
		t.Errorf("%+v", o.Err)
	}
	w.checkViolations()
}
