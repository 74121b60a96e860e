package store

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// PieceKind says which part of a checkpoint a piece belongs to.
type PieceKind uint8

// The kinds of piece.
const (
	PieceLog PieceKind = iota
	PieceCursor
)

// PieceMax bounds a piece in bytes.
const PieceMax = format.BlockBytesMax

// smallCheckpointBytes take no longer to write than the syncs of a checkpoint.
const smallCheckpointBytes = 1 << 20

// CheckpointDue reports whether enough was appended, or enough time has passed,
// for a checkpoint at the entry applied. None is due before something is
// applied that the last one does not have, however much is flushed.
func (s *Store) CheckpointDue(applied op.Number) bool {
	k := &s.checkpointer
	if s.state != stateRunning || k.stage != checkpointIdle || applied <= s.superblock.durable.CheckpointOp || s.segments.AwaitsDrop() {
		return false
	}
	if k.wanted > s.CheckpointOp() && applied >= k.wanted || s.JournalFull() {
		return true
	}
	due := min(s.options.CheckpointBytes, s.freeSpace.journalCap()/4)
	if k.done == 0 && s.journalBytes() >= due {
		return true // the journal of earlier lives is enough
	}
	if s.freeSpace.tight() && (s.segments.Dropped() > 0 || s.segments.CutsWait() || s.journal.FileOf(applied+1) > s.superblock.durable.JournalFirst) {
		return true // it frees space
	}
	return k.grownBy(due) || s.now >= k.dueAt() && k.paysOff()
}

// WantCheckpoint makes a checkpoint due that has the entry number.
func (s *Store) WantCheckpoint(number op.Number) {
	s.checkpointer.wanted = max(s.checkpointer.wanted, number)
}

// paysOff reports whether a checkpoint is worth its bytes. It repeats what has
// not changed. So a large one waits until the journal has grown by as much,
// which a start replays about as fast. Files that can be removed do not wait.
func (k *checkpointer) paysOff() bool {
	s := k.store
	return k.bytes <= smallCheckpointBytes || s.journal.Taken()-k.journalTaken >= uint64(k.bytes) || s.segments.Dropped() > 0 || s.segments.CutsWait()
}

// Checkpointing reports whether a checkpoint is in progress.
func (s *Store) Checkpointing() bool { return s.checkpointer.stage != checkpointIdle }

// CheckpointOp returns the op of the durable checkpoint.
func (s *Store) CheckpointOp() op.Number { return s.superblock.durable.CheckpointOp }

// BeginCheckpoint begins a checkpoint of the state as of the entry number. The
// caller has applied exactly the entries up to number, and passed them to
// AppendRecord and AppendMetadata.
func (s *Store) BeginCheckpoint(number op.Number, epoch op.Epoch, hash op.Hash, logTime op.LogMillis) {
	k := &s.checkpointer
	if s.state != stateRunning || k.stage != checkpointIdle || number > s.Flushed() {
		panic("store: BeginCheckpoint while one is in progress, or of an op that is not flushed")
	}
	if number <= s.superblock.durable.CheckpointOp {
		panic("store: checkpoint invariant 1: an op that is not above the last checkpoint's")
	}
	k.begin(format.CheckpointHeader{FormatVersion: s.copiedVersion(), ClusterID: s.identity.ClusterID, Number: number, Epoch: epoch, Hash: hash, LogTime: logTime})
	if last, _ := s.journal.Last(); last > number {
		k.firstAppend = s.now // the next checkpoint has it
	}
}

// CheckpointPiece adds a piece of at most PieceMax bytes to the checkpoint that
// was begun. data is copied. The caller keeps to CheckpointRoom.
func (s *Store) CheckpointPiece(kind PieceKind, data []byte) {
	k := &s.checkpointer
	if s.state == stateEnded {
		return
	}
	if k.stage != checkpointTakePieces {
		panic("store: a piece without a checkpoint")
	}
	k.addBlock(kind, format.BlockPiece, data)
	k.writeNext()
}

// CheckpointRoom returns how many bytes of pieces may be added before the disk
// has taken those added before.
func (s *Store) CheckpointRoom() int {
	files := &s.checkpointer.files
	return max(0, 4*s.options.PieceBytes-len(files[0].buf)-len(files[1].buf))
}

// CheckpointWrites reports whether pieces are on their way to the disk, so that
// a completion or a deadline will bring another turn.
func (s *Store) CheckpointWrites() bool {
	return s.checkpointer.requests.Busy() || s.checkpointer.retry.Pending()
}

// FinishCheckpoint says that all pieces were added. EventCheckpointDone
// follows.
func (s *Store) FinishCheckpoint() {
	k := &s.checkpointer
	if s.state == stateEnded {
		return
	}
	if k.stage != checkpointTakePieces {
		panic("store: FinishCheckpoint without a checkpoint")
	}
	k.addBlock(PieceCursor, format.BlockEnd, nil)
	k.stage = checkpointWriteRest
	k.writeNext()
}
