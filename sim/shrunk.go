package sim

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// shrinkAge is how old a publish is at least when it leaves a dedup window that
// shrinks (broker.md, "Producers"), on a clock that runs twice as fast.
const shrinkAge = 15 * clock.Second

// onShrunk is called when a node has applied a ShrinkWindow. It checks that
// memory may be short and no young publish goes, and tells the checker which
// repeats may get SEQ_EXPIRED.
func (w *world) onShrunk(o *op.Op) {
	w.coverage.Reach("sim.window_shrunk")
	h := &w.rec.h
	s := checker.Shrink{Partition: partition(uint16(o.Topic), uint16(o.Partition)), ProducerID: o.ProducerID, To: uint64(o.Sequence)}
	if w.plan.Knob("window_bytes") == 0 {
		w.note(PropertyWindow, "the window of producer %x shrinks, though there is memory", s.ProducerID)
	}
	for i := range h.Publishes {
		p := &h.Publishes[i]
		stored := p.Outcome == checker.OK && p.Once && !p.Deduplicated
		if stored && p.Partition == s.Partition && p.ProducerID == s.ProducerID && p.ProducerSeq <= s.To && w.now.Sub(clock.Instant(p.Call)) < shrinkAge {
			w.note(PropertyWindow, "sequence %d of producer %x leaves its window after %d ms", p.ProducerSeq, s.ProducerID, w.now.Sub(clock.Instant(p.Call)).Millis())
		}
	}
	h.Shrinks = append(h.Shrinks, s)
}
