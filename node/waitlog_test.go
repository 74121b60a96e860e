package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/host"
)

// Goal: if space runs out and comes back again and again, the last line of the
// log says how it is.
func TestSpaceLog(t *testing.T) {
	h := newHarness(t, nil)
	last := ""
	for i := range 7 {
		low := i%2 == 0
		capacity := int64(1 << 40)
		if low {
			capacity = h.disk.Used() + 4096
		}
		h.disk.SetCapacity(capacity)
		h.until("the change", func() bool { return h.node.space.low == low })
	}
	h.pass(host.FirstPause + clock.Second)
	for _, line := range h.logs {
		if strings.HasPrefix(line, "publishes are") {
			last = line
		}
	}
	if !strings.HasPrefix(last, "publishes are refused") {
		t.Fatalf("space is low, and the log ends with %q", last)
	}
}
