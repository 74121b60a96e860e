package node

import (
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/hidden"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/invariant"
	"github.com/mortarmq/mortarmq/node/internal/tenants"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Check verifies that the store has exactly the partitions that the machine
// has, with the same number of records, and the invariants of store and
// sessions. It is for tests, and holds between two turns.
func (n *Node) Check() error {
	var r invariant.Report
	r.Add(n.checkPartitions())
	// The store frees memory at the end of a turn, which an exit skips.
	if n.phase != host.Ended {
		unexported.Of(n.store).Check(&r)
	}
	if n.Serving() {
		unexported.Of(n.sessions)(&r, n.Pending() == 0)
	}
	return r.Err
}

func (n *Node) checkPartitions() error {
	stored := 0
	// Shared segments are the store's own.
	for t, p, last := n.store.NextPartition(format.SharedTopic, math.MaxUint16); last != 0; t, p, last = n.store.NextPartition(t, p) {
		if n.store.IsDoomed(t) {
			continue
		}
		if stored++; n.view.LastSeq(t, p) != last {
			return fmt.Errorf("topic %d partition %d: the store ends at %d, the machine at %d", t, p, last, n.view.LastSeq(t, p))
		}
	}
	for t, ok := n.view.NextTopic(0); ok; t, ok = n.view.NextTopic(t.ID) {
		for _, h := range hidden.Table {
			if n.view.LastSeq(t.ID, h.ID) != 0 && !n.store.IsDoomed(t.ID) {
				stored--
			}
		}
		for p := range t.Partitions {
			if n.view.LastSeq(t.ID, op.PartitionID(p)) != 0 && !n.store.IsDoomed(t.ID) {
				stored--
			}
		}
	}
	if stored != 0 {
		return fmt.Errorf("the store lacks %d partitions that the machine has", -stored)
	}
	return nil
}

// Bounds returns an error if something that clients or operators can make grow
// is beyond its limit. It is for checkers, while the node serves.
func (n *Node) Bounds() error { return errors.Join(n.sessions.Bounds(), n.store.ReadBounds()) }

// AppliedHash returns the hash of the last entry that was applied whole, for
// checkers.
func (n *Node) AppliedHash() op.Hash { return n.appliedHash }

// Epoch returns the epoch in which the node serves, or 0, for checkers.
func (n *Node) Epoch() op.Epoch { return n.epoch }

// Pending returns how many ops the node has proposed and not applied, for
// checkers.
func (n *Node) Pending() int { return n.refs.Len() }

// Rounds returns the last round of the read index that a request waits for, and
// the last one that a majority has answered, for checkers.
func (n *Node) Rounds() (needed, confirmed uint64) { return n.cluster.Rounds() }

// Accepts reports whether the node serves and accepts changes, for checkers.
func (n *Node) Accepts() bool { return n.Serving() && broker{n}.Refusing() == wire.CodeOK }

// Stopping reports whether the drain has begun, for checkers.
func (n *Node) Stopping() bool { return n.drain.active }

// Votes reports whether the node has recovered and is no learner, for checkers.
func (n *Node) Votes() bool { return n.Ready() && n.replica.Votes() }

// Storing reports which long procedure the store is in, for checkers.
func (n *Node) Storing() (rewrite, checkpoint bool) {
	return n.store.Rewriting(), n.store.Checkpointing()
}

// OwesCheckpoint reports whether a checkpoint is due and has not begun, for
// checkers.
func (n *Node) OwesCheckpoint() bool { return n.store.CheckpointDue(n.appliedHeader.Number) }

// JournalFull reports whether publishes wait for a checkpoint, for checkers.
func (n *Node) JournalFull() bool { return n.store.JournalFull() }

// checks has the methods for checkers that are not exported.
type checks struct{ n *Node }

type checkAccess = unexported.Access[checks]

// Tenants returns the accounts of the users with a quota.
func (c checks) Tenants() *tenants.Accounts { return c.n.tenants }

// Unfiled returns how many bytes of a partition are not in its own files yet.
func (c checks) Unfiled(t op.TopicID, p op.PartitionID) int64 {
	return unexported.Of(c.n.store).Unfiled(t, p)
}
