package store

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// checkpointStage is the stage of a checkpoint.
type checkpointStage uint8

const (
	checkpointIdle            checkpointStage = iota
	checkpointTakePieces                      // from BeginCheckpoint on
	checkpointWriteRest                       // from FinishCheckpoint on
	checkpointSync                            // both files and their names are synced
	checkpointWriteSuperblock                 // which names the checkpoint
	checkpointCleanUp                         // what it made superfluous is removed (clean.go)
)

// checkpointFile is one of the two files of a checkpoint.
type checkpointFile struct {
	handle disk.Handle
	path   string
	opened bool
	offset int64
	blocks uint32
	buf    []byte // blocks that are not yet submitted
	out    []byte // those in flight
}

// checkpointer writes checkpoints, one at a time. It writes the log's and the
// ledger's file, piece by piece, while appends continue. The segments are
// synced as far as the tails in the log's file need it (tails.go), the metadata
// log up to where it was when the checkpoint was begun. Then the superblock
// names the checkpoint.
//
// Invariants:
//
//  1. The files of a checkpoint are named after its op, which is above the last
//     checkpoint's: they never replace it.
//  2. The wanted superblock names a checkpoint only after all of it was synced.
type checkpointer struct {
	store    *Store
	requests inflight.Requests
	stage    checkpointStage
	retry    inflight.Retry

	header          format.CheckpointHeader
	seed            uint32
	files           [2]checkpointFile // by PieceKind
	metadataRecords uint64            // in the metadata log as of the checkpoint
	tails           []byte            // a block of them; reused
	flushed         bool              // the segments are synced
	logEnded        bool              // the log's file has its last block
	heldOp          op.Number         // the checkpoint that has the tails of damaged partitions

	wanted       op.Number     // see WantCheckpoint
	journalTaken uint64        // by the journal, when the last checkpoint was begun
	firstAppend  clock.Instant // since then; Never if there was none
	done         uint64        // checkpoints of this life
	bytes        int64         // of the named checkpoint's files
}

// dueAt returns when the next checkpoint is due because of its age, or Never.
func (k *checkpointer) dueAt() clock.Instant {
	return k.firstAppend.Add(k.store.options.checkpointAge())
}

// deadline returns when a write is to be repeated, or the next checkpoint due.
func (k *checkpointer) deadline() clock.Instant {
	if due := k.dueAt(); k.stage == checkpointIdle && k.store.now < due {
		return due
	}
	if k.wantsTails() {
		return k.store.now
	}
	return k.retry.Deadline()
}

// begin begins the checkpoint that h describes.
func (k *checkpointer) begin(h format.CheckpointHeader) {
	s := k.store
	k.header, k.seed = h, h.Seed()
	k.journalTaken, k.firstAppend = s.journal.Taken(), clock.Never
	k.metadataRecords = s.metadataLog.appended
	k.flushed, k.logEnded = false, false
	for i, path := range [...]string{format.LogCheckpointName(h.Number), format.CursorCheckpointName(h.Number)} {
		f := &k.files[i]
		*f = checkpointFile{handle: handleCheckpoint + disk.Handle(i), path: path, buf: f.buf[:0], out: f.out[:0]}
		f.buf = slices.Grow(f.buf, format.CheckpointHeaderSize)[:format.CheckpointHeaderSize]
		magic := format.LogCheckpointMagic
		if PieceKind(i) == PieceCursor {
			magic = format.CursorCheckpointMagic
		}
		k.header.Put(f.buf, magic)
	}
	k.stage = checkpointTakePieces
	s.cleaner.cuts = s.segments.CutsWait()
	s.segments.BeginCheckpoint()
	s.cleaner.checkpointBegun()
	s.metadataLog.syncTo(k.metadataRecords)
	k.addTails()
}

func (k *checkpointer) addBlock(kind PieceKind, block format.BlockKind, payload []byte) {
	f := &k.files[kind]
	b := format.Block{Kind: block, Number: f.blocks, Payload: payload}
	f.buf = b.Append(f.buf, k.seed)
	f.blocks++
}

// writeNext writes the blocks that fill a piece, or all blocks once there are
// no more to come. After the last write, and when segments and metadata log are
// synced too, it syncs both files.
func (k *checkpointer) writeNext() {
	s := k.store
	if s.state != stateRunning || k.requests.Busy() || k.retry.Pending() || k.stage != checkpointTakePieces && k.stage != checkpointWriteRest {
		return
	}
	if k.stage == checkpointWriteRest && k.flushed && !k.logEnded && !s.segments.TailsLeft() {
		k.endLog()
	}
	for i := range k.files {
		f := &k.files[i]
		if len(f.buf) >= s.options.PieceBytes || k.stage == checkpointWriteRest && len(f.buf) > 0 {
			f.buf, f.out = f.out[:0], f.buf
		}
	}
	if k.write() {
		return
	}
	if k.logEnded && s.metadataLog.durable >= k.metadataRecords {
		k.sync()
	}
}

// endLog adds the last blocks to the log's file. That is possible when the
// segments are synced: a topic that is dropped before changes its tails.
func (k *checkpointer) endLog() {
	if kept := k.store.segments.KeptTails(); len(kept) > 0 {
		b := format.Kept{Number: k.heldOp, Partitions: kept}
		k.addBlock(PieceLog, format.BlockKept, b.Append(nil))
	} else {
		k.heldOp = k.header.Number
	}
	k.addBlock(PieceLog, format.BlockEnd, nil)
	k.logEnded = true
}

// write queues the writes of what is in out, also when they are repeated. It
// reports whether there is something.
func (k *checkpointer) write() bool {
	for i := range k.files {
		f := &k.files[i]
		if len(f.out) == 0 {
			continue
		}
		if !f.opened {
			k.queue(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Handle: f.handle, Path: f.path})
		}
		if f.offset == 0 {
			k.queue(disk.Request{Kind: disk.KindTruncate, Handle: f.handle})
		}
		k.queue(disk.Request{Kind: disk.KindWrite, Handle: f.handle, Offset: f.offset, Buf: f.out})
	}
	return k.requests.Busy()
}

func (k *checkpointer) queue(r disk.Request) {
	r.Lane = disk.LaneBackground
	k.requests.Submit(&k.store.queue, r)
}

// sync syncs and closes both files, and syncs their names.
func (k *checkpointer) sync() {
	k.stage = checkpointSync
	for i := range k.files {
		handle := k.files[i].handle
		if !fault.On("checkpoint_named_before_sync") {
			k.queue(disk.Request{Kind: disk.KindSync, Handle: handle})
		}
		k.queue(disk.Request{Kind: disk.KindClose, Handle: handle})
	}
	k.syncDir()
}

func (k *checkpointer) syncDir() {
	k.queue(disk.Request{Kind: disk.KindSyncDir, Path: format.CheckpointsDir})
}

// repeat submits again what failed for a shortage. In the last stage that is
// the directory's sync alone: the files are synced and closed.
func (k *checkpointer) repeat() {
	if k.stage == checkpointSync {
		k.syncDir()
	} else if !k.write() {
		k.writeNext()
	}
}

func (k *checkpointer) complete(c *disk.Completion) {
	s := k.store
	k.recordOpened(c)
	if !k.requests.Complete(c) || s.state == stateEnded {
		return
	}
	switch {
	case k.requests.CanRetry():
		k.retry.Schedule(s.now.Add(s.options.RetryEvery))
		s.freeSpace.makeWay(k.requests.Err)
		s.emit(Event{Kind: EventCheckpointStalled, Err: k.requests.Err, Path: format.CheckpointsDir, Number: k.header.Number})
	case k.requests.Err != disk.OK:
		s.fail(k.requests.Err, k.failedPath())
	case k.stage == checkpointSync:
		k.writeSuperblock()
	default:
		for i := range k.files {
			f := &k.files[i]
			f.offset += int64(len(f.out))
			f.out = f.out[:0]
		}
		k.writeNext()
	}
}

// recordOpened records which files are open, request by request: a full disk
// may have refused one and not the other.
func (k *checkpointer) recordOpened(c *disk.Completion) {
	for i := range k.files {
		if f := &k.files[i]; c.Kind == disk.KindOpen && c.Err == disk.OK && c.Handle == f.handle {
			f.opened = true
		}
	}
}

// failedPath returns the path of the file whose request failed, or that of the
// directory.
func (k *checkpointer) failedPath() string {
	for i := range k.files {
		if f := &k.files[i]; k.requests.ErrHandle == f.handle && k.requests.ErrKind != disk.KindSyncDir {
			return f.path
		}
	}
	return format.CheckpointsDir
}

// writeSuperblock has the superblock name the checkpoint.
func (k *checkpointer) writeSuperblock() {
	s, w, h := k.store, &k.store.superblock.wanted, &k.header
	if !k.flushed || s.metadataLog.durable < k.metadataRecords {
		panic("store: checkpoint invariant 2: not all of it is synced")
	}
	k.stage = checkpointWriteSuperblock
	snapshot := s.snapshotter.newest(k.metadataRecords)
	w.CheckpointOp, w.CheckpointEpoch, w.CheckpointHash, w.CheckpointTime = h.Number, h.Epoch, h.Hash, h.LogTime
	w.MetadataRecords, w.SnapshotRecords, w.SnapshotEpoch = k.metadataRecords, snapshot.records, snapshot.epoch
	w.JournalFirst = max(w.JournalFirst, s.journal.FileOf(h.Number+1))
	s.superblock.checkpointWanted = true
	s.superblock.startRound()
}

// cleanUp continues when both slots of the superblock name the checkpoint.
func (k *checkpointer) cleanUp() {
	k.done++
	k.bytes = k.files[0].offset + k.files[1].offset
	k.store.emit(Event{Kind: EventCheckpointDone, Number: k.header.Number})
	k.stage = checkpointCleanUp
	k.store.cleaner.start()
}
