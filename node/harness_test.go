package node

import (
	"encoding/binary"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// harness is a node on a simulated disk, with clients that speak frames and an
// operator who asks queries. The test moves the time.
type harness struct {
	t      *testing.T
	config Config
	disk   *simdisk.Disk
	node   *Node
	now    clock.Reading
	in     []Input
	out    Effects
	logs   []string

	peers   map[net.ConnID]*remote
	lastID  net.ConnID
	asked   uint64
	answers map[uint64]inspect.Answer
}

// remote is the client's end of a connection.
type remote struct {
	s      *harness
	id     net.ConnID
	reader wire.FrameReader
	frames []wire.Frame // received and not taken yet; payloads are copies
	sub    wire.SubResult
	notice wire.Notice
	epochs []byte
}

func newHarness(t *testing.T, change func(*Config)) *harness {
	t.Helper()
	h := &harness{
		t: t, disk: simdisk.New(simdisk.Options{Seed: 1}), answers: map[uint64]inspect.Answer{},
		now:    clock.Reading{Mono: clock.Instant(clock.Hour), Wall: 1_700_000_000_000},
		config: Config{NewClusterID: [16]byte{1}, Store: store.Options{NodeID: 1, JournalFileBytes: 4 << 20, JournalCapBytes: 64 << 20, CarryBytes: 1}},
	}
	h.config.Settings = op.Settings{DeliveryMaxAttempts: 1}
	if change != nil {
		change(&h.config)
	}
	h.start()
	return h
}

// start starts the node and waits until it serves.
func (h *harness) start() {
	h.t.Helper()
	n, err := New(h.config)
	if err != nil {
		h.t.Fatal(err)
	}
	h.node, h.peers, h.in = n, map[net.ConnID]*remote{}, nil
	h.until("serving", h.node.Serving)
}

// kill ends the node as kill -9 does, and starts the next one.
func (h *harness) kill() {
	h.t.Helper()
	h.crash(simdisk.Kill)
}

func (h *harness) crash(kind simdisk.CrashKind) {
	h.t.Helper()
	h.disk.Crash(kind)
	h.disk.Restart()
	h.start()
}

// turn runs one turn with what has happened, and executes its effects.
func (h *harness) turn() {
	h.t.Helper()
	h.disk.Advance(h.now.Mono)
	for _, c := range h.disk.Poll(nil) {
		h.in = append(h.in, Input{Kind: InputDisk, Disk: c})
	}
	h.out.Reset()
	in := h.in
	h.in = nil
	h.node.Turn(h.now, in, &h.out)
	h.disk.Submit(h.out.Disk)
	for _, l := range h.out.Logs {
		h.logs = append(h.logs, l.Text)
	}
	for _, a := range h.out.Answers {
		h.answers[a.ID] = a
	}
	for i := range h.out.Net {
		h.execute(&h.out.Net[i])
	}
	if h.out.Exit != nil {
		h.t.Fatalf("the node ended: %s", h.out.Exit.Reason)
	}
}

func (h *harness) execute(r *net.Request) {
	p := h.peers[r.Conn]
	if p == nil {
		return
	}
	switch r.Kind {
	case net.RequestSend:
		p.reader.Feed(append([]byte(nil), r.Data...))
		for {
			f, ok, err := p.reader.Next()
			if err != nil {
				h.t.Fatal(err)
			}
			if !ok {
				return
			}
			f.Payload = append([]byte(nil), f.Payload...)
			p.frames = append(p.frames, f)
		}
	case net.RequestClose, net.RequestAbort:
		delete(h.peers, r.Conn)
		h.in = append(h.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventClosed, Conn: r.Conn}})
	default:
	}
}

// step advances the time to what is due next, and runs a turn.
func (h *harness) step() {
	h.t.Helper()
	at := min(h.disk.NextDeadline(), h.out.Deadline)
	if len(h.in) > 0 || h.disk.Pending() {
		at = h.now.Mono
	}
	if at == clock.Never {
		at = h.now.Mono.Add(clock.Millisecond)
	}
	h.advanceTo(at)
	h.turn()
}

func (h *harness) advanceTo(at clock.Instant) {
	if at > h.now.Mono {
		before := h.now.Mono
		h.now.Mono = at
		h.now.Wall += clock.WallMillis(uint64(at)/uint64(clock.Millisecond) - uint64(before)/uint64(clock.Millisecond))
	}
}

func (h *harness) until(what string, done func() bool) {
	h.t.Helper()
	for range 200_000 {
		if done() {
			return
		}
		h.step()
	}
	h.t.Fatalf("%s: never", what)
}

// pass lets time pass.
func (h *harness) pass(d clock.Duration) {
	h.t.Helper()
	for end := h.now.Mono.Add(d); h.now.Mono < end; {
		at := min(h.disk.NextDeadline(), h.out.Deadline, end)
		if len(h.in) == 0 && !h.disk.Pending() {
			h.advanceTo(at)
		}
		h.turn()
	}
}

// begin sends a query without waiting for the answer.
func (h *harness) begin(q inspect.Query) uint64 {
	h.asked++
	q.ID = h.asked
	h.in = append(h.in, Input{Kind: InputQuery, Query: q})
	return q.ID
}

// ask sends a query and waits for the answer.
func (h *harness) ask(q inspect.Query) inspect.Answer {
	h.t.Helper()
	id := h.begin(q)
	h.until("an answer", func() bool { _, ok := h.answers[id]; return ok })
	return h.answers[id]
}

// mustAsk is ask for a query that must not be refused.
func (h *harness) mustAsk(q inspect.Query) inspect.Answer {
	h.t.Helper()
	a := h.ask(q)
	if a.Code != wire.CodeOK {
		h.t.Fatalf("query %d: %v %s", q.Kind, a.Code, a.Message)
	}
	return a
}

// connect opens a connection and authenticates.
func (h *harness) connect() *remote { return h.connectAs(0) }

func (h *harness) connectAs(flags uint16) *remote {
	h.t.Helper()
	h.lastID++
	p := &remote{s: h, id: net.FirstAccepted + h.lastID}
	h.peers[p.id] = p
	h.in = append(h.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventOpened, Conn: p.id}})
	p.ok((&wire.Connect{ProtocolVersion: wire.Version, ClientFlags: flags}).Append(nil))
	return p
}

func (p *remote) send(b []byte) {
	p.s.in = append(p.s.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventBytes, Conn: p.id, Data: b}})
}

// take waits for a frame of a kind and returns the first one. Other frames
// stay.
func (p *remote) take(kind wire.Op) []byte {
	p.s.t.Helper()
	var found []byte
	p.s.until("a frame", func() bool {
		for i, f := range p.frames {
			if f.Op == wire.OpErr && kind != wire.OpErr {
				var e wire.Err
				if err := e.Decode(f.Payload); err != nil {
					p.s.t.Fatal(err)
				}
				p.s.t.Fatalf("%v: %s", e.Code, e.Message)
			}
			if f.Op == kind {
				p.frames = append(p.frames[:i], p.frames[i+1:]...)
				found = f.Payload
				return true
			}
		}
		return false
	})
	return found
}

// ok sends a request and returns its result.
func (p *remote) ok(b []byte) []byte {
	p.s.t.Helper()
	p.send(b)
	return p.result()
}

func (p *remote) result() []byte {
	p.s.t.Helper()
	var ok wire.OK
	if err := ok.Decode(p.take(wire.OpOK)); err != nil {
		p.s.t.Fatal(err)
	}
	return ok.Result
}

// declare makes a topic and returns its id.
func (p *remote) declare(name string, partitions uint16) uint16 {
	p.s.t.Helper()
	var d wire.DeclareResult
	if err := d.Decode(p.ok((&wire.Declare{Topic: []byte(name), PartitionCount: partitions}).Append(nil))); err != nil {
		p.s.t.Fatal(err)
	}
	return d.TopicID
}

// publish publishes values to a partition.
func (p *remote) publish(topic, partition uint16, values ...string) {
	p.s.t.Helper()
	for _, v := range values {
		p.ok((&wire.Pub{TopicID: topic, Partition: partition, Key: []byte("key"), Value: []byte(v)}).Append(nil))
	}
}

// join makes the connection a member of a group and waits for its partitions.
func (p *remote) join(topic uint16, group string, partitions int, credit uint16) {
	p.s.t.Helper()
	bytes := uint32(0)
	if credit > 0 {
		bytes = 1 << 30
	}
	m := wire.Sub{Group: []byte(group), TopicID: topic, Partition: wire.PartitionAny, CreditCount: credit, CreditBytes: bytes}
	if err := p.sub.Decode(p.ok(m.Append(nil))); err != nil {
		p.s.t.Fatal(err)
	}
	p.epochs = nil
	for range partitions {
		if err := p.notice.Decode(p.take(wire.OpNotice)); err != nil {
			p.s.t.Fatal(err)
		}
		p.epochs = binary.BigEndian.AppendUint64(p.epochs, p.notice.OwnershipEpoch)
	}
}

// pull sends a PULL.
func (p *remote) pull(n, waitMs uint16, minBytes uint32) {
	m := wire.Pull{
		SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.notice.MembershipEpoch,
		AssignmentEpoch: p.notice.AssignmentEpoch, OwnershipEpochs: p.epochs, MaxMsgs: n, MaxBytes: 1 << 24, WaitMs: waitMs, MinBytes: minBytes,
	}
	p.send(m.Append(nil))
}

// consume pulls n messages, which are there or come within 5 s.
func (p *remote) consume(n int) []wire.Msg {
	p.s.t.Helper()
	var msgs []wire.Msg
	for len(msgs) < n {
		p.pull(uint16(n-len(msgs)), 5000, 1)
		p.result()
		rest := p.frames[:0]
		for _, f := range p.frames {
			if f.Op != wire.OpMsg {
				rest = append(rest, f)
				continue
			}
			var m wire.Msg
			if err := m.Decode(f.Payload); err != nil {
				p.s.t.Fatal(err)
			}
			msgs = append(msgs, m)
		}
		p.frames = rest
	}
	return msgs
}

func (p *remote) ack(m *wire.Msg) {
	p.s.t.Helper()
	p.ok((&wire.Ack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch}).Append(nil))
}

func (p *remote) nack(m *wire.Msg, reason wire.NackReason, delayMs uint32) {
	p.s.t.Helper()
	n := wire.Nack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason}
	if delayMs > 0 {
		n.Flags, n.DelayMs = wire.FlagNackDelay, delayMs
	}
	p.ok(n.Append(nil))
}

// leave ends the membership.
func (p *remote) leave() {
	p.s.t.Helper()
	p.ok((&wire.Heartbeat{SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.notice.MembershipEpoch, AssignmentEpoch: p.notice.AssignmentEpoch, State: wire.HeartbeatLeave}).Append(nil))
}

// drop breaks the connection.
func (p *remote) drop() {
	delete(p.s.peers, p.id)
	p.s.in = append(p.s.in, Input{Kind: InputNet, Net: net.Event{Kind: net.EventClosed, Conn: p.id, Cause: net.CauseReset}})
}

// restartCold takes a checkpoint and restarts the node, so that records are not
// in memory and have to be read from disk.
func (h *harness) restartCold() {
	h.t.Helper()
	done := h.node.meters.checkpoint
	h.until("a checkpoint", func() bool {
		h.pass(clock.Second)
		if h.node.meters.checkpoint == done && h.node.checkpoint.phase == checkpointNone && h.node.store.Flushed() == done {
			return true // nothing happened since the last checkpoint
		}
		return h.node.meters.checkpoint > done
	})
	h.kill()
	if h.node.recovery.replayed > 20 {
		h.t.Fatalf("%d entries were replayed: their records are in memory", h.node.recovery.replayed)
	}
}
