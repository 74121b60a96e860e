//go:build linux || darwin

package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// Goal: a standard error that nobody reads blocks no caller. What is kept comes
// in order, and the log says how much is missing.
func TestBlockedLog(t *testing.T) {
	r, pipe := io.Pipe()
	w := &logWriter{to: pipe}
	w.onDropped = func(lines int) { fmt.Fprintf(w, "dropped %d\n", lines) }
	const lines = 3 * logBacklogMax / 1024
	for i := range lines {
		fmt.Fprintf(w, "%01023d\n", i)
	}
	go func() {
		w.flush(time.Hour)
		pipe.Close()
	}()
	text, _ := io.ReadAll(r)
	got := strings.Split(strings.TrimSpace(string(text)), "\n")
	kept := len(got) - 1
	for i, line := range got[:kept] {
		if line != fmt.Sprintf("%01023d", i) {
			t.Fatalf("line %d is %s", i, strings.TrimLeft(line, "0"))
		}
	}
	if want := fmt.Sprintf("dropped %d", lines-kept); got[kept] != want || kept < logBacklogMax/1024 {
		t.Errorf("%d lines, and then %.40q; want %q", kept, got[kept], want)
	}
}
