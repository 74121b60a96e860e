package format

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files of the newest format version")

var (
	clusterID        = [16]byte{0: 0xC1, 15: 0xC2}
	entryHash        = op.Hash{1, 2, 3, 15: 9}
	goldenSuperblock = Superblock{
		FormatVersion: sampled,
		NodeID:        3, Revision: 77, ClusterID: clusterID, Promised: 9, Learner: true,
		CheckpointOp: 900, CheckpointEpoch: 7, CheckpointHash: op.Hash{4}, CheckpointTime: 123456, MetadataRecords: 40, SnapshotRecords: 30, SnapshotEpoch: 6,
		JournalFirst: 12, JournalCurrent: 14,
	}
	goldenJournalHeader  = JournalHeader{FormatVersion: sampled, File: 12, ClusterID: clusterID, First: 901, PrevHash: entryHash}
	goldenMetadataHeader = MetadataHeader{FormatVersion: sampled, ClusterID: clusterID, Offset: 30}
	goldenSnapshotHeader = SnapshotHeader{FormatVersion: sampled, ClusterID: clusterID, Offset: 30, Epoch: 6, CRC: 0xABCDEF, Length: 4}
	goldenMetadataRecord = MetadataRecord{Offset: 31, Number: 902, Epoch: 7, LogTime: 123999, Op: []byte{1, 2, 3}}
	goldenCheckpoint     = CheckpointHeader{FormatVersion: sampled, ClusterID: clusterID, Number: 900, Epoch: 7, Hash: entryHash, LogTime: 123456}
	goldenPosition       = Position{Topic: 513, Partition: 7, Last: 44, Base: 40, Offset: 4096}
	goldenHeld           = Held{Topic: 3, Partition: 1, Records: []byte("records")}
	goldenKept           = Kept{Number: 800, Partitions: []uint32{3<<16 | 1}}
	goldenTail           = Tail{Position: Position{Topic: 513, Partition: 7, Last: 44, Base: 40, Offset: 4096, Entries: 3,
		Indexed: 4000, Outdated: true}, Shared: []SharedTail{{Segment: 2, Sequence: 9, Offset: 700, Length: 300, Last: 46},
		{Segment: 3, Sequence: 1, Offset: 124, Length: 80, Last: 47}}, Records: []byte("records")}

	goldenSegmentHeader = SegmentHeader{FormatVersion: sampled, Topic: 513, Partition: 7, Base: 0x0102030405060708, ClusterID: clusterID, Created: 1700000000123}
	goldenIndexEntry    = IndexEntry{Sequence: 9, Timestamp: 1700000000456, Offset: 4096, Length: 77}
	goldenEnvelope      = Envelope{FormatVersion: sampled, Reason: op.CauseAttempts, Topic: 513, Partition: 7,
		Attempts: 5, Sequence: 42, Time: 1700000000789, Group: 3, GroupName: []byte("billing")}
	goldenRecord = Record{
		Flags: RecordFlagKey, Sequence: 42, ProducerID: 0xA1A2A3A4A5A6A7A8, ProducerSeq: 99, Timestamp: 1700000000456,
		LeaderEpoch: 6, Kind: RecordQuorum, Key: []byte("key"), Value: []byte("hello, mortar"),
	}
)

// unit is one thing that has a layout of its own: a golden value and its codec.
type unit struct {
	name string // of the golden file
	want any
	// bytes is want, encoded.
	bytes []byte
	// decode returns what bytes hold, without the format version, and that.
	decode func(b []byte) (got any, version uint8, err error)
	// versioned is set if it has a format version.
	versioned bool
}

// unitSince has the first version of the units that are newer than version 1.
var unitSince = map[string]uint8{"checkpoint_tails": VersionTails, "checkpoint_kept": VersionTails,
	"record_headers": VersionOperable, "tail_gaps": VersionFourth, "tail_generation": VersionFourth, "record_priority": VersionFifth}

// put encodes a header of size bytes.
func put(size int, f func(b []byte)) []byte {
	b := make([]byte, size)
	f(b)
	return b
}

// whole returns err, or an error if a decoder did not use all of b.
func whole(b []byte, size int, err error) error {
	if err == nil && size != len(b) {
		return fmt.Errorf("%d of %d bytes were read", size, len(b))
	}
	return err
}

// journalWrite is a write of one entry into the file of goldenJournalHeader.
func journalWrite() []byte {
	var b op.Builder
	b.Add(&op.Op{Kind: op.KindPublish, Topic: 513, Value: []byte("hello")})
	b.Seal(op.Header{Number: 901, Epoch: 8, PrevHash: entryHash, Commit: 900, LogTime: 123500})
	seed := JournalSeed(clusterID, 12)
	raw := b.Bytes()
	s := b.Spans()[0]
	PutFrame(raw[s.Start:s.End], seed)
	w := JournalWrite{File: 12, DurableTo: 900, First: 901, Bytes: uint32(b.Len()), Entries: 1}
	w.Put(raw, seed)
	return raw
}

// headers are the units that begin a file.
func headers() []unit {
	return []unit{
		{"superblock", goldenSuperblock, put(SuperblockSlotSize, func(b []byte) { goldenSuperblock.Put(b, 1) }), func(b []byte) (any, uint8, error) {
			s, err := DecodeSuperblock(b, 1)
			version := s.FormatVersion
			if again := put(SuperblockSlotSize, func(b []byte) { s.Put(b, 1) }); err == nil && !bytes.Equal(again, b) {
				err = errors.New("it is not written back as it was")
			}
			if version == VersionFirst { // which has no learners
				s.Learner, s.installed = true, [installedEnd - installedAt]byte{}
			}
			s.FormatVersion = sampled
			return s, version, err
		}, true},
		{"journal_header", goldenJournalHeader, put(JournalBlock, goldenJournalHeader.Put), func(b []byte) (any, uint8, error) {
			h, err := DecodeJournalHeader(b)
			version := h.FormatVersion
			h.FormatVersion = sampled
			return h, version, err
		}, true},
		{"metadata_header", goldenMetadataHeader, put(MetadataHeaderSize, goldenMetadataHeader.Put), func(b []byte) (any, uint8, error) {
			h, err := DecodeMetadataHeader(b)
			version := h.FormatVersion
			h.FormatVersion = sampled
			return h, version, err
		}, true},
		{"snapshot_header", goldenSnapshotHeader, put(MetadataHeaderSize, goldenSnapshotHeader.Put), func(b []byte) (any, uint8, error) {
			h, err := DecodeSnapshotHeader(b)
			version := h.FormatVersion
			h.FormatVersion = sampled
			return h, version, err
		}, true},
		{"checkpoint_header", goldenCheckpoint, put(CheckpointHeaderSize, func(b []byte) { goldenCheckpoint.Put(b, CursorCheckpointMagic) }),
			func(b []byte) (any, uint8, error) {
				h, err := DecodeCheckpointHeader(b, CursorCheckpointMagic)
				version := h.FormatVersion
				h.FormatVersion = sampled
				return h, version, err
			}, true},
		{"segment_header", goldenSegmentHeader, put(SegmentHeaderSize, goldenSegmentHeader.PutSegment), func(b []byte) (any, uint8, error) {
			h, err := DecodeSegmentHeader(b)
			version := h.FormatVersion
			h.FormatVersion = sampled
			return h, version, err
		}, true},
		{"index_header", goldenSegmentHeader, put(SegmentHeaderSize, goldenSegmentHeader.PutIndex), func(b []byte) (any, uint8, error) {
			h, err := DecodeIndexHeader(b)
			version := h.FormatVersion
			h.FormatVersion = sampled
			return h, version, err
		}, true},
	}
}

// parts are the units inside files, which have no version of their own.
func parts() []unit {
	seed, blockSeed := JournalSeed(clusterID, 12), goldenCheckpoint.Seed()
	write := journalWrite()
	dead := goldenRecord
	dead.Kind, dead.Envelope = RecordDeadLetter, goldenEnvelope.Append(nil)
	low := goldenRecord
	low.Priority = wire.PriorityLow
	full, envelope := dead, goldenEnvelope
	envelope.Text = []byte("why")
	full.Envelope, full.Headers = envelope.Append(nil), []byte("\x01a\x00\x02bc")
	record := func(b []byte) (any, uint8, error) {
		r, size, err := DecodeRecord(b)
		r.Older = false          // it tells the version, too
		if len(r.Envelope) > 0 { // it has the version under which it was written
			r.Envelope = bytes.Clone(r.Envelope)
			r.Envelope[4] = sampled
		}
		return r, 0, whole(b, size, err)
	}
	block := func(b []byte) (any, uint8, error) {
		k, size, err := DecodeBlock(b, blockSeed)
		return k, 0, whole(b, size, err)
	}
	positions := Block{Kind: BlockPositions, Number: 2, Payload: goldenPosition.Append(nil)}
	held := Block{Kind: BlockHeld, Number: 3, Payload: goldenHeld.Append(nil)}
	tails := Block{Kind: BlockTails, Number: 4, Payload: goldenTail.Append(nil)}
	kept := Block{Kind: BlockKept, Number: 5, Payload: goldenKept.Append(nil)}
	return []unit{
		{"journal_write", JournalWrite{File: 12, DurableTo: 900, First: 901, Bytes: uint32(len(write)), Entries: 1}, write, func(b []byte) (any, uint8, error) {
			w, err := DecodeJournalWrite(b, seed)
			if err != nil {
				return w, 0, err
			}
			h, size, err := DecodeFrame(b[op.WritePrefix:], seed)
			if err == nil && !h.CheckBody(b[op.WritePrefix+FrameOverhead:]) {
				err = errors.New("the body is damaged")
			}
			return w, 0, whole(b, op.WritePrefix+size, err)
		}, false},
		{"metadata_record", goldenMetadataRecord, goldenMetadataRecord.Append(nil), func(b []byte) (any, uint8, error) {
			r, size, err := DecodeMetadataRecord(b)
			return r, 0, whole(b, size, err)
		}, false},
		{"checkpoint_block", positions, positions.Append(nil, blockSeed), block, false},
		{"checkpoint_held", held, held.Append(nil, blockSeed), block, false},
		{"checkpoint_tails", tails, tails.Append(nil, blockSeed), block, false},
		{"checkpoint_kept", kept, kept.Append(nil, blockSeed), block, false},
		{"record", goldenRecord, goldenRecord.Append(nil), record, false},
		{"record_headers", full, full.Append(nil), record, false},
		{"record_priority", low, low.Append(nil), record, false},
		{"record_dead_letter", dead, dead.Append(nil), record, false},
	}
}

// unsummed are the units without a checksum of their own.
func unsummed() []unit {
	tail := func(b []byte) (any, uint8, error) {
		t, n, err := DecodeTail(b)
		return t, 0, whole(b, n, err)
	}
	gaps := op.Gaps("").With(op.Gap{First: 20, Last: 29}).With(op.Gap{First: 40, Last: 49})
	withGaps := Tail{Position: Position{Topic: 3, Partition: 2, Last: 45, Base: 40, Offset: 999, Removed: 9, Gaps: gaps}, Records: []byte{7}}
	reused := withGaps
	reused.Generation = 0x0102030405
	return []unit{
		{"tail_gaps", withGaps, withGaps.Append(nil), tail, false},
		{"tail_generation", reused, reused.Append(nil), tail, false},
		{"index_entry", goldenIndexEntry, goldenIndexEntry.Append(nil), func(b []byte) (any, uint8, error) {
			e, err := DecodeIndexEntry(b)
			return e, 0, err
		}, false},
		{"envelope", goldenEnvelope, goldenEnvelope.Append(nil), func(b []byte) (any, uint8, error) {
			e, err := DecodeEnvelope(b)
			version := e.FormatVersion
			e.FormatVersion = sampled
			return e, version, err
		}, true},
	}
}

// hexLines writes b as hex, 16 bytes a line.
func hexLines(b []byte) string {
	var text strings.Builder
	for i := 0; i < len(b); i += 16 {
		text.WriteString(hex.EncodeToString(b[i:min(i+16, len(b))]) + "\n")
	}
	return text.String()
}

// sampled is the version in which units are encoded here, unless they are
// newer. Its golden files, and those before it, are never written again.
const sampled = VersionOperable

// Goal: the bytes on disk never change by accident, and those of every older
// version are read for ever.
func TestGolden(t *testing.T) {
	units := append(append(headers(), parts()...), unsummed()...)
	for version := Oldest; version <= Newest-testNext; version++ {
		for _, u := range units {
			// A later version has files only for the units that it adds.
			latest := max(sampled, unitSince[u.name])
			if version < unitSince[u.name] || version > latest {
				continue
			}
			path := fmt.Sprintf("testdata/v%d/%s.hex", version, u.name)
			if *rewrite && version > sampled && testNext == 0 {
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(hexLines(u.bytes)), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if version == latest && testNext == 0 && string(text) != hexLines(u.bytes) {
				t.Errorf("%s: the bytes have changed:\n%s\nwant\n%s", path, hexLines(u.bytes), text)
			}
			b, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
			if err != nil {
				t.Fatal(err)
			}
			got, saved, err := u.decode(b)
			if err != nil || !reflect.DeepEqual(got, u.want) || u.versioned && saved != version {
				t.Errorf("%s: %v: version %d\n%+v\nis not\n%+v", path, err, saved, got, u.want)
			}
		}
	}
}

// Goal: what was encoded decodes to the same, and no single flipped bit does.
func TestBitFlips(t *testing.T) {
	for _, u := range append(headers(), parts()...) {
		if got, _, err := u.decode(u.bytes); err != nil || !reflect.DeepEqual(got, u.want) {
			t.Fatalf("%s does not decode to itself: %v", u.name, err)
		}
		for i := range u.bytes {
			for bit := range 8 {
				u.bytes[i] ^= 1 << bit
				if _, _, err := u.decode(u.bytes); err == nil {
					t.Fatalf("%s: byte %d bit %d is not covered", u.name, i, bit)
				}
				u.bytes[i] ^= 1 << bit
			}
		}
	}
}

// resum makes the checksum in the last four bytes of a header right again.
func resum(b []byte) {
	n := len(b) - 4
	binary.BigEndian.PutUint32(b[n:], crc32.Checksum(b[:n], op.Castagnoli))
}

// Goal: a whole header of a later version is refused by name, and one whose
// checksum does not hold is damaged, whatever version it names.
func TestTooNew(t *testing.T) {
	for _, u := range headers() {
		u.bytes[4] = Newest + 1
		var newer *VersionError
		if _, _, err := u.decode(u.bytes); err == nil || errors.As(err, &newer) {
			t.Errorf("%s: a version without its checksum was believed: %v", u.name, err)
		}
		resum(u.bytes)
		if _, _, err := u.decode(u.bytes); !errors.As(err, &newer) || newer.Version != Newest+1 ||
			newer.Known != Newest || !bytes.Equal([]byte(newer.Magic), u.bytes[:4]) {
			t.Errorf("%s: %v", u.name, err)
		}
		u.bytes[4] = 0
		resum(u.bytes)
		if _, _, err := u.decode(u.bytes); err == nil || errors.As(err, &newer) && newer.Version == 0 {
			t.Errorf("%s: version 0: %v", u.name, err)
		}
	}
	e := VersionError{Path: "topics/1/0/1.mqs", Magic: SegmentMagic, Version: 2, Known: 1}
	for _, word := range []string{"SEGMENT_VERSION_TOO_NEW", "topics/1/0/1.mqs", "2", "MMQS"} {
		if !strings.Contains(e.Error(), word) {
			t.Errorf("%q does not name %s", e.Error(), word)
		}
	}
}

// Goal: the epoch of a fork keeps its place, and no older version has it.
func TestForkEpoch(t *testing.T) {
	for version, want := range map[uint8]op.Epoch{VersionNinth: 0, VersionTenth: 7} {
		s, b := goldenSuperblock, make([]byte, SuperblockSlotSize)
		s.FormatVersion, s.ForkEpoch = version, 7
		s.Put(b, 0)
		if got, err := DecodeSuperblock(b, 0); err != nil || got.ForkEpoch != want || b[139] != byte(want) {
			t.Errorf("version %d: %+v, %v", version, got, err)
		}
	}
}
