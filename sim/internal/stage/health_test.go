package stage

import "testing"

// Goal: troubles that overlap count once, and only those that are asked for.
func TestHealthy(t *testing.T) {
	var h Health
	h.Note(Cut, 10, 30)
	h.Note(Cut, 15, 20)
	h.Note(Down, 25, 40)
	h.Note(Cut, 90, 200)
	if all, up := h.Healthy(AnyTrouble, 0, 100), h.Healthy(Down, 30, 100); all != 60 || up != 60 {
		t.Errorf("healthy for %d and up for %d, wanted 60 each", all, up)
	}
	if h.Last(Cut|Down) != 200 || h.Last(SlowRead) != LongAgo {
		t.Errorf("the last troubles end at %d and %d", h.Last(Cut|Down), h.Last(SlowRead))
	}
}

// Goal: a waiver ends when the node has served long enough, and a strict clock
// gives none.
func TestHealthWaives(t *testing.T) {
	var h Health
	h.Note(Refusing, 1, 2)
	h.Served = h.Served.Add(Resume)
	strict, later := h, h
	strict.Strict = true
	later.Served++
	if h.If(Refusing) == "" {
		t.Error("no waiver while the node recovers")
	}
	if got := h.If(Damaged) + strict.If(AnyTrouble) + later.If(AnyTrouble); got != "" {
		t.Errorf("waived: %s", got)
	}
}
