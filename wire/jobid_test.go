package wire

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"
)

// Goal: an id reads back as it was written, is safe in a path and as an
// argument, and nothing that is cut off names the same job.
func TestJobIDText(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tag := MakeJobTag(rapid.Uint64().Draw(t, "cluster"), rapid.Uint16().Draw(t, "topic"), rapid.Uint64().Draw(t, "serial"))
		id := JobID{Tag: tag, Partition: rapid.Uint16Max(MaxPartitions-1).Draw(t, "partition"), Sequence: rapid.Uint64Min(1).Draw(t, "sequence")}
		text := id.String()
		if got, err := ParseJobID(text); err != nil || got != id || strings.ContainsAny(text, "./%?# ") || text[0] == '-' {
			t.Fatalf("%q reads as %+v, %v", text, got, err)
		}
		if got, _ := ParseJobID(text[:rapid.IntRange(0, len(text)-1).Draw(t, "cut")]); got == id {
			t.Fatalf("a part of %q reads as the whole", text)
		}
	})
}

// Goal: a long error keeps both its ends, and stays valid UTF-8.
func TestShortenText(t *testing.T) {
	text := []byte("first" + strings.Repeat("語", 2000) + "last")
	for limit := 32; limit < 40; limit++ {
		got := ShortenText(text, limit)
		if len(got) > limit || !utf8.Valid(got) || !bytes.HasPrefix(got, []byte("first")) || !bytes.HasSuffix(got, []byte("last")) {
			t.Errorf("%d: %q", limit, got)
		}
	}
}
