package node

import (
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/work"
)

// pieceBytesMax bounds one piece of a checkpoint, and with it what a turn
// spends on encoding one.
const pieceBytesMax = 256 << 10

// checkpointing is the progress of a checkpoint: a copy of the machine's state
// on disk, from which a start recovers without the older journal entries.
//
// It begins between two entries, and records the state as of that moment,
// although further entries are applied meanwhile. The machine encodes it in
// pieces, as fast as the disk writes them: first the partitions (PieceLog),
// then the groups (PieceCursor). It takes effect when the superblock that names
// it is durable.
//
// Topics and their settings are not in it. They have a log of their own, which
// a snapshot compacts in the same way.
type checkpointing struct {
	phase    checkpointPhase
	kind     store.PieceKind // of the next piece
	snapshot snapshotPhase   // of the metadata
	scratch  []byte          // memory for pieces
}

type checkpointPhase uint8

const (
	checkpointNone    checkpointPhase = iota
	checkpointPieces                  // pieces are being encoded
	checkpointSyncing                 // the store has all of them
)

type snapshotPhase uint8

const (
	snapshotNone    snapshotPhase = iota
	snapshotPieces                // pieces are being encoded
	snapshotWriting               // the store has all of them
)

func (c *checkpointing) done()         { c.phase = checkpointNone }
func (c *checkpointing) snapshotDone() { c.snapshot = snapshotNone }

// advanceSnapshot begins a snapshot of the metadata if one is due, and encodes
// its next piece. It reports whether there is another one.
func (c *checkpointing) advanceSnapshot(n *Node) (more bool) {
	if c.snapshot == snapshotNone && n.phase >= host.Following && n.applying.left == 0 && n.store.SnapshotDue() {
		n.machine.BeginSnapshot()
		n.store.BeginSnapshot(n.appliedHeader.Epoch)
		c.snapshot = snapshotPieces
	}
	if c.snapshot != snapshotPieces {
		return false
	}
	piece, done := n.machine.NextSnapshotPiece(nil, pieceBytesMax)
	n.store.SnapshotPiece(piece)
	if done {
		n.store.FinishSnapshot()
		c.snapshot = snapshotWriting
	}
	return !done
}

// advance begins a checkpoint if one is due, and encodes at most one piece of
// each kind, so that no turn takes long. It reports whether it needs another
// turn at once, because no disk completion will cause one.
func (c *checkpointing) advance(n *Node) (more bool) {
	if n.phase < host.Following || n.phase == host.Ended {
		return false
	}
	// Topics whose files an earlier release has removed: see deleteDoomed.
	if n.store.Doomed() != "" && n.applying.left == 0 {
		n.store.EndDoom(n.appliedHeader.Number, n.isDeleted)
	}
	betweenEntries := n.applying.left == 0
	if c.phase == checkpointNone && betweenEntries && n.store.CheckpointDue(n.appliedHeader.Number) && !n.repairs.Frozen() {
		h := &n.appliedHeader
		n.work.Step(work.Inputs, stepCheckpoint)
		n.machine.BeginCheckpoint()
		n.store.BeginCheckpoint(h.Number, h.Epoch, n.appliedHash, h.LogTime)
		c.phase = checkpointPieces
		c.kind = store.PieceLog
	}
	n.work.Step(work.Background, stepCheckpoint)
	for c.phase == checkpointPieces {
		room := min(n.store.CheckpointRoom(), pieceBytesMax)
		if room <= 0 {
			return false // the store's buffer is full until a write completes
		}
		piece, done := n.machine.NextCheckpointPiece(machinePiece(c.kind), c.scratch[:0], room)
		c.scratch = piece[:0]
		if len(piece) > 0 {
			n.store.CheckpointPiece(c.kind, piece)
		}
		if !done {
			// A small piece stays in the store's buffer, so no completion
			// follows it.
			return len(piece) == 0 || !n.store.CheckpointWrites()
		}
		if c.kind == store.PieceLog {
			c.kind = store.PieceCursor
			continue
		}
		n.store.FinishCheckpoint()
		c.phase = checkpointSyncing
	}
	return false
}

// machinePiece returns the machine's name for a kind of piece.
func machinePiece(k store.PieceKind) machine.PieceKind {
	if k == store.PieceLog {
		return machine.PieceLog
	}
	return machine.PieceCursor
}
