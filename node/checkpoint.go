package node

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/work"
)

// pieceBytesMax bounds one piece of a checkpoint, and with it what a turn
// spends on encoding one.
const pieceBytesMax = 256 << 10

// checkpointing is the progress of a checkpoint. It begins between two entries
// and holds the state as of then, while further entries are applied. Its pieces
// are encoded as fast as the disk writes them. It is done when the superblock
// that names it is durable.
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

// advance encodes at most one piece of each kind, so that no turn
// takes long. It reports whether it can go on at once, though no disk request
// completes.
func (c *checkpointing) advance(n *Node) (more bool) {
	if n.phase < host.Following || n.phase == host.Ended {
		return false
	}
	if n.store.Doomed() != "" && n.applying.left == 0 {
		n.store.EndDoom(n.appliedHeader.Number, n.isDeleted)
	}
	if c.phase == checkpointNone && n.applying.left == 0 && n.store.CheckpointDue(n.appliedHeader.Number) && !n.repairs.Frozen() {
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
			return false
		}
		piece, done := n.machine.NextCheckpointPiece(machinePiece(c.kind), c.scratch[:0], room)
		c.scratch = piece[:0]
		if len(piece) > 0 {
			n.store.CheckpointPiece(c.kind, piece)
		}
		if !done {
			// A small piece only waits in the store's buffer, and wakes nobody.
			return len(piece) == 0 || !n.store.CheckpointWrites() && !fault.On("small_piece_wakes_nobody")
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
