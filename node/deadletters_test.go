package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// makeDeadLetters publishes n messages to partition 0 of the topic and makes
// dead letters of them in group g.
func (h *harness) makeDeadLetters(topic uint16, n int, size int) {
	h.t.Helper()
	p := h.connect()
	value := strings.Repeat("x", size)
	for i := range n {
		p.publish(topic, 0, fmt.Sprintf("%04d%s", i, value))
	}
	p.join(topic, "g", 1, 1000)
	for _, m := range p.consume(n) {
		p.nack(&m, wire.NackReject, 0)
	}
	p.leave()
	p.drop()
}

// Goal: dead letters are listed with their origin, redriven once each in the
// order of the dead-letter topic, and purged; their states tell them apart.
func TestDeadLetters(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	h.makeDeadLetters(orders, 5, 10)
	a := answerTo(h, inspect.ListDeadLetters{Topic: "orders", Max: 3, States: inspect.DeadLettersLive, Values: true})
	if len(a.DeadLetters) != 3 || a.Done() {
		t.Fatalf("%+v", a)
	}
	d := a.DeadLetters[1]
	if e := d.Envelope; d.State != "live" || e.Topic != 1 || e.Sequence != 2 || e.Reason != op.CauseReject || e.Attempts != 1 || string(e.GroupName) != "g" ||
		e.Time == 0 || string(d.Record.Value) != "0001xxxxxxxxxx" || string(d.Record.Key) != "key" || d.Record.Sequence != 2 {
		t.Fatalf("%+v", d)
	}
	a = answerTo(h, inspect.ListDeadLetters{Topic: "orders.dlq", Max: 3, From: a.Next, States: inspect.DeadLettersLive})
	if len(a.DeadLetters) != 2 || !a.Done() || a.DeadLetters[0].Record.Value != nil {
		t.Fatalf("%+v", a)
	}

	r := answerTo(h, operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 2}})
	if r.Redriven != 2 || r.Skipped != 0 || r.Done() || r.Next[0] != 3 || r.Until[0] != 5 {
		t.Fatalf("%+v", r)
	}
	// A dead letter that comes during a redrive is left for the next one.
	h.makeDeadLetters(orders, 1, 10)
	r = answerTo(h, operator.Redrive{Topic: "orders", Batch: operator.Batch{From: r.Next, Until: r.Until, Max: 100}})
	if r.Redriven != 3 || !r.Done() {
		t.Fatalf("%+v", r)
	}
	if r = answerTo(h, operator.Redrive{Topic: "orders", Batch: operator.Batch{Until: []uint64{5}, Max: 100}}); r.Redriven != 0 || r.Skipped != 5 || !r.Done() {
		t.Fatalf("%+v", r)
	}
	purged := answerTo(h, operator.Purge{Topic: "orders"}).Purged
	if purged < 1 {
		t.Fatal("nothing was purged")
	}
	// What was redriven stays redriven, after a restart too.
	for range 2 {
		for states, want := range map[inspect.DeadLetterStates]uint64{
			inspect.DeadLettersLive: 0, inspect.DeadLettersRedriven: 5, inspect.DeadLettersPurged: purged, 0: 5 + purged,
		} {
			a := answerTo(h, inspect.ListDeadLetters{Topic: "orders", Max: 100, States: states})
			if uint64(len(a.DeadLetters)) != want || !a.Done() {
				t.Fatalf("states %b: %d, want %d", states, len(a.DeadLetters), want)
			}
		}
		p := answerTo(h, inspect.CollectStats{Topic: "orders.dlq"}).Topics[0].Partitions[0]
		if p.Redriven != 5 || p.Purged != purged || uint64(p.LastSeq) != 5+purged {
			t.Fatalf("%+v", p)
		}
		h.restartCold()
	}
	if a := h.ask(query.New(operator.Redrive{Topic: "nothing", Batch: operator.Batch{Max: 1}})); a.Code != wire.CodeUnknownTopic {
		t.Fatalf("%+v", a)
	}
	h.checkAccounting()
}

// Goal: a redrive that is interrupted at any point, by a kill or a power loss,
// and begun again redrives each dead letter exactly once.
func TestRedriveKilled(t *testing.T) {
	testtime.Heavy(t)
	testtime.CollectLess(t)
	const deadLetters = 60
	halves := 0
	for at := range 40 {
		h := newHarness(t, nil)
		p := h.connect()
		orders := p.declare("orders", 1)
		h.makeDeadLetters(orders, deadLetters, 30_000)
		h.restartCold()
		h.begin(query.New(operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 1000}}))
		for range 3 * at {
			h.step()
		}
		v, _ := h.node.Machine().View().Partition(op.TopicID(orders)+1, 0)
		if v.Redriven > 0 && v.Redriven < deadLetters {
			halves++
		}
		h.crash([]simdisk.CrashKind{simdisk.Kill, simdisk.PowerLoss}[at%2])
		v, _ = h.node.Machine().View().Partition(op.TopicID(orders)+1, 0)
		r := answerTo(h, operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 1000}})
		if r.Redriven+r.Skipped != deadLetters || r.Skipped != v.Redriven || !r.Done() {
			t.Fatalf("killed after %d turns: %d were redriven then, %d now, %d skipped", 3*at, v.Redriven, r.Redriven, r.Skipped)
		}
		seen := map[string]int{}
		from := []uint64{deadLetters + 1}
		for {
			a := answerTo(h, inspect.ReadTail{Topic: "orders", Max: 1000, From: from})
			for _, r := range a.Records {
				seen[string(r.Value[:4])]++
			}
			if len(a.Records) == 0 {
				break
			}
			from = a.Next
		}
		for i := range deadLetters {
			if n := seen[fmt.Sprintf("%04d", i)]; n != 1 {
				t.Fatalf("killed after %d turns: dead letter %d came back %d times", 3*at, i, n)
			}
		}
		h.checkAccounting()
	}
	if halves < 3 {
		t.Fatalf("only %d kills came half way: the test proves little", halves)
	}
}

// Goal: a dead letter that dies again is settled, counted and logged.
func TestQuarantine(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	h.makeDeadLetters(orders, 1, 10)
	p.join(orders+1, "second", 1, 0)
	m := p.consume(1)[0]
	p.nack(&m, wire.NackRetry, 0)
	h.until("the quarantine", func() bool {
		for _, g := range h.checkAccounting().Groups {
			if g.Name == "second" && g.Quarantined == 1 {
				return true
			}
		}
		return false
	})
	if log := strings.Join(h.logs, "\n"); !strings.Contains(log, "DLQ_PATH_OVERFLOW: dead letter 1 of orders.dlq partition 0 failed again in group second") {
		t.Fatal(log)
	}
}

// Goal: damage refuses only what would append to the damaged partition: dead
// letters that go to their topic, redriven ones that go back to the source.
func TestDamagedTwin(t *testing.T) {
	h := newHarness(t, nil)
	p := h.connect()
	orders := p.declare("orders", 1)
	h.makeDeadLetters(orders, 1, 10)
	p.publish(orders, 0, "a")
	p.join(orders, "g", 1, 0)
	m := p.consume(1)[0]
	h.damagePartition(op.TopicID(orders)+1, 0)
	p.send(nackOf(&m, wire.NackReject).Append(nil))
	var e wire.Err
	if err := e.Decode(p.take(wire.OpErr)); err != nil || e.Code != wire.CodeDLQUnavailable {
		t.Fatalf("%v %s", e.Code, e.Message)
	}
	if r := answerTo(h, operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 10}}); r.Redriven != 1 {
		t.Fatalf("%+v", r)
	}
	h.node.repairs.ForgetTopic(op.TopicID(orders) + 1)
	h.damagePartition(op.TopicID(orders), 0)
	p.nack(&m, wire.NackReject, 0)
	if a := h.ask(query.New(operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 10}})); a.Code != wire.CodeInternal || walked(a).Skipped != 1 {
		t.Fatalf("%+v", a)
	}
}
