package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/cluster/repair"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// damagePartition makes the node believe that a partition is damaged.
func (h *harness) damagePartition(t op.TopicID, p op.PartitionID) { markDamaged(h.node, t, p) }

// markDamaged does that to any node, between two turns.
func markDamaged(n *Node, t op.TopicID, p op.PartitionID) {
	n.out = new(Effects)
	n.repairs.AddDamage(repair.Damage{Topic: t, Partition: p})
}

// newDamagedHarness returns a broker whose topic orders has two partitions with
// so many records each. The segment of partition 0 is damaged at an offset.
func newDamagedHarness(t *testing.T, records int, rotten int64) (*harness, *remote, uint16) {
	t.Helper()
	h := newHarness(t, func(c *Config) { c.Store.CheckpointEvery = clock.Second })
	p := h.connect()
	orders := p.declare("orders", 2)
	for range records {
		p.publish(orders, 0, "a")
		p.publish(orders, 1, "b")
	}
	h.until("a checkpoint", func() bool { return h.node.store.Stats().Checkpoints > 0 && !h.node.store.Checkpointing() })
	h.kill() // so that the records are not in memory
	if !h.disk.Rot(fmt.Sprintf("topics/%d/0/1.mqs", orders), rotten, []byte{0xFF}) {
		t.Fatal("no segment to rot")
	}
	h.logs = nil
	h.kill()
	return h, h.connect(), orders
}

// diagnosticID returns the diagnostic id in a text.
func diagnosticID(t *testing.T, text string) string {
	t.Helper()
	_, id, ok := strings.Cut(text, "diagnostic id ")
	if !ok || id == "" || strings.ContainsAny(id, " ;") {
		t.Fatalf("no diagnostic id ends %q", text)
	}
	return id
}

// Goal: every INTERNAL that damage causes, of a PUB, a PULL or a tail, has the
// diagnostic id of the log line that names file, offset and sequence. Answers
// about the broker, its topics, the partition and statistics report the damage.
func TestDamageIsReported(t *testing.T) {
	h, p, orders := newDamagedHarness(t, 1, 64+8)
	e := p.refused(orders, 0, "never")
	id := diagnosticID(t, string(e.Message))
	if e.Code != wire.CodeInternal || !strings.Contains(string(e.Message), "partition 0 of orders is damaged") {
		t.Fatalf("%v %s", e.Code, e.Message)
	}
	line := slices.IndexFunc(h.logs, func(l string) bool { return strings.Contains(l, id) })
	if line < 0 || !strings.Contains(h.logs[line], fmt.Sprintf("damage: topics/%d/0/1.mqs offset 64 sequence 1: ", orders)) {
		t.Fatalf("%q", h.logs)
	}
	if a := h.ask(query.New(inspect.ReadTail{Topic: "orders", Back: 10, Max: 10})); a.Code != wire.CodeInternal || diagnosticID(t, a.Message) != id {
		t.Errorf("tail: %v %s", a.Code, a.Message)
	}
	b := answerTo(h, inspect.DescribeBroker{})
	if len(b.Damaged) != 1 || b.Damaged[0].DiagnosticID != id || b.Damaged[0].Topic != "orders" || b.Damaged[0].Offset != 64 || b.Damaged[0].Sequence != 1 {
		t.Errorf("broker: %+v", b.Damaged)
	}
	if topics := answerTo(h, inspect.ListTopics{}); len(topics[0].Damaged) != 1 || len(topics[0].DeadLettersDamaged) != 0 {
		t.Errorf("topics: %+v", topics)
	}
	p.join(orders, "g", 2, 0)
	if x := answerTo(h, inspect.Explain{Topic: "orders", Group: "g"})[0]; !strings.HasSuffix(x.Damage, "diagnostic id "+id) {
		t.Errorf("explain: %+v", x)
	}
	st := answerTo(h, inspect.CollectStats{Topic: "orders"})
	if parts := st.Topics[0].Partitions; !parts[0].Damaged || parts[1].Damaged || len(st.Broker.Damaged) != 1 {
		t.Errorf("stats: %+v", st.Topics)
	}
	p.ok((&wire.Declare{Topic: []byte("orders"), Flags: wire.FlagDeclareDelete}).Append(nil))
	if b := answerTo(h, inspect.DescribeBroker{}); len(b.Damaged) != 0 {
		t.Errorf("of a topic that is deleted: %+v", b.Damaged)
	}
}

// Goal: damage that a query meets is logged before the query is answered. Here
// a sealed segment ends early, which the store does not notice by a failed
// read.
func TestDamageIsLoggedFirst(t *testing.T) {
	h := newHarness(t, func(c *Config) {
		c.Store.CheckpointEvery, c.Store.SegmentMaxBytes = clock.Second, 8192
		c.Store.ScrubBytesPerSecond = -1 // it would find the damage first
	})
	p := h.connect()
	orders := p.declare("orders", 1)
	for range 12 {
		p.publish(orders, 0, strings.Repeat("x", 1000))
	}
	h.until("a checkpoint", func() bool { return h.node.store.Stats().Checkpoints > 0 && !h.node.store.Checkpointing() })
	h.kill()
	path := fmt.Sprintf("topics/%d/0/1.mqs", orders)
	const records = 5
	h.disk.Submit([]disk.Request{
		{Kind: disk.KindOpen, Handle: 0xFF000001, Path: path},
		{Kind: disk.KindTruncate, Handle: 0xFF000001, Offset: format.SegmentHeaderSize + records*(format.RecordHeaderSize+1000)},
		{Kind: disk.KindClose, Handle: 0xFF000001},
	})
	h.pass(clock.Second)
	h.kill()
	h.logs = nil
	answerTo(h, inspect.ReadTail{Topic: "orders", From: []uint64{1}, Max: records})
	a := h.ask(query.New(inspect.ReadTail{Topic: "orders", From: []uint64{records + 1}, Max: 1}))
	id := diagnosticID(t, a.Message)
	logged := slices.ContainsFunc(h.logs, func(l string) bool { return strings.HasPrefix(l, "damage:") && strings.Contains(l, id) })
	if a.Code != wire.CodeInternal || !logged {
		t.Fatalf("%v %s, logged: %q", a.Code, a.Message, h.logs)
	}
	if line := strings.Join(h.logs, "\n"); strings.Count(line, "damage:") != 1 || strings.Contains(line, "the record is missing") {
		t.Errorf("%s", line)
	}
}

// exitReason starts the broker on what the disk holds, and returns why it
// exits.
func (h *harness) exitReason() string {
	h.t.Helper()
	h.mayFail = true
	defer func() { h.mayFail = false }()
	h.restart()
	h.until("the exit", func() bool { return h.node == nil })
	return h.exit
}

// Goal: when damage keeps a broker from starting, its exit reason names file,
// offset and sequence, as its log does, and says what was changed and what was
// not.
func TestExitReasonOnDamage(t *testing.T) {
	for _, c := range []struct {
		name, prefix string
		harm         func(h *harness, path string)
		want         []string
		never        string
	}{
		{"a checkpoint", "checkpoints/log-", func(h *harness, path string) { h.disk.Rot(path, 150, []byte{1}) },
			[]string{"damage in checkpoints/log-", " offset 128 sequence ", "nothing was changed"}, "moved"},
		{"the metadata log", "metadata/0", func(h *harness, path string) { h.disk.Rot(path, 80, []byte{1}) },
			[]string{"METADATA_QUARANTINED: metadata/0", " offset 64 sequence ", "was moved to metadata/quarantine, nothing else was changed"}, "; nothing was changed"},
		{"a metadata log that is gone", "metadata/0", func(h *harness, path string) { h.disk.Lose(path) },
			[]string{"METADATA_QUARANTINED: metadata/0", "missing; nothing was changed"}, "moved"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHarness(t, func(c *Config) { c.Store.CheckpointEvery = clock.Second })
			p := h.connect()
			p.publish(p.declare("orders", 1), 0, "a")
			h.until("a checkpoint", func() bool { return h.node.store.Stats().Checkpoints > 0 && !h.node.store.Checkpointing() })
			h.disk.Crash(simdisk.PowerLoss)
			h.disk.Restart()
			for _, path := range h.disk.Files() {
				if strings.HasPrefix(path, c.prefix) {
					c.harm(h, path)
				}
			}
			reason := h.exitReason()
			for _, want := range c.want {
				if !strings.Contains(reason, want) {
					t.Errorf("%q is not in %q", want, reason)
				}
			}
			if strings.Contains(reason, c.never) {
				t.Errorf("%q is in %q", c.never, reason)
			}
			if last := h.logs[len(h.logs)-1]; !strings.HasPrefix(last, "damage: ") || !strings.Contains(last, " offset ") {
				t.Errorf("logged: %q", last)
			}
		})
	}
}

// Goal: a search that meets a damaged dead letter names that record. The
// partition of its job is whole, and goes on taking jobs.
func TestDamagedLetterSparesItsQueue(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Store.CarryBytes = 1 })
	dead := f.reject(f.newJob())
	f.restartCold()
	if !f.disk.Rot(fmt.Sprintf("topics/%d/%d/1.mqs", dead.TopicID+1, dead.id.Partition), format.SegmentHeaderSize+20, []byte{0xFF}) {
		t.Fatal("no segment to rot")
	}
	f.kill()
	a := f.ask(query.New(inspect.ListJobs{In: inspect.In{Topic: "q"}, State: wire.JobDead, Task: "any"}))
	f.contains(a.Message, "q.dlq")
	f.equal(f.node.repairs.Damaged(op.TopicID(dead.TopicID), op.PartitionID(dead.id.Partition)), false)
}
