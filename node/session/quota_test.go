package session

import (
	"testing"
	"unsafe"
)

// Goal: what groups are counted with is what they take, with their entries in
// lists and tables.
func TestQuotaSizes(t *testing.T) {
	for _, s := range []struct {
		what       string
		want, have uintptr
	}{
		{"groupPartition", ownedPartitionBytes, unsafe.Sizeof(groupPartition{}) + 32}, {"unsettled", unsettledBytes, unsafe.Sizeof(unsettled{}) + 12},
	} {
		if s.have > s.want || s.have < s.want*3/4 {
			t.Errorf("%s has %d bytes, %d are counted", s.what, s.have, s.want)
		}
	}
}
