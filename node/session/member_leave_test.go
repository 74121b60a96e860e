package session

import (
	"fmt"
	"math/rand"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// worldWithMarks returns a world in which a client with MARKS_WORK holds n
// messages of each partition.
func worldWithMarks(t *testing.T, partitions uint16, n int) (*world, *client) {
	w := newWorld(Config{})
	w.lead()
	p := w.connected(t, 1)
	topic := w.declare(t, p, "t", partitions)
	for i := range int(partitions) * n {
		m := wire.Pub{TopicID: uint16(topic), Partition: uint16(i % int(partitions)), Value: fmt.Append(nil, i)}
		w.send(p, m.Append(nil))
	}
	c := &client{peer: w.connectedAs(t, 2, wire.FlagConnectMarksWork)}
	u := wire.Sub{Group: []byte("g"), TopicID: uint16(topic), Partition: wire.PartitionAny, CreditCount: 1<<16 - 1, CreditBytes: 1 << 30}
	w.send(c.peer, u.Append(nil))
	w.endTurn()
	learn(c)
	for left := int(partitions) * n; left > 0; left -= pullMessagesMax {
		w.send(c.peer, c.pullFrame(1, command{values: map[string]string{"max": "60000", "bytes": "1000000000"}}))
		w.endTurn()
	}
	return w, c
}

// learn lets the client read what it was sent, and returns the messages.
func learn(c *client) (msgs []wire.Msg) {
	for _, f := range c.take() {
		c.learn(f)
		if f.Op == wire.OpMsg {
			var m wire.Msg
			must(m.Decode(f.Payload))
			msgs = append(msgs, m)
		}
	}
	return msgs
}

// appendWorking appends the WORKING of a delivery.
func appendWorking(b []byte, m *wire.Msg) []byte {
	return appendAck(b, m, wire.FlagAckProgress|wire.FlagAckWorking)
}

// Goal: an op names at most 1024 suspects, the marked ones first, each of them
// once.
func TestSuspectsBound(t *testing.T) {
	w, c := worldWithMarks(t, 3, 600)
	msgs := learn(c)
	marked := map[op.Suspect]bool{}
	for i := range msgs {
		if m := &msgs[i]; m.Partition > 0 && len(marked) < 1100 {
			w.send(c.peer, appendWorking(nil, m))
			marked[op.Suspect{Partition: op.PartitionID(m.Partition), Sequence: op.Sequence(m.Sequence), Delivery: op.DeliveryID(m.DeliveryID)}] = true
			if len(marked)%500 == 0 {
				w.endTurn()
			}
		}
	}
	w.endTurn()
	w.drop(c.peer)
	w.endTurn()
	o := &w.proposed[len(w.proposed)-1]
	if len(msgs) != 1800 || len(marked) != 1100 || o.Kind != op.KindLeave || o.Suspects() != op.SuspectsMax {
		t.Fatalf("%d messages, %d marks: %v with %d suspects", len(msgs), len(marked), o.Kind, o.Suspects())
	}
	for i := range o.Suspects() {
		if s := o.Suspect(i); !marked[s] {
			t.Fatalf("%+v is not marked, or is named twice", s)
		} else {
			delete(marked, s)
		}
	}
}

// Goal: in steady state WORKING allocates nothing, and neither does naming the
// suspects.
func TestWorkingAllocates(t *testing.T) {
	if fault.Enabled {
		t.Skip("asking for planted bugs allocates")
	}
	w, c := worldWithMarks(t, 4, 16)
	msgs := learn(c)
	var frames []byte
	for i := range msgs {
		frames = appendWorking(frames, &msgs[i])
	}
	ev := net.Event{Kind: net.EventBytes, Conn: 2, Data: frames}
	var reqs []net.Request
	u := w.s.members.slots.at(0)
	round := func() {
		w.s.OnEvent(w.now, &ev)
		reqs = w.s.EndTurn(w.now, reqs[:0])
		w.s.work.BeginTurn()
		if n := len(w.s.members.suspectsOf(u)); n != len(msgs)*op.SuspectSize || len(reqs) != 1 {
			t.Fatalf("%d bytes of suspects, %d requests", n, len(reqs))
		}
	}
	round()
	if n := testing.AllocsPerRun(50, round); n != 0 {
		t.Fatalf("%v allocations for %d marks", n, len(msgs))
	}
}

// poisonRun lets a consumerProcess consume a topic with poison messages, on
// real sessions, a real machine and a log that takes time.
type poisonRun struct {
	consumerProcess
	logDelay clock.Duration // at most
	applyAt  clock.Instant
}

// begin publishes messages of which some are poison.
func (r *poisonRun) begin(t testing.TB, partitions, messages, poisons int, s op.Settings) {
	r.w = newWorld(Config{DeliveryLease: 24 * clock.Hour})
	r.w.settings = s
	r.w.lead()
	r.lastConn = 1
	p := r.w.connected(t, 1)
	r.topic = r.w.declare(t, p, "t", uint16(partitions))
	for i := range messages {
		m := wire.Pub{TopicID: uint16(r.topic), Partition: uint16(i % partitions), Value: fmt.Append(nil, i)}
		r.w.send(p, m.Append(nil))
	}
	r.w.endTurn()
	r.poisons = map[recordKey]bool{}
	for range poisons {
		i := r.rand.Intn(messages)
		if r.rand.Intn(2) == 0 { // beside each other in one partition
			i = i / partitions % 20 * partitions
		}
		r.poisons[recordKey{p: op.PartitionID(i % partitions), s: op.Sequence(i/partitions + 1)}] = true
	}
	r.w.manual = true
	r.startAt = r.now()
}

// run goes on until everything is settled.
func (r *poisonRun) run() error {
	end := r.now().Add(6 * clock.Hour)
	for r.unsettled() > 0 {
		if r.now() > end {
			return fmt.Errorf("%d messages are unsettled in the end, after %d kills", r.unsettled(), r.kills)
		}
		r.w.jump(max(r.nextEvent().Sub(r.now()), 1))
		if len(r.w.queue) > 0 && r.applyAt <= r.now() {
			r.w.apply(len(r.w.queue))
			if err := r.checkFailedAttempts(); err != nil {
				return err
			}
		}
		r.turn()
	}
	return r.checkFailedAttempts()
}

// nextEvent returns when something is due next.
func (r *poisonRun) nextEvent() clock.Instant {
	at := min(r.w.s.NextDeadline(), r.now().Add(100*clock.Millisecond))
	earlier := func(t clock.Instant) { at = min(at, max(t, r.now())) }
	for _, c := range r.closings {
		earlier(c.at)
	}
	if len(r.w.queue) > 0 {
		earlier(r.applyAt)
	}
	if !r.alive {
		earlier(r.startAt)
		return at
	}
	for _, queue := range [][]packet{r.outbox, r.inbox} {
		if len(queue) > 0 {
			earlier(queue[0].at)
		}
	}
	for i := range r.jobs {
		if r.jobs[i].phase == jobRunning {
			earlier(r.jobs[i].end)
		}
	}
	if r.joined && !r.pulling {
		earlier(r.pullAt)
	}
	return at
}

// turn does what is due now. What the broker sends in answer is on its way.
func (r *poisonRun) turn() {
	w := r.w
	kept := r.closings[:0]
	for _, c := range r.closings {
		switch {
		case c.peer.closed:
		case c.at <= r.now():
			w.drop(c.peer)
		default:
			kept = append(kept, c)
		}
	}
	r.closings = kept
	if !r.alive && r.startAt <= r.now() {
		r.start()
	}
	if r.alive {
		r.live()
	}
	before := len(w.queue)
	w.endTurn()
	if before == 0 && len(w.queue) > 0 {
		r.applyAt = r.now().Add(r.random(r.logDelay))
	}
	for _, p := range w.conns { // order-free: only one of them has frames that count
		frames := p.take()
		if !r.alive || p != r.client.peer {
			continue
		}
		for _, f := range frames {
			r.inbox = append(r.inbox, packet{at: r.arrival(r.inbox), frame: f})
		}
	}
}

// live lets the process send, read, work and pull.
func (r *poisonRun) live() {
	for len(r.outbox) > 0 && r.outbox[0].at <= r.now() {
		r.w.send(r.client.peer, r.outbox[0].bytes)
		r.outbox = r.outbox[1:]
	}
	for len(r.inbox) > 0 && r.inbox[0].at <= r.now() {
		f := r.inbox[0].frame
		r.inbox = r.inbox[1:]
		r.read(f)
	}
	r.work()
	if r.alive && r.joined && !r.pulling && r.pullAt <= r.now() {
		r.pulling = true
		r.send(askedRequest{op: wire.OpPull}, r.client.pullFrame(1, command{values: map[string]string{"wait": "500", "max": "40"}}))
	}
}

// checkFailedAttempts returns an error if a healthy message died or failed more
// than twice.
func (r *poisonRun) checkFailedAttempts() error {
	for i := range r.w.applied {
		o := &r.w.applied[i]
		if o.Kind == op.KindDeadLetter && !r.poisons[recordKey{p: o.Partition, s: o.Sequence}] {
			return fmt.Errorf("the healthy message %d of partition %d died, after %d kills", o.Sequence, o.Partition, r.kills)
		}
	}
	r.w.applied = r.w.applied[:0]
	v := r.w.m.View()
	g, ok := v.GroupByName([]byte("g"))
	if !ok {
		return nil
	}
	for p := range g.Partitions {
		for d, ok := v.NextDelivery(g.ID, op.PartitionID(p), 0); ok; d, ok = v.NextDelivery(g.ID, op.PartitionID(p), d.Sequence) {
			if d.Charges > 2 && !r.poisons[recordKey{p: op.PartitionID(p), s: d.Sequence}] {
				return fmt.Errorf("the healthy message %d of partition %d has %d failed attempts, after %d kills", d.Sequence, p, d.Charges, r.kills)
			}
		}
	}
	return nil
}

// unsettled counts the messages that are not settled.
func (r *poisonRun) unsettled() (n uint64) {
	v := r.w.m.View()
	g, ok := v.GroupByName([]byte("g"))
	if !ok {
		return 1
	}
	for p := range g.Partitions {
		c, _ := v.Cursor(g.ID, op.PartitionID(p))
		n += c.Unsettled
	}
	return n
}

// Goal: with poisons that kill their consumer, whatever the ratio of handler
// time to backoff, all poisons die and nothing else does, and no healthy
// message counts more than two failed attempts.
func TestOnlyPoisonsDie(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(rt *rapid.T) {
		millis := func(name string, values ...int64) clock.Duration {
			return clock.Duration(rapid.SampledFrom(values).Draw(rt, name)) * clock.Millisecond
		}
		r := &poisonRun{consumerProcess: consumerProcess{
			rand:         rand.New(rand.NewSource(int64(rapid.Uint64().Draw(rt, "seed")))),
			window:       rapid.SampledFrom([]uint16{1, 3, 10, 40}).Draw(rt, "window"),
			handlers:     rapid.SampledFrom([]int{1, 2, 8}).Draw(rt, "handlers"),
			handlerTime:  millis("handler", 0, 2, 100, 1500, 5000),
			networkDelay: millis("network", 0, 1, 20, 200),
			restartTime:  millis("restart", 0, 10, 1000),
		}, logDelay: millis("log", 0, 1, 50)}
		base := rapid.SampledFrom([]uint32{1, 100, 1000}).Draw(rt, "backoff")
		r.begin(t, rapid.IntRange(1, 4).Draw(rt, "partitions"), rapid.IntRange(1, 150).Draw(rt, "messages"), rapid.IntRange(1, 8).Draw(rt, "poisons"), op.Settings{
			DeliveryMaxAttempts: uint16(rapid.IntRange(3, 6).Draw(rt, "attempts")), RetryBackoffBaseMs: base,
			RetryBackoffMaxMs: base * rapid.SampledFrom([]uint32{1, 2, 30}).Draw(rt, "most"),
		})
		if err := r.run(); err != nil {
			rt.Fatal(err)
		}
	})
}

// Goal: the check above can fail, and the last rule for clients is needed. A
// client that goes on before the answer to a suspect's own ACK loses healthy
// messages, because the next handler may kill it before that ACK arrives.
func TestSuspectsOwnAnswer(t *testing.T) {
	for seed := range int64(1000) {
		r := &poisonRun{consumerProcess: consumerProcess{
			rand: rand.New(rand.NewSource(seed)), window: 3, handlers: 8, networkDelay: 200 * clock.Millisecond,
			restartTime: 10 * clock.Millisecond, hasty: true,
		}}
		r.begin(t, 3, 15, 3, op.Settings{DeliveryMaxAttempts: 3, RetryBackoffBaseMs: 1, RetryBackoffMaxMs: 1})
		if err := r.run(); err != nil {
			t.Logf("seed %d: %v", seed, err)
			return
		}
	}
	t.Fatal("no healthy message was lost in 1000 runs")
}
