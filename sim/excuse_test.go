package sim

import (
	"reflect"
	"testing"
)

// Goal: any excuse that applies silences a check. Each of them is counted, and
// the occasion once.
func TestExcused(t *testing.T) {
	w := &world{excuses: map[checkName]*CheckCount{}}
	for _, c := range [][2]bool{{false, false}, {true, false}, {true, true}} {
		if got := w.excused(PropertyLate, "in time", when(c[0], "slow"), when(c[1], "full")); got != c[0] {
			t.Errorf("with %v the check is excused: %v", c, got)
		}
	}
	w.excused(PropertyDurable, "synced")
	want := []CheckCount{
		{Property: PropertyDurable, Check: "synced", Occasions: 1},
		{Property: PropertyLate, Check: "in time", Occasions: 3, Silenced: 2, Excuses: []ExcuseCount{{"slow", 2}, {"full", 1}}},
	}
	if got := w.checkCounts(); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, wanted %+v", got, want)
	}
}
