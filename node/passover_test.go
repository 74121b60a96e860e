package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a PULL is answered when the messages that it passes over do not fit
// into the read cache together. It does not read them again and again.
func TestPassedMessagesAreReadOnce(t *testing.T) {
	const partitions, size = 8, 300_000
	h := newHarness(t, func(c *Config) {
		c.Store.ReadCacheBytes, c.Store.ScrubBytesPerSecond, c.Session.CreditBytes = 1<<20, -1, size-1
	})
	p := h.connect()
	orders := p.declare("orders", partitions)
	for part := range uint16(partitions) {
		p.publish(orders, part, strings.Repeat("x", size))
	}
	h.restartCold()
	p = h.connect()
	p.join(orders, "g", partitions, 0)
	before := h.disk.Counters().ReadBytes
	p.pull(1, 0, 1)
	h.pass(200 * clock.Millisecond)
	if n := h.disk.Counters().ReadBytes - before; n == 0 || n > 2*partitions*size {
		t.Fatalf("%d bytes were read", n)
	}
	var e wire.Err
	if err := e.Decode(p.take(wire.OpErr)); err != nil || e.Code != wire.CodeMessageExceedsCredit {
		t.Fatal(e, err)
	}
}
