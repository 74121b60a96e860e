package segment

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/work"
)

// budget bounds the work of a set in one turn.
type budget struct {
	*work.Meter
	bounded bool                  // the meter is the node's
	again   bool                  // Take has left something to the next turn
	reads   fifo[disk.Completion] // that wait for a turn to verify them
}

// SetMeter has the set count its work, and keep to the budgets of a turn. Until
// then it does everything at once, as recovery needs it.
func (s *Set) SetMeter(m *work.Meter) { s.work.Meter, s.work.bounded = m, true }

// begin begins a step that visits an entry, if its stage has the budget.
func (b *budget) begin(stage work.Stage, name string) bool {
	if b.bounded && b.Full(stage) {
		b.again = b.again || stage == work.Writes
		return false
	}
	b.Step(stage, name)
	b.Visit(1)
	return true
}

// pending reports whether the next turn has work.
func (b *budget) pending() bool { return b.again || !b.reads.empty() }

// continueReads takes as many completions of reads as this turn may verify.
func (s *Set) continueReads() {
	for !s.work.reads.empty() && s.work.begin(work.Reads, "read of a segment") {
		s.read = s.work.reads.pop()
		s.work.Copy(len(s.read.Buf))
		s.complete(&s.read)
		s.read.Buf = nil
	}
}
