package sqsid

import "testing"

// Goal: a stored message keeps its MessageId in every release.
func TestNewIsStable(t *testing.T) {
	for sequence, want := range []string{"bc786833-c5d5-4da5-bdb9-789d20d17663", "2fd8554f-1855-4fed-bc05-2270abf1790d"} {
		if got := New("seed", 3, uint64(sequence)); got != want {
			t.Errorf("message %d: got %s, want %s", sequence, got, want)
		}
	}
}
