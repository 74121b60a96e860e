package format

import "testing"

// Goal: the mark of dropped data is the byte 38 of a slot, from version 4 on.
func TestDropped(t *testing.T) {
	b := make([]byte, SuperblockSlotSize)
	s := Superblock{FormatVersion: VersionFourth, JournalFirst: 1, Learner: true, Dropped: true}
	s.Put(b, 0)
	if got, err := DecodeSuperblock(b, 0); err != nil || got != s || b[38] != 1 {
		t.Errorf("%+v: %v", got, err)
	}
	s.FormatVersion = VersionOperable
	s.Put(b, 0)
	if _, err := DecodeSuperblock(b, 0); err == nil {
		t.Error("a slot of version 3 has the mark")
	}
}
