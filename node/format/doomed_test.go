package format

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a superblock keeps its lineage and the largest set of doomed topics.
// The set has dead-letter topics too, and one that is out of order is damage.
func TestDoomed(t *testing.T) {
	var ids []op.TopicID
	for i := range op.TopicID(DoomedMax) {
		ids = append(ids, 65533-4*i)
	}
	s, b := goldenSuperblock, make([]byte, SuperblockSlotSize)
	s.FormatVersion, s.Doomed, s.Lineage = Newest, NewDoomed(ids), Lineage{[16]byte{1, 15: 2}, [8]byte{3, 7: 4}}
	s.Put(b, 0)
	if got, err := DecodeSuperblock(b, 0); err != nil || got != s {
		t.Fatal(got, err)
	}
	for id := range 1 << 16 {
		if want := id >= int(ids[0]) && (id%4 == 1 || id%4 == 2); s.Doomed.Has(op.TopicID(id)) != want {
			t.Fatalf("topic %d: want %t", id, want)
		}
	}
	for _, s.Doomed = range []Doomed{"\x00\x02", "\x00\x03\x00\x01", "\x00\x00\x00\x01", "\xff\xff"} {
		s.Put(b, 0)
		if _, err := DecodeSuperblock(b, 0); err == nil {
			t.Errorf("%q is taken", s.Doomed)
		}
	}
}
