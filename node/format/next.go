//go:build nextformat

package format

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/node/op"
)

// A format version for tests alone, one above the last real one. It proves that
// a directory can move to a new version, and shows what a new layout of a unit
// inside a file looks like: here records get one more field.
//
//	offset size field
//	    56    8 the record's sequence with all bits inverted
//	    64      key, envelope, value
//
// A flag tells such a record from an older one, so both can be read without
// knowing the file that they come from.

const (
	testNext = 1
	// nextRecordFlags are set in every record that is not Older.
	nextRecordFlags uint16 = 1 << 15
)

// nextRecordSize returns how many bytes the new field takes in a record with
// these flags.
func nextRecordSize(flags uint16) int {
	if flags&nextRecordFlags == 0 {
		return 0
	}
	return 8
}

func appendNextRecord(b []byte, r *Record) []byte {
	if r.Older {
		return b
	}
	return binary.BigEndian.AppendUint64(b, ^uint64(r.Sequence))
}

// checkNextRecord reports whether the new field, b, has its value. An older
// record has no such field: b is empty.
func checkNextRecord(b []byte, sequence op.Sequence) bool {
	return len(b) == 0 || binary.BigEndian.Uint64(b) == ^uint64(sequence)
}
