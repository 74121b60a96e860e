package node

import (
	"runtime"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a million publishes through Turn, journal, ledger and segments - each
// delivered to a group and acknowledged - cost less than 0.01 allocations each,
// the growth of all tables included.
func TestTurnAllocations(t *testing.T) {
	publishes := 1_000_000
	if !testtime.IsSlow() {
		publishes = 100_000
	}
	const batch = 250
	h := newNullHarness(t, clock.Millisecond, nil)
	p := &pipeline{loadClient: h.connectLoadAs(wire.FlagConnectServerInfo | wire.FlagConnectMsgTime | wire.FlagConnectHeaders)}
	p.topic, p.keeps = p.declare("t", 1), true
	p.join(p.topic, "g")
	p.owns(1)
	p.round(batch) // tables grow to their working size once
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range publishes / batch {
		p.round(batch)
	}
	runtime.ReadMemStats(&after)
	per := float64(after.Mallocs-before.Mallocs) / float64(publishes)
	t.Logf("%.5f allocations and %.1f bytes per publish, delivery and ACK", per, float64(after.TotalAlloc-before.TotalAlloc)/float64(publishes))
	if per >= 0.01 {
		t.Fatalf("%.4f allocations per publish, at most 0.01", per)
	}
	c, ok := h.node.Machine().View().Cursor(1, 0)
	if want := uint64(publishes + batch); !ok || c.Delivered != want || c.Unsettled != 0 {
		t.Fatalf("%+v, want %d delivered", c, want)
	}
}

// pipeline publishes, pulls, acknowledges and gives credit back in rounds.
type pipeline struct {
	*loadClient
	topic uint16
	seq   uint64
	buf   []byte
	value [1024]byte
}

var oneHeader = wire.AppendHeader(nil, "name", "value")

func (p *pipeline) round(n int) {
	b := p.buf[:0]
	for range n {
		p.seq++
		m := wire.Pub{TopicID: p.topic, ProducerID: 7, ProducerSeq: p.seq, Key: p.value[:8], Value: p.value[:]}
		if p.seq%2 == 0 {
			m.Flags, m.Headers, m.Value = wire.FlagPubHeaders, oneHeader, m.Value[len(oneHeader):]
		}
		b = m.Append(b)
	}
	p.callAll(b, n)
	p.callAll(p.appendCreditAndPull(b[:0], uint16(n), 0, 0), 2)
	p.buf = p.ackKept(b)
}
