package waiver

import (
	"reflect"
	"testing"
)

// Goal: any waiver that applies silences a check. Each of them is counted, and
// the occasion once.
func TestWaived(t *testing.T) {
	var l Ledger
	for _, c := range [][2]bool{{false, false}, {true, false}, {true, true}} {
		if got := l.Waived("late", "in time", When(c[0], "slow"), When(c[1], "full")); got != c[0] {
			t.Errorf("with %v the check is excused: %v", c, got)
		}
	}
	l.Waived("durable", "synced")
	want := []Count{
		{Property: "durable", Check: "synced", Occasions: 1},
		{Property: "late", Check: "in time", Occasions: 3, Silenced: 2, Waivers: []ReasonCount{{"slow", 2}, {"full", 1}}},
	}
	if got := l.Counts(); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, wanted %+v", got, want)
	}
}
