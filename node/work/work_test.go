package work

import "testing"

// Goal: a stage may begin steps until its budget is used up, whatever the
// others do, and only its longest step may go beyond.
func TestBudget(t *testing.T) {
	var m Meter
	m.BeginTurn()
	m.Step(Apply, "a large op")
	m.Visit(EntriesMax)
	m.Copy(2 * BytesMax)
	if !m.Full(Apply) || m.Full(Frames) {
		t.Fatal("the budget of one stage is not its own")
	}
	if err := m.Check(); err != nil {
		t.Fatal(err)
	}
	for !m.Full(Frames) {
		m.Step(Frames, "PUB")
		m.Visit(1)
	}
	if err := m.Check(); err != nil {
		t.Fatal(err)
	}
	if name, n := m.Longest(); name != "a large op" || n != EntriesMax {
		t.Fatalf("longest: %s with %d", name, n)
	}
	m.Step(Frames, "PUB")
	m.Visit(2)
	m.Step(Frames, "PUB")
	m.Visit(1)
	if m.Check() == nil {
		t.Fatal("a stage went on and nobody noticed")
	}
	m.BeginTurn()
	m.Step(Apply, "a huge op")
	m.Visit(StepMax + 1)
	if m.Check() == nil {
		t.Fatal("a step is too long and nobody noticed")
	}
}

// Goal: the budgets of all stages together are the bound of a turn.
func TestShares(t *testing.T) {
	var sum Count
	for _, n := range shares {
		sum = Count{sum.Entries + n.Entries, sum.Bytes + n.Bytes}
	}
	if sum != (Count{32, 32}) {
		t.Fatalf("%d/32", sum)
	}
}
