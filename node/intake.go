package node

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// intake holds a follower's next batch back while its records would take the
// room of a checkpoint (cluster.md, "Full disks"). To the replica that is a
// write that has not completed.
type intake struct {
	held   *op.Builder // nil: nothing waits for room
	heldAt clock.Instant

	written []writtenBatch // that are not applied: their records will take room

	// needed says that the leader commits nothing without this node.
	needed  bool
	commit  op.Number     // the highest that a leader has named
	movedAt clock.Instant // when it rose last, or no entry waited for it
}

type writtenBatch struct {
	last  op.Number
	bytes int64
}

const (
	// neededAfter is how long commit stands still before a follower gives up
	// the room of its checkpoint.
	neededAfter = clock.Second
	// heldQuietly is how long a batch waits before operators are told. The free
	// space is an estimate, which the disk's next answer may correct.
	heldQuietly = 2 * clock.Second
)

// append writes b, or leaves it to tick.
func (i *intake) append(n *Node, b *op.Builder) {
	if i.admits(n, b) || !hasRecords(b) {
		i.write(n, b)
		return
	}
	n.config.Coverage.Reach("node.entries_held")
	i.held = b
	i.heldAt = n.now.Mono
}

func (i *intake) write(n *Node, b *op.Builder) {
	journal{n}.write(b)
	last, _ := n.store.Last()
	i.written = append(i.written, writtenBatch{last, int64(b.Len())})
}

func (i *intake) admits(n *Node, b *op.Builder) bool {
	last, _ := n.store.Last()
	i.written = slices.DeleteFunc(i.written, func(w writtenBatch) bool { return w.last <= n.Applied() || w.last > last })
	bytes := int64(b.Len())
	for _, w := range i.written {
		bytes += w.bytes
	}
	// A leader has counted the room before it accepted the publishes.
	if n.replica.Leads() || n.store.LeavesCheckpointRoom(bytes) {
		i.needed = false
		return true
	}
	return i.needed
}

// hasRecords reports whether b adds to a segment. Other batches may free space,
// and the journal has its own bound.
func hasRecords(b *op.Builder) (found bool) {
	var o op.Op
	b.EachOp(&o, func() { found = found || o.Kind == op.KindPublish || len(o.Value) > 0 })
	return found
}

// note takes a message that the replica has received.
func (i *intake) note(n *Node, m *replica.Message) {
	switch commit := m.Commit.Number; {
	case m.Kind != replica.KindAppend:
	case commit > i.commit:
		i.commit, i.movedAt = commit, n.now.Mono
		// Beyond this node's log it has moved by the third node's flush.
		i.needed = i.needed && commit <= n.store.Flushed()
	case commit >= m.Last.Number:
		i.movedAt = n.now.Mono
	case i.held != nil && n.now.Mono.Sub(i.movedAt) >= neededAfter:
		n.config.Coverage.Reach("node.full_follower_needed")
		i.needed = true
	}
}

// tick appends what was held, when it may. The store's questions about the free
// space cause the turns that it needs.
func (i *intake) tick(n *Node) {
	switch b := i.held; {
	case b == nil:
	case n.store.CanAppend() && i.admits(n, b):
		i.held = nil
		i.write(n, b)
	case n.now.Mono.Sub(i.heldAt) >= heldQuietly:
		n.stalled = true
		if n.waits.journal.due(n.now.Mono) {
			n.waits.stalled = true
			n.logf(LevelError, "the disk is full: this node takes no entries until it has room, and the other two go on (runbook RB-1)")
		}
	}
}
