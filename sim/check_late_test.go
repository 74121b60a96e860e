package sim

import "testing"

// Goal: a batch holds all that was proposed until the one before it was
// applied, and an idle disk means that nothing waits. A batch that is written
// again holds no more than the first time, and one that was split tells
// nothing.
func TestAppliedTurns(t *testing.T) {
	var a appliedTurns
	want := func(what string, turn int) {
		t.Helper()
		if a.turn != turn {
			t.Errorf("%s: all ops up to turn %d are applied, wanted %d", what, a.turn, turn)
		}
	}
	a.endTurn(3, true)
	want("idle", 3)
	a.onWrite(4, 10, 100) // closed in turn 4: nothing waited before
	a.endTurn(4, false)
	a.onApplied(7, 10)
	want("the first batch", 4)
	a.onWrite(7, 11, 100)
	a.endTurn(7, false)
	a.onWrite(9, 11, 100)
	a.onApplied(12, 11)
	want("the second batch, written twice", 7)
	a.onWrite(12, 12, batchSplitBytes)
	a.endTurn(12, true)
	want("a batch is under way", 7)
	a.onApplied(15, 12)
	want("a batch that was split", 7)
	a.endTurn(15, true)
	want("idle again", 15)
}
