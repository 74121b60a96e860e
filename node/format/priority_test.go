package format

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: of the eight values of a record's priority bits, five are priorities
// that encode to the same bytes again, and three are refused.
func TestRecordPriority(t *testing.T) {
	want := map[uint16]wire.Priority{0: wire.PriorityNormal, 1: wire.PriorityHigh, 2: wire.PriorityHighest, 6: wire.PriorityLowest, 7: wire.PriorityLow}
	for bits := range uint16(8) {
		b := (&Record{Sequence: 1, Value: []byte("v")}).Append(nil)
		b[9] |= byte(bits << recordPriorityShift)
		binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:], op.Castagnoli))

		r, _, err := DecodeRecord(b)
		priority, known := want[bits]
		if !known && !errors.Is(err, ErrRecordFields) {
			t.Errorf("bits %03b: %v", bits, err)
		}
		if known && (err != nil || r.Priority != priority || string(r.Append(nil)) != string(b)) {
			t.Errorf("bits %03b: %+v, %v", bits, r, err)
		}
	}
}
