package segment

import (
	"sort"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// segment is what is known of one segment: how much of it and of its index is
// written. Beyond size its file may hold anything.
type segment struct {
	base     op.Sequence
	size     int64
	entries  uint32 // of the index; 0: it must be rebuilt before it is used
	indexed  uint32 // offset of the last record with an entry, if it is not sealed
	outdated bool   // it has an older format version, if it is not sealed
}

// topic is the partitions of a topic that have a record.
type topic struct {
	id         op.TopicID
	partitions []*partition // by number, nil for one without a record
	hasFiles   bool         // there may be a directory of this topic
	newName    bool         // it is in checkpoint.newNames
	busy       int          // of a dropped topic: partitions with workers
}

// partition is the state of one partition that has a record. Without records in
// memory it holds nothing beyond this struct.
//
// Invariants:
//
//  1. segments are in order. The last one is the active one, and begins with
//     base. base is 0 as long as there is none.
//  2. The chunks from tailFirst on are contiguous and end with last. dirty is
//     the first of them that is not completely written.
//  3. written is the last sequence in its segments on disk. All above it are in
//     shared segments or in memory.
//  4. At most one segment is unsynced: unsyncedBase, the newest that was
//     written to.
type partition struct {
	parent *topic
	topic  op.TopicID
	part   op.PartitionID

	last     op.Sequence
	base     op.Sequence
	offset   int64  // in the active segment, of the next record
	indexed  uint32 // offset of its last record that has an index entry
	entries  uint32 // of its index, written or not
	outdated bool   // the active segment has an older format version: the next record begins another one
	segments []segment

	tailFirst, tailLast, dirty *chunk
	tailCap                    int64 // capacity of its tail chunks
	dirtyBytes                 int64 // that are not known to be written

	shared []format.SharedTail // the records after written (shared.go)
	// Where in its shared tail the last record was found: consumers continue
	// from there.
	hintSequence op.Sequence
	hintAt       int

	// Retention (trim.go):
	cut       op.Sequence // the log has given up the segments up to here
	removed   op.Sequence // the set has forgotten them up to here
	cutIn     uint32      // the first checkpoint of this life that has cut
	cutQueued bool

	written       op.Sequence
	createdTo     op.Sequence // segments up to this base have files
	openedTo      op.Sequence // this one may have some, though no write has succeeded
	dirCreated    bool
	namesUnsynced bool // files were created, and the directory is not synced
	unsynced      bool
	unsyncedBase  op.Sequence
	unsyncedFile  *file // keeps it open until it is synced

	// Its place in the write queue (writequeue.go):
	queued, stalled bool
	stallReported   bool // and its end is not
	writer          *writer
	waiting         uint8 // the list that it waits in, 0 for none
	newer, older    *partition

	// Its part in checkpoints:
	saved    uint32      // the generation that has it (checkpoint.go)
	idle     bool        // nothing was appended since a checkpoint visited it
	flushing bool        // the checkpoint waits until it is written and synced
	flushTo  op.Sequence // up to here

	cached  *chunk // chunks that were read from disk, the last used one first
	reading []unfinishedRead

	// Until its files were checked after a start, nothing is written, and only
	// the active segment is known.
	unchecked bool
	check     *partitionRecovery // at work

	damage     []Damage
	unreadable []span
	held       bool     // invariant 9 of the package
	heldAt     Position // its position when it was found damaged
	heldBytes  int64    // of records after that
	dropped    bool
	workers    int // on its files
}

// segmentOf returns the index of the segment that seq lies in, -1 for none.
func (p *partition) segmentOf(seq op.Sequence) int {
	return sort.Search(len(p.segments), func(i int) bool { return p.segments[i].base > seq }) - 1
}

// segmentEnd returns the last sequence of the segment i.
func (p *partition) segmentEnd(i int) op.Sequence {
	end := p.last
	if i+1 < len(p.segments) {
		end = p.segments[i+1].base - 1
	}
	if len(p.shared) > 0 && p.segments[i].base <= p.written {
		end = min(end, p.written)
	}
	return end
}

// tailChunkOf returns the tail chunk that holds seq, or nil.
func (p *partition) tailChunkOf(seq op.Sequence) *chunk {
	if p.tailFirst == nil || seq < p.tailFirst.first {
		return nil
	}
	if p.tailLast.has(seq) {
		return p.tailLast
	}
	for c := p.tailFirst; c != nil; c = c.next {
		if c.has(seq) {
			return c
		}
	}
	panic("segment: invariant 3: a gap in a partition's tail")
}

// finished reports whether nothing more is written to the segment base.
func (p *partition) finished(base op.Sequence) bool {
	if i := p.segmentOf(p.written); len(p.shared) > 0 && i >= 0 {
		return p.held || base < p.segments[i].base
	}
	return p.held || base < p.base && (p.dirty == nil || p.dirty.base > base) && (!p.unsynced || p.unsyncedBase != base)
}

func (p *partition) path(base op.Sequence, suffix string) string {
	return format.PartitionDir(p.topic, p.part) + "/" + format.SegmentName(base, suffix)
}

func (p *partition) dir() string { return format.PartitionDir(p.topic, p.part) }

// key orders partitions by topic and number.
func key(topic op.TopicID, part op.PartitionID) uint32 { return uint32(topic)<<16 | uint32(part) }

func (p *partition) key() uint32 { return key(p.topic, p.part) }
