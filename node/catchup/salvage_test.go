package catchup

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: record 8 is found behind the holes 1 to 3 and 6 to 7, however much of
// them the old file has, and however it is read. A length that has rotted in a
// hole is not believed.
func TestOldLayout(t *testing.T) {
	record := func(seq op.Sequence) []byte {
		return (&format.Record{Sequence: seq, Value: make([]byte, 10*seq)}).Append(nil)
	}
	const length, value = 3, format.RecordHeaderSize
	all := []op.Sequence{1, 2, 3, 4, 5, 6, 7}
	for name, c := range map[string]struct {
		has    []op.Sequence
		rotted op.Sequence
		at     int
		found  bool
	}{
		"not compacted":      {all, 4, length, true},
		"partly compacted":   {[]op.Sequence{2, 4, 5, 7}, 4, length, true},
		"compacted":          {[]op.Sequence{4, 5}, 5, value, true},
		"a value in a hole":  {all, 7, value, true},
		"a length in a hole": {all, 7, length, false},
	} {
		var file []byte
		for _, seq := range c.has {
			b := record(seq)
			if seq == c.rotted {
				b[c.at] ^= 1
			}
			file = append(file, b...)
		}
		want, kept := int64(len(file)), int64(len(record(4))+len(record(5)))
		file = append(file, record(8)...)

		for _, chunk := range []int64{format.RecordHeaderSize, 200, 4096} {
			l := oldLayout{holes: []passedHole{{op.Gap{First: 1, Last: 3}, 0}, {op.Gap{First: 6, Last: 7}, kept}}}
			found := true
			for found && len(l.holes) > 0 {
				at := l.offset(kept)
				found = l.measure(file[at:min(at+chunk, int64(len(file)))], at)
			}
			if found != c.found || found && l.offset(kept) != want {
				t.Errorf("%s, in reads of %d: found %t at %d, want %d", name, chunk, found, l.offset(kept), want)
			}
		}
	}
}
