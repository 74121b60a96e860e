package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a priority outlives a restart and stays with the dead letter. Only a
// client that asks for it is told.
func TestPriorityOfRecord(t *testing.T) {
	h := newHarness(t, func(*Config) {})
	p := h.connect()
	topic := p.declare("t", 1)
	p.ok((&wire.Pub{TopicID: topic, Flags: wire.FlagPubPriority, Priority: wire.PriorityLow}).Append(nil))
	h.restartCold()

	p, m := h.first(topic, "g", 0)
	if m.Flags != 0 {
		t.Fatalf("flags %x", m.Flags)
	}
	p.nackWith(m, wire.NackReject, "why")
	if _, m = h.first(topic+1, "d", wire.FlagConnectPriority); m.Priority != wire.PriorityLow {
		t.Fatalf("the dead letter has the priority %v", m.Priority)
	}
}

// Goal: a log of version 4 takes no priority but normal, and names the key.
func TestPriorityNeedsVersion(t *testing.T) {
	h := newHarness(t, func(c *Config) { c.Settings.Version = format.VersionFourth })
	p := h.connect()
	topic := p.declare("t", 1)
	p.send((&wire.Pub{TopicID: topic, Flags: wire.FlagPubPriority, Priority: wire.PriorityHigh}).Append(nil))
	var e wire.Err
	if err := e.Decode(p.take(wire.OpErr)); err != nil || e.Code != wire.CodeMetadataReadOnly || !strings.Contains(string(e.Message), "format_version") {
		t.Fatalf("%v: %v: %s", err, e.Code, e.Message)
	}
	p.ok((&wire.Pub{TopicID: topic, Flags: wire.FlagPubPriority}).Append(nil))
}
