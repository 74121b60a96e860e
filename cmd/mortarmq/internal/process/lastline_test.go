package process

import (
	"io"
	"strings"
	"testing"
)

const mark = "THEMARK"

// Goal: the last line is found wherever the buffer ends, and all output but the
// mark is passed on.
func TestLastLine(t *testing.T) {
	for padding := 8<<10 - 30; padding < 8<<10+2; padding++ {
		output := strings.Repeat("x", padding) + "\n the cause\r\n\n"
		var out strings.Builder
		if got := copyUntil([]byte(mark), strings.NewReader(output+mark), &out).complete; string(got) != "the cause" || out.String() != output {
			t.Fatalf("after %d bytes: %q", padding, got)
		}
	}
}

// Goal: the error is found behind each kind of progress bar.
func TestLastLineAfterProgress(t *testing.T) {
	for _, output := range []string{
		"copied 0%\rcopied 50%\rdisk is full\n",
		"copied 0%\r\x1b[K\x1b[1;31mdisk is full\n\x1b[0m\x1b[?25h",
		"0%\b\b50%\b\b\bdisk is full",
		"disk is full\n\r     \r",
	} {
		if got := copyUntil([]byte(mark), strings.NewReader(output+mark), io.Discard).complete; string(got) != "disk is full" {
			t.Errorf("%q: %q", output, got)
		}
	}
	got := string(copyUntil([]byte(mark), strings.NewReader("copying"+strings.Repeat(".", 1<<20)+"disk is full"+mark), io.Discard).complete)
	if len(got) > 2*lineEdgeBytes || !strings.HasPrefix(got, "copying") || !strings.HasSuffix(got, "disk is full") {
		t.Errorf("a long line: %q", got)
	}
}

// Goal: a traceback keeps its lines and their indentation, a progress bar only
// its last state, and a flood its two ends.
func TestLines(t *testing.T) {
	lines := func(output string) string {
		return string(copyUntil([]byte(mark), strings.NewReader(output+mark), io.Discard).all)
	}
	if got := lines("0%\r50%\r\nTraceback:\r\n\n  line 1\nError"); got != "50%\nTraceback:\n  line 1\nError\n" {
		t.Errorf("%q", got)
	}
	got := lines("first\n" + strings.Repeat("noise\n", 10_000) + "last\n")
	if len(got) > 2*lineEdgeBytes || !strings.HasPrefix(got, "first\n") || !strings.HasSuffix(got, "\nlast\n") {
		t.Errorf("%q", got)
	}
}
