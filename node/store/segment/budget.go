package segment

import "github.com/mortarmq/mortarmq/node/work"

// budget bounds the work of a set in one turn.
type budget struct {
	*work.Meter
	bounded bool // the meter is the node's
	again   bool // Take has left something to the next turn
}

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
