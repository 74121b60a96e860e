package inspect

import (
	"os"
	"strings"
	"testing"
)

// Goal: docs/reference/explain.md has a row for each stall reason.
func TestHoldsDocs(t *testing.T) {
	data, err := os.ReadFile("../../docs/reference/explain.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range []Hold{
		HoldDiskFull, HoldNoGroup, HoldNothing, HoldReturning, HoldNoMembers, HoldLeaving, HoldRevoking, HoldUntold, HoldInFlightFull, HoldDeadLetter,
		HoldLease, HoldBackoff, HoldUnreadable, HoldTooLarge, HoldNoCredit, HoldShared, HoldNoPull, HoldReading, HoldBehind, HoldPullWaits,
	} {
		if !strings.Contains(string(data), "| `"+string(h)+"` |") {
			t.Errorf("docs/reference/explain.md lacks %s", h)
		}
	}
}
