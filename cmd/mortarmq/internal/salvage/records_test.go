package salvage

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/op"
)

// files is a directory in memory, by path.
type files map[string][]byte

func (f files) List(dir string) (entries []verify.DirEntry, _ error) {
	for path := range f {
		if rest, ok := strings.CutPrefix(path, dir+"/"); ok {
			name, _, isDir := strings.Cut(rest, "/")
			if e := (verify.DirEntry{Name: name, Dir: isDir}); !slices.Contains(entries, e) {
				entries = append(entries, e)
			}
		}
	}
	return entries, nil
}

type file struct{ *bytes.Reader }

func (file) Close() error { return nil }

func (f files) Open(path string) (verify.File, error) { return file{bytes.NewReader(f[path])}, nil }

// records appends a record for each value, with sequences from first on.
func records(b []byte, first op.Sequence, key []byte, values ...string) []byte {
	for i, value := range values {
		r := format.Record{Sequence: first + op.Sequence(i), Flags: format.RecordFlagKey, Key: key, Value: []byte(value), LeaderEpoch: 1}
		b = r.Append(b)
	}
	return b
}

// Goal: tails in shared segments follow their partition's own segment, in order
// and once, also if that segment has taken some of them back. The tests in
// cmd/internal/manual cover what a broker of their size writes.
func TestSharedTails(t *testing.T) {
	header := func() []byte { return make([]byte, format.SegmentHeaderSize) }
	partition := []byte{0, 1, 0, 2}
	tail := func(first op.Sequence, values ...string) string { return string(records(nil, first, nil, values...)) }
	dir := files{
		"topics/1/2/1.mqs": records(header(), 1, nil, "a", "b"),
		"topics/0/0/1.mqs": records(header(), 1, partition, tail(4, "d", "e")),
		"topics/0/1/1.mqs": records(header(), 1, partition, tail(2, "b", "c")),
	}
	got := ""
	err := Messages(dir, func(m *Message) error {
		if m.TopicID != 1 || m.Partition != 2 {
			t.Errorf("%q is in partition %d of topic %d", m.Value, m.Partition, m.TopicID)
		}
		got += string(m.Value)
		return nil
	}, func(path string, offset int, why error) { t.Errorf("%s at %d: %v", path, offset, why) })
	if err != nil || got != "abcde" {
		t.Errorf("got %q, %v", got, err)
	}
}

// Goal: damage in a compacted segment costs one record, also if its header is
// lost, though the sequences behind it are far apart.
func TestDamageInCompactedSegment(t *testing.T) {
	for _, hasHeader := range []bool{true, false} {
		b := make([]byte, format.SegmentHeaderSize)
		if hasHeader {
			(&format.SegmentHeader{Base: 1, Topic: 1, Lacks: 2997}).PutSegment(b)
		}
		b = records(records(records(b, 1000, nil, "a"), 2000, nil, "b"), 3000, nil, "c")
		b[format.SegmentHeaderSize+format.RecordHeaderSize] ^= 1
		dir := files{"topics/1/0/1.mqs": b, "topics/1/0/3001.mqs": records(make([]byte, format.SegmentHeaderSize), 3001, nil, "d")}
		got, places := "", 0
		err := Messages(dir, func(m *Message) error {
			got += string(m.Value)
			return nil
		}, func(string, int, error) { places++ })
		if err != nil || got != "bcd" || places != 1 {
			t.Errorf("with a header %t: got %q and %d damaged places, %v", hasHeader, got, places, err)
		}
	}
}
