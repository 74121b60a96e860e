package session

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: producers whose windows use up the memory shut new ones out only as
// long as they count as active. Then they are forgotten, many at a time.
func TestProducersForgotten(t *testing.T) {
	w := newWorld(Config{})
	w.settings = op.Settings{ProducerWindowBytes: 1 << 18}
	w.identify(0)
	w.lead()
	p := w.connected(t, 1)
	topic := uint16(w.declare(t, p, "t", 1))
	id := uint64(0)
	publish := func() (refused bool) {
		id++
		w.send(p, (&wire.Pub{TopicID: topic, ProducerID: id, ProducerSeq: 1, Value: []byte("v")}).Append(nil))
		w.endTurn()
		for _, f := range p.take() {
			refused = refused || f.Op == wire.OpErr
		}
		return refused
	}
	for !publish() {
	}
	active := w.m.View().Duplicates().Producers()
	w.pass(30 * clock.Second)
	if !publish() {
		t.Fatal("a producer was forgotten after half a minute")
	}
	w.pass(machine.ForgetIdleMillis * clock.Millisecond)
	p = w.connected(t, 2) // the first one was silent for too long
	if n := w.m.View().Duplicates().Producers(); n > active*9/10 || n < active*8/10 {
		t.Fatalf("%d of %d producers are left", n, active)
	}
	if publish() {
		t.Fatal("a new producer is still refused")
	}
}
