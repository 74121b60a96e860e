package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// replays has a log with the events new, paid and shipped, all of one key.
type replays struct {
	*flows
	topic    uint16
	isShared bool
	ends     int
}

// forReplays runs test with shared groups, and with partitioned ones.
func forReplays(t *testing.T, test func(*replays)) {
	for name, isShared := range map[string]bool{"shared": true, "partitioned": false} {
		t.Run(name, func(t *testing.T) {
			r := &replays{flows: newFlows(t, nil), isShared: isShared}
			r.topic = r.p.declare("orders", 1)
			r.p.publish(r.topic, 0, "new", "paid", "shipped")
			if isShared {
				answerTo(r, operator.Share{Topic: "orders", Group: "g", ByKey: true})
				answerTo(r, operator.Share{Topic: "orders", Group: "other", ByKey: true})
			}
			test(r)
		})
	}
}

// read returns the events that a group gets, and rejects those in failing. It
// finds the end of the log by publishing a mark.
func (r *replays) read(group string, failing ...string) string {
	r.t.Helper()
	r.login("all")
	r.ends++
	end, got := fmt.Sprint("#", r.ends), []string{}
	r.p.publish(r.topic, 0, end)
	if !r.isShared {
		r.p.join(r.topic, group, 1, 1000)
	}
	for value := ""; value != end; {
		m := r.next(group)
		value = string(m.Value)
		if value[0] != '#' {
			got = append(got, value)
		}
		switch j, fails := (flowJob{Receipt: m.Receipt(r.cluster)}), slices.Contains(failing, value); {
		case r.isShared && fails:
			r.reject(j)
		case r.isShared:
			r.equal(r.finish(j, ""), wire.CodeOK)
		case fails:
			r.p.nack(&m, wire.NackReject, 0)
		default:
			r.p.ack(&m)
		}
	}
	if !r.isShared {
		r.p.leave()
	}
	r.p.drop()
	r.pass(clock.Second)
	return strings.Join(got, " ")
}

func (r *replays) next(group string) (m wire.Msg) {
	if !r.isShared {
		return r.p.consume(1)[0]
	}
	r.lastID++
	receive := wire.Receive{Topic: []byte("orders"), Group: []byte(group), MaxMsgs: 1, MaxBytes: 1 << 20, ID: r.lastID, LeaseMillis: 60_000}
	receive.Flags = wire.FlagReceiveWait
	r.p.ok(receive.Append(nil))
	r.p.check(m.Decode(r.p.take(wire.OpMsg)))
	return m
}

func resetTo(seq uint64) operator.ResetGroup {
	return operator.ResetGroup{Group: "g", To: operator.ResetToSequence, Value: seq}
}

func (r *replays) retryDead() {
	answerTo(r, operator.Redrive{Topic: "orders", Batch: operator.Batch{Max: 100}})
}

// dead returns the live dead letters, each with its group.
func (r *replays) dead() string {
	var all []string
	for _, d := range answerTo(r, inspect.ListDeadLetters{Topic: "orders", Max: 100, States: inspect.DeadLettersLive, Values: true}).DeadLetters {
		all = append(all, fmt.Sprintf("%s:%s", d.Envelope.GroupName, d.Record.Value))
	}
	return strings.Join(all, " ")
}

// remove does what retention does to a single record.
func (r *replays) remove(seq op.Sequence) {
	broker{r.node}.Propose(&op.Op{Kind: op.KindTrim, Variant: op.VariantGap, Topic: op.TopicID(r.topic), Sequence: seq, Cut: seq}, noRef)
	r.pass(clock.Second)
	r.equal(r.node.view.Retention().NextKept(op.TopicID(r.topic), 0, seq), seq+1)
}

// Goal: a replay gives each event once, in its original place, however often
// it was retried. A copy stands in for an original that the replay does not
// deliver, and a retry after the replay is delivered.
func TestReplaySkipsCopies(t *testing.T) {
	forReplays(t, func(r *replays) {
		r.read("g", "paid")
		r.retryDead()
		r.equal(r.read("g", "paid"), "paid")
		r.retryDead()
		r.equal(r.read("g"), "paid")

		answerTo(r, resetTo(1))
		r.restartCold()
		r.equal(r.read("g"), "new paid shipped")
		answerTo(r, resetTo(3))
		r.equal(r.read("g"), "shipped paid")
		answerTo(r, resetTo(1))
		r.equal(r.read("g", "new"), "new paid shipped")
		r.retryDead()
		r.equal(r.read("g"), "new")

		r.read("other")
		r.remove(2)
		answerTo(r, resetTo(1))
		r.equal(r.read("g"), "new shipped paid")
		r.equal(r.node.Check(), nil)
	})
}

// Goal: a replay supersedes the group's dead letters of the events that it
// delivers again, and no others.
func TestReplayPurgesLetters(t *testing.T) {
	forReplays(t, func(r *replays) {
		r.read("g", "new", "paid", "shipped")
		r.read("other", "shipped")
		const all = "g:new g:paid g:shipped other:shipped"
		dryRun := resetTo(1)
		dryRun.DryRun = true
		answerTo(r, dryRun)
		answerTo(r, operator.ResetGroup{Group: "g", To: operator.ResetToLatest})
		r.equal(r.dead(), all)

		r.restartCold()
		answerTo(r, resetTo(3))
		r.equal(r.dead(), "g:new g:paid other:shipped")
		r.equal(r.read("g", "shipped"), "shipped")
		r.equal(r.dead(), "g:new g:paid other:shipped g:shipped")

		r.remove(2)
		answerTo(r, resetTo(1))
		r.equal(r.dead(), "g:paid other:shipped")
		r.equal(r.read("g"), "new shipped")
	})
}

// Goal: a replay that is interrupted at any point loses no event, and repeating
// it leaves no dead letter.
func TestReplayKilled(t *testing.T) {
	halves := 0
	for at := range 16 {
		h := newHarness(t, nil)
		orders := h.connect().declare("orders", 1)
		h.makeDeadLetters(orders, 5, 10)
		h.restartCold()
		h.begin(query.New(resetTo(1)))
		for range 2 * at {
			h.step()
		}
		h.crash(simdisk.Kill)
		live := func() int {
			return len(answerTo(h, inspect.ListDeadLetters{Topic: "orders", Max: 100, States: inspect.DeadLettersLive}).DeadLetters)
		}
		switch lag := h.checkAccounting().Groups[0].Lag; {
		case lag != 5 && live() != 5:
			t.Fatalf("killed after %d turns: a lag of %d, and %d dead letters", 2*at, lag, live())
		case lag == 5 && live() > 0:
			halves++
		}
		if answerTo(h, resetTo(1)); live() != 0 {
			t.Fatalf("killed after %d turns: %d dead letters are left", 2*at, live())
		}
	}
	if halves == 0 {
		t.Fatal("no kill came half way: the test proves little")
	}
}

// Goal: a reset that workers block does not advise to drop their events.
func TestReplayBesideWorkers(t *testing.T) {
	f := newFlows(t, nil)
	f.await("q")
	a := f.ask(query.New(operator.ResetGroup{Group: wire.DefaultGroupName("q")}))
	f.equal(a.Code, wire.CodeGroupMemberLimit)
	f.contains(a.Message, "stop its workers")
	f.equal(strings.Contains(a.Message, "purge"), false)
}
