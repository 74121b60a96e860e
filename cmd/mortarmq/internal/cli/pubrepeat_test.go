//go:build linux || darwin

package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Goal: a repeated load stores each line once, also if it was cut off far
// beyond the deduplication window. A shorter input is not called a success.
func TestProducerID(t *testing.T) {
	b := newBroker(t, nil)
	var lines []string
	for i := range 6000 {
		lines = append(lines, fmt.Sprintf("%04d", i))
	}
	load := func(n, code int, counts string) {
		t.Helper()
		b.expect(code, counts, strings.Join(lines[:n], "\n"), "pub t --producer-id load")
	}
	load(5000, exitOK, "5000\t5000\t")
	load(6000, exitOK, "6000\t6000\t")
	load(6000, exitOK, "6000\t6000\t6000\t0\t")
	load(10, exitRefused, "10\t0\t0\t10\t")
	got := strings.Fields(b.expect(exitOK, "", "", "sub t --group g --until-end").out)
	if slices.Sort(got); !slices.Equal(got, lines) {
		t.Errorf("%d lines are stored", len(got))
	}
}
