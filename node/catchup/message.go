package catchup

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
)

// kind is the kind of a Message. Those of node/replica are lower.
type kind uint8

const (
	kindAsk     kind = 128 + iota // for a checkpoint
	kindRead                      // size bytes of file from offset on
	kindBusy                      // the Fetcher goes on with files of its own
	kindDone                      // it has all files, and will need the journal
	kindCancel                    // it needs nothing any more
	kindOffer                     // data is a superblock; file is the first of the metadata log
	kindData                      // data is from offset on; size is that of the file
	kindRefuse                    // there is no pin; data says why
	kindBlank                     // there is no checkpoint yet: the journal has everything
	kindSuspect                   // the Fetcher found file damaged at offset
	kindWant                      // size bytes of the records from that of file to the sequence offset
	kindRecords                   // data is whole records, perhaps none
)

// Bounds of what is in flight.
const (
	chunkBytesMax = 256 << 10
	window        = 4  // chunks; a source before version 8 takes no more
	windowMax     = 16 // of a distant Fetcher
	reasonMax     = 256
)

type fileKind uint8

const (
	fileLog fileKind = iota
	fileCursor
	fileSnapshot
	fileMetadata
	fileSegment
)

// file names a file of a checkpoint. A peer cannot name any other.
type file struct {
	kind      fileKind
	topic     op.TopicID
	partition op.PartitionID
	first     uint64 // record of the metadata log, or sequence of the segment

	generation op.Generation // of the topic
}

// segmentAt returns the segment that begins with first, in the partition of a
// position.
func segmentAt(end *format.Position, first uint64) file {
	return file{fileSegment, end.Topic, end.Partition, first, end.Generation}
}

// dir returns the directory of a segment.
func (f file) dir() string { return format.PartitionDirOf(f.topic, f.generation, f.partition) }

// hasHeader reports whether h is the header of the segment f.
func (f file) hasHeader(h *format.SegmentHeader) bool {
	return f == file{fileSegment, h.Topic, h.Partition, uint64(h.Base), h.Generation}
}

// isIn reports whether a store has the topic of f, and not another with its id.
func (f file) isIn(s *store.Store) bool { return s.Generation(f.topic) == f.generation }

func (f file) path(sb *format.Superblock) string {
	switch f.kind {
	case fileLog:
		return format.LogCheckpointName(sb.CheckpointOp)
	case fileCursor:
		return format.CursorCheckpointName(sb.CheckpointOp)
	case fileSnapshot:
		return format.SnapshotName(sb.SnapshotRecords, sb.SnapshotEpoch)
	case fileMetadata:
		return format.MetadataName(f.first)
	default:
		return f.segmentPath(format.SegmentSuffix)
	}
}

func (f file) segmentPath(suffix string) string {
	return f.dir() + "/" + format.SegmentName(op.Sequence(f.first), suffix)
}

// Message is what a Fetcher and a Source say to each other, or a Mender and a
// Donor.
type Message struct {
	kind         kind
	file         file
	attempt      uint64 // names the pin
	stream       uint64 // names a run of reads; a new one ends the one before
	offset, size int64
	data         []byte
}

const headerSize = 48

// With hasGeneration in its third byte, a header goes on with the generation of
// its topic. Since version 4.
const (
	hasGeneration  = 1
	generationSize = 8
)

// ErrMessage is the error for a message that breaks the protocol.
var ErrMessage = errors.New("catchup: malformed message")

// IsMessage reports whether b, from another node, is for this package.
func IsMessage(b []byte) bool { return len(b) > 0 && kind(b[0]) >= kindAsk }

// ForSource reports whether a Fetcher sent m.
func (m *Message) ForSource() bool { return m.kind < kindOffer || m.kind == kindSuspect }

// ForDonor reports whether a Mender sent m.
func (m *Message) ForDonor() bool { return m.kind == kindWant }

// ForMender reports whether a Donor sent m.
func (m *Message) ForMender() bool { return m.kind == kindRecords }

func (m *Message) header() []byte {
	be := binary.BigEndian
	b := append(make([]byte, 0, headerSize), byte(m.kind), byte(m.file.kind), 0, 0)
	b = be.AppendUint16(be.AppendUint16(b, uint16(m.file.topic)), uint16(m.file.partition))
	for _, n := range [...]uint64{m.file.first, m.attempt, m.stream, uint64(m.offset), uint64(m.size)} {
		b = be.AppendUint64(b, n)
	}
	if m.file.generation != 0 {
		b[2] = hasGeneration
		b = be.AppendUint64(b, uint64(m.file.generation))
	}
	return b
}

// Decode reads a message. It borrows b.
func Decode(b []byte) (Message, error) {
	be := binary.BigEndian
	if len(b) < headerSize {
		return Message{}, ErrMessage
	}
	knownKinds := IsMessage(b) && kind(b[0]) <= kindRecords && fileKind(b[1]) <= fileSegment
	knownFlags := b[2] <= hasGeneration && b[3] == 0
	if !knownKinds || !knownFlags {
		return Message{}, ErrMessage
	}
	m := Message{
		kind:    kind(b[0]),
		file:    file{fileKind(b[1]), op.TopicID(be.Uint16(b[4:])), op.PartitionID(be.Uint16(b[6:])), be.Uint64(b[8:]), 0},
		attempt: be.Uint64(b[16:]),
		stream:  be.Uint64(b[24:]),
		offset:  int64(be.Uint64(b[32:])),
		size:    int64(be.Uint64(b[40:])),
		data:    b[headerSize:],
	}
	if b[2] == hasGeneration {
		if len(m.data) < generationSize || be.Uint64(m.data) == 0 {
			return Message{}, ErrMessage
		}
		m.file.generation = op.Generation(be.Uint64(m.data))
		m.data = m.data[generationSize:]
	}
	if !m.withinBounds() {
		return Message{}, ErrMessage
	}
	return m, nil
}

// withinBounds reports whether the numbers and the data of m suit its kind.
func (m *Message) withinBounds() bool {
	switch {
	case m.offset < 0 || m.size < 0:
		return false
	case m.ForSource() || m.ForDonor(): // a request
		return len(m.data) == 0 && m.size <= chunkBytesMax
	case m.kind == kindRefuse:
		return len(m.data) <= reasonMax
	case m.kind == kindRecords:
		return true // one record may be larger than a chunk
	}
	return len(m.data) <= chunkBytesMax
}
