package format

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/node/op"
)

// Magic numbers of the two files of a checkpoint.
const (
	LogCheckpointMagic    = "MMQC"
	CursorCheckpointMagic = "MMCU"
)

// CheckpointsDir is the directory of checkpoints.
const CheckpointsDir = "checkpoints"

// ErrCheckpoint is the error of the checkpoint decoders for bytes that are not
// what they look for.
var ErrCheckpoint = errors.New("format: damaged checkpoint")

// CheckpointHeaderSize is the size of a checkpoint file's header in bytes.
const CheckpointHeaderSize = 128

// CheckpointHeader begins checkpoints/log-<op>.mqc and cursor-<op>.mqc. Blocks
// follow, the last of them of kind BlockEnd.
//
//	offset size field
//	     0    4 magic MMQC or MMCU
//	     4    1 format_version
//	     5    3 zero
//	     8   16 cluster id
//	    24    8 op: everything up to it is in here, nothing above
//	    32    4 leader epoch of its entry
//	    36    4 zero
//	    40   16 hash of its entry
//	    56    8 log time of its entry, ms
//	    64   60 zero
//	   124    4 CRC-32C of everything before
type CheckpointHeader struct {
	FormatVersion uint8 // Put takes 0 for Newest
	ClusterID     [16]byte
	Number        op.Number
	Epoch         op.Epoch
	Hash          op.Hash
	LogTime       op.LogMillis
}

// Put writes the header with that magic into b, CheckpointHeaderSize bytes.
func (h *CheckpointHeader) Put(b []byte, magic string) {
	be := binary.BigEndian
	b = b[:CheckpointHeaderSize]
	beginHeader(b, magic, h.FormatVersion)
	copy(b[8:], h.ClusterID[:])
	be.PutUint64(b[24:], uint64(h.Number))
	be.PutUint32(b[32:], uint32(h.Epoch))
	copy(b[40:], h.Hash[:])
	be.PutUint64(b[56:], uint64(h.LogTime))
	endHeader(b)
}

// DecodeCheckpointHeader reads the header of the file with that magic.
func DecodeCheckpointHeader(b []byte, magic string) (h CheckpointHeader, err error) {
	be := binary.BigEndian
	if h.FormatVersion, err = checkHeader(b, CheckpointHeaderSize, magic, ErrCheckpoint); err != nil {
		return h, err
	}
	copy(h.ClusterID[:], b[8:])
	h.Number = op.Number(be.Uint64(b[24:]))
	h.Epoch = op.Epoch(be.Uint32(b[32:]))
	copy(h.Hash[:], b[40:])
	h.LogTime = op.LogMillis(be.Uint64(b[56:]))
	switch {
	case !isZero(b[5:8]), !isZero(b[36:40]), !isZero(b[64:124]):
		return h, failed(ErrCheckpoint, checkReserved)
	case h.Number == 0:
		return h, failed(ErrCheckpoint, "the header names no op")
	}
	return h, nil
}

// Seed is what the checksums of the file's blocks begin with.
func (h *CheckpointHeader) Seed() uint32 { return JournalSeed(h.ClusterID, uint64(h.Number)) }

// BlockKind is what a block of a checkpoint holds.
type BlockKind uint8

// The kinds of block. Numbers are on disk: never reused.
const (
	BlockPiece     BlockKind = 1 // a piece of the state machine's encoding
	BlockPositions BlockKind = 2 // version 1: where partitions end, PositionSize bytes each
	BlockEnd       BlockKind = 3 // nothing; there is no block after it
	BlockHeld      BlockKind = 4 // version 1: records after the position of a damaged partition, Held
	BlockTails     BlockKind = 5 // since version 2: where partitions end, and the records after that, Tail
	BlockKept      BlockKind = 6 // since version 2: partitions whose tails an earlier checkpoint has, Kept
)

// BlockBytesMax bounds the payload of a block.
const BlockBytesMax = 16 << 20

// BlockHeaderSize is the number of bytes before a block's payload.
const BlockHeaderSize = 16

// Block is a part of a checkpoint file:
//
//	offset size field
//	     0    4 length of the payload
//	     4    4 CRC-32C of length, and of everything after this field, seeded
//	     8    1 kind: 1 piece, 2 positions, 3 end, 4 held, 5 tails,
//	             6 kept
//	     9    3 zero
//	    12    4 number of the block in the file, from 0
//	    16      payload
type Block struct {
	Kind    BlockKind
	Number  uint32
	Payload []byte
}

// Append appends the encoding of k to b.
func (k *Block) Append(b []byte, seed uint32) []byte {
	if len(k.Payload) > BlockBytesMax {
		panic("format: a checkpoint block beyond the limit")
	}
	be := binary.BigEndian
	start := len(b)
	b = be.AppendUint32(b, uint32(len(k.Payload)))
	b = append(b, 0, 0, 0, 0, byte(k.Kind), 0, 0, 0)
	b = be.AppendUint32(b, k.Number)
	b = append(b, k.Payload...)
	be.PutUint32(b[start+4:], blockSum(b[start:], seed))
	return b
}

func blockSum(b []byte, seed uint32) uint32 {
	return crc32.Update(crc32.Update(seed, op.Castagnoli, b[:4]), op.Castagnoli, b[8:])
}

// BlockSize returns the size of the block at the front of b as its length field
// has it, before any checksum has confirmed that. It needs four bytes of b.
func BlockSize(b []byte) (int, error) {
	if len(b) < 4 {
		return 0, ErrCheckpoint
	}
	n := binary.BigEndian.Uint32(b)
	if n > BlockBytesMax {
		return 0, ErrCheckpoint
	}
	return BlockHeaderSize + int(n), nil
}

// DecodeBlock reads the block at the front of b and returns its size.
func DecodeBlock(b []byte, seed uint32) (k Block, size int, err error) {
	size, err = BlockSize(b)
	be := binary.BigEndian
	switch {
	case err != nil:
		return k, 0, err
	case size > len(b):
		return k, 0, failed(ErrCheckpoint, checkShort)
	case blockSum(b[:size], seed) != be.Uint32(b[4:]):
		return k, 0, failed(ErrCheckpoint, checkSum)
	case !isZero(b[9:12]):
		return k, 0, failed(ErrCheckpoint, checkReserved)
	}
	k.Kind = BlockKind(b[8])
	k.Number = be.Uint32(b[12:])
	k.Payload = b[BlockHeaderSize:size:size]
	switch {
	case k.Kind < BlockPiece || k.Kind > BlockKept:
		return k, 0, failed(ErrCheckpoint, "a block is of an unknown kind")
	case !k.Kind.admits(len(k.Payload)):
		return k, 0, failed(ErrCheckpoint, "a block's size does not fit its kind")
	}
	return k, size, nil
}

// admits reports whether a block of this kind may have a payload of that size.
func (k BlockKind) admits(size int) bool {
	switch k {
	case BlockHeld:
		return size > HeldHeaderSize
	case BlockEnd:
		return size == 0
	case BlockPositions:
		return size%PositionSize == 0
	}
	return true
}

// PositionSize is the size of a position in bytes.
const PositionSize = 32

// Position is where a partition ends as of the checkpoint's op:
//
//	offset size field
//	     0    2 topic id
//	     2    2 partition
//	     4    4 zero
//	     8    8 last sequence, 0 for none
//	    16    8 base sequence of the active segment
//	    24    8 offset in it where the next record goes
type Position struct {
	Topic     op.TopicID
	Partition op.PartitionID
	Last      op.Sequence
	Base      op.Sequence
	Offset    int64

	// What a tail has beside the position (tail.go), so that records can be
	// appended before the segment was looked at. Entries is 0 in version 1.
	Entries  uint32 // of the active segment's index
	Indexed  uint32 // offset of the last record with an entry
	Outdated bool   // the segment has an older format version

	// Removed is the last sequence that retention has taken out of the
	// segments. The one after it begins a segment. If it is Last or more, the
	// partition has no segment.
	Removed op.Sequence
	// Gaps are the records above Removed that retention has taken. The segments
	// in them do not count, but for the one that begins with Base. They may lie
	// above Last. Since version 4.
	Gaps op.Gaps
	// Sparse are the segments above Removed that have holes. Only the files of
	// those that end before Base may lack records. Since version 5.
	Sparse Sparse

	Generation op.Generation // of the topic
}

// NextSegment returns the base of the segment that counts next, if the one
// before it ends before next.
func (p *Position) NextSegment(next op.Sequence) op.Sequence {
	return max(next, min(p.Gaps.Skip(next), p.Base))
}

// MayLack returns the segment that begins with base, with the holes that its
// file may have. It is the zero value if there are none.
func (p *Position) MayLack(base op.Sequence) SparseSegment {
	if x := p.Sparse.Find(base); x.First == base && x.Last < p.Base {
		return x
	}
	return SparseSegment{}
}

// Append appends the encoding of p to b.
func (p *Position) Append(b []byte) []byte {
	be := binary.BigEndian
	b = be.AppendUint16(b, uint16(p.Topic))
	b = be.AppendUint16(b, uint16(p.Partition))
	b = append(b, 0, 0, 0, 0)
	b = be.AppendUint64(b, uint64(p.Last))
	b = be.AppendUint64(b, uint64(p.Base))
	return be.AppendUint64(b, uint64(p.Offset))
}

// DecodePosition reads the position at the front of b.
func DecodePosition(b []byte) (p Position, err error) {
	if len(b) < PositionSize || !isZero(b[4:8]) {
		return p, ErrCheckpoint
	}
	p.decode(b)
	if !p.valid() || p.Gone() {
		return p, failed(ErrCheckpoint, checkPosition)
	}
	return p, nil
}

func (p *Position) decode(b []byte) {
	be := binary.BigEndian
	p.Topic = op.TopicID(be.Uint16(b))
	p.Partition = op.PartitionID(be.Uint16(b[2:]))
	p.Last = op.Sequence(be.Uint64(b[8:]))
	p.Base = op.Sequence(be.Uint64(b[16:]))
	p.Offset = int64(be.Uint64(b[24:]))
}

const checkPosition = "the fields of a position contradict each other"

func (p *Position) valid() bool {
	if p.Base == 0 { // the partition has no segment
		return p.Offset == 0
	}
	if p.Closed() {
		return p.Offset == 0 && p.Removed < p.Last
	}
	return p.Offset > 0 && p.Removed < p.Base && p.Base <= p.Last
}

// Closed reports whether the last segment has ended, and the active one has no
// record and no file yet. So the last one may be in a gap, or lack its holes.
// Since version 7.
func (p *Position) Closed() bool { return p.Base > 0 && p.Base-1 == p.Last }

// Gone reports whether the records up to Last are nowhere. The topic was
// deleted while the checkpoint was written: its op is in the journal.
func (p *Position) Gone() bool { return p.Base == 0 && p.Last > p.Removed }

// Without returns p without the segments up to the sequence removed.
func (p *Position) Without(removed op.Sequence) Position {
	if removed >= p.Last {
		return Position{Topic: p.Topic, Partition: p.Partition, Last: p.Last, Removed: removed, Generation: p.Generation}
	}
	rest := *p
	rest.Removed = removed
	return rest
}

// HeldHeaderSize is the number of bytes before the records in a block of kind
// BlockHeld.
const HeldHeaderSize = 4

// Held is a part of the records that a checkpoint keeps for a damaged
// partition. They follow the partition's position, in order, as they lie in a
// segment. A record may go on in the next block of the partition.
//
//	offset size field
//	     0    2 topic id
//	     2    2 partition
//	     4      records
type Held struct {
	Topic     op.TopicID
	Partition op.PartitionID
	Records   []byte
}

// Append appends the encoding of h to b.
func (h *Held) Append(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(h.Topic))
	b = binary.BigEndian.AppendUint16(b, uint16(h.Partition))
	return append(b, h.Records...)
}

// DecodeHeld reads the payload of a block of held records.
func DecodeHeld(b []byte) (h Held, err error) {
	if len(b) <= HeldHeaderSize {
		return h, ErrCheckpoint
	}
	h.Topic = op.TopicID(binary.BigEndian.Uint16(b))
	h.Partition = op.PartitionID(binary.BigEndian.Uint16(b[2:]))
	h.Records = b[HeldHeaderSize:]
	return h, nil
}

// LogCheckpointName returns the path of the log checkpoint at an op.
func LogCheckpointName(number op.Number) string { return checkpointName("log-", number) }

// CursorCheckpointName returns the path of the ledger checkpoint at an op.
func CursorCheckpointName(number op.Number) string { return checkpointName("cursor-", number) }

func checkpointName(prefix string, number op.Number) string {
	return CheckpointsDir + "/" + prefix + strconv.FormatUint(uint64(number), 10) + ".mqc"
}

// ParseCheckpointName returns the op in the name of a checkpoint file, without
// its directory, and whether it is the ledger checkpoint.
func ParseCheckpointName(name string) (number op.Number, cursor, ok bool) {
	rest, ok := strings.CutSuffix(name, ".mqc")
	if !ok {
		return 0, false, false
	}
	digits, cursor := strings.CutPrefix(rest, "cursor-")
	if !cursor {
		if digits, ok = strings.CutPrefix(rest, "log-"); !ok {
			return 0, false, false
		}
	}
	if digits == "" {
		return 0, false, false
	}
	n, ok := ParseNumber(digits)
	return op.Number(n), cursor, ok
}
