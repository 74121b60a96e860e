package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"github.com/mortarmq/mortarmq/node/op"
	"pgregory.net/rapid"
)

func drawRecord(t *rapid.T) Record {
	u64 := rapid.Uint64()
	r := Record{
		Sequence: op.Sequence(rapid.Uint64Min(1).Draw(t, "sequence")), ProducerID: u64.Draw(t, "producer"), ProducerSeq: u64.Draw(t, "pseq"),
		Timestamp: u64.Draw(t, "timestamp"), LeaderEpoch: op.Epoch(rapid.Uint32().Draw(t, "epoch")), Kind: RecordKind(rapid.IntRange(0, 2).Draw(t, "kind")),
		Value: rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "value"),
	}
	if rapid.Bool().Draw(t, "keyed") {
		r.Flags, r.Key = RecordFlagKey, rapid.SliceOfN(rapid.Byte(), 0, 255).Draw(t, "key")
	}
	if r.Kind == RecordDeadLetter {
		e := drawEnvelope(t)
		r.Envelope = e.Append(nil)
	}
	return r
}

func drawEnvelope(t *rapid.T) Envelope {
	u64 := rapid.Uint64()
	return Envelope{
		Reason: rapid.Byte().Draw(t, "reason"), Topic: op.TopicID(rapid.Uint16().Draw(t, "topic")), Partition: op.PartitionID(rapid.Uint16().Draw(t, "part")),
		Attempts: rapid.Uint32().Draw(t, "attempts"), Sequence: op.Sequence(u64.Draw(t, "source")), Time: u64.Draw(t, "time"),
		Group: op.GroupID(rapid.Uint16().Draw(t, "group")), GroupName: rapid.SliceOfN(rapid.Byte(), 0, 255).Draw(t, "name"),
	}
}

// Goal: what is encoded decodes to itself, and any flipped bit is noticed.
func TestSegmentRoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := drawRecord(t)
		b := r.Append([]byte("before"))[6:]
		got, n, err := DecodeRecord(append(b, "behind"...))
		if err != nil || n != r.Size() || !reflect.DeepEqual(got, r) {
			t.Fatalf("%+v\nis not\n%+v: %v", got, r, err)
		}
		view, _ := ViewRecord(b)
		if !reflect.DeepEqual(view, r) {
			t.Fatal("a view differs")
		}
		at := rapid.IntRange(0, len(b)*8-1).Draw(t, "bit")
		b[at/8] ^= 1 << (at % 8)
		if _, _, err := DecodeRecord(b); err == nil {
			t.Fatalf("bit %d flipped, and the record decodes", at)
		}
		if _, _, err := DecodeRecord(b[:len(b)-1]); err == nil {
			t.Fatal("a short record decodes")
		}

		e := drawEnvelope(t)
		e.FormatVersion = Newest
		if back, err := DecodeEnvelope(e.Append(nil)); err != nil || !reflect.DeepEqual(back, e) {
			t.Fatalf("%+v is not %+v: %v", back, e, err)
		}

		h := SegmentHeader{Topic: op.TopicID(rapid.Uint16().Draw(t, "t")), Partition: 3, Base: r.Sequence, Created: r.Timestamp}
		copy(h.ClusterID[:], r.Value)
		raw := make([]byte, SegmentHeaderSize)
		h.PutSegment(raw)
		h.FormatVersion = NewestSegment
		if back, err := DecodeSegmentHeader(raw); err != nil || back != h {
			t.Fatalf("%+v is not %+v: %v", back, h, err)
		}
		if _, err := DecodeIndexHeader(raw); !errors.Is(err, ErrSegmentHeader) {
			t.Fatal("a segment passes for an index")
		}
		bit := rapid.IntRange(0, SegmentHeaderSize*8-1).Draw(t, "header bit")
		raw[bit/8] ^= 1 << (bit % 8)
		if _, err := DecodeSegmentHeader(raw); !errors.Is(err, ErrSegmentHeader) {
			t.Fatalf("header bit %d flipped: %v", bit, err)
		}

		x := IndexEntry{Sequence: r.Sequence, Timestamp: r.Timestamp, Offset: rapid.Uint32Min(SegmentHeaderSize).Draw(t, "o"),
			Length: rapid.Uint32Range(RecordHeaderSize, RecordBytesMax).Draw(t, "l")}
		if back, err := DecodeIndexEntry(x.Append(nil)); err != nil || back != x {
			t.Fatalf("%+v is not %+v: %v", back, x, err)
		}
		name := SegmentName(r.Sequence, IndexSuffix)
		if base, index, ok := ParseSegmentName(name); !ok || !index || base != r.Sequence {
			t.Fatalf("%s does not parse", name)
		}
	})
}

// Goal: an envelope of a later version is refused, and can still be stepped
// over.
func TestEnvelopeTooNew(t *testing.T) {
	b := goldenEnvelope.Append(nil)
	b[4] = Newest + 1
	var newer *VersionError
	if _, err := DecodeEnvelope(b); !errors.As(err, &newer) || newer.Version != Newest+1 {
		t.Fatalf("%v", err)
	}
	if n, err := EnvelopeSize(b); err != nil || n != len(b) {
		t.Fatal("a newer envelope cannot be stepped over")
	}
}

// Goal: a name is parsed only if this package could have made it.
func TestSegmentNames(t *testing.T) {
	for _, name := range []string{"", ".mqs", "0.mqs", "01.mqs", "+1.mqs", "-1.mqs", "1.mqx",
		"1.mqs.mqs", "a.mqs", "18446744073709551616.mqi", "1 .mqs", "1_0.mqs"} {
		if _, _, ok := ParseSegmentName(name); ok {
			t.Errorf("%q parses", name)
		}
	}
	if got := PartitionDir(7, 3); got != "topics/7/3" {
		t.Error(got)
	}
}

// Goal: no bytes make a decoder panic or read beyond them, and what decodes
// encodes to the same bytes.
func FuzzRecord(f *testing.F) {
	f.Add(goldenRecord.Append(nil), true)
	f.Add(goldenRecord.Append(nil)[:60], false)
	f.Fuzz(func(t *testing.T, b []byte, sum bool) {
		if n, err := RecordSize(b); sum && err == nil && n <= len(b) {
			b = bytes.Clone(b)
			binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:n], op.Castagnoli))
		}
		r, n, err := DecodeRecord(b)
		if err == nil && !bytes.Equal(r.Append(nil), b[:n]) {
			t.Fatal("decodes what is not written")
		}
	})
}

func FuzzSegmentHeader(f *testing.F) {
	raw := make([]byte, SegmentHeaderSize)
	goldenSegmentHeader.PutSegment(raw)
	f.Add(raw)
	f.Fuzz(func(t *testing.T, b []byte) {
		b = bytes.Clone(b)
		if len(b) >= SegmentHeaderSize {
			resum(b[:SegmentHeaderSize])
		}
		for i, decode := range [...]func([]byte) (SegmentHeader, error){DecodeSegmentHeader, DecodeIndexHeader} {
			h, err := decode(b)
			if err != nil {
				continue
			}
			back := make([]byte, SegmentHeaderSize)
			if h.PutSegment(back); i == 1 {
				h.PutIndex(back)
			}
			if h.Lacks != 0 {
				// The encoder then chooses the version itself, and leaves
				// Lacks out of an index.
				back[4] = h.FormatVersion
				if i == 1 {
					binary.BigEndian.PutUint32(back[52:], h.Lacks)
				}
				resum(back)
			}
			if !bytes.Equal(back, b[:SegmentHeaderSize]) {
				t.Fatal("decodes what is not written")
			}
		}
	})
}

func FuzzIndexEntry(f *testing.F) {
	f.Add(goldenIndexEntry.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := DecodeIndexEntry(b); err == nil && !bytes.Equal(e.Append(nil), b[:IndexEntrySize]) {
			t.Fatal("decodes what is not written")
		}
	})
}

func FuzzEnvelope(f *testing.F) {
	f.Add(goldenEnvelope.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := DecodeEnvelope(b); err == nil && !bytes.Equal(e.Append(nil), b) {
			t.Fatal("decodes what is not written")
		}
	})
}

// Goal: a record has the size of segments where formats.md says.
func TestRecordSegmentMax(t *testing.T) {
	b := (&Record{Sequence: 1, Kind: RecordQuorum, SegmentMax: 0x7f020300}).Append(nil)
	if r, _, err := DecodeRecord(b); err != nil || string(b[52:56]) != "\x01\x7f\x02\x03" || r.SegmentMax != 0x7f020300 {
		t.Fatalf("%x: %+v, %v", b, r, err)
	}
}
