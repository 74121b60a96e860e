package inspect

import (
	"os"
	"strings"
	"testing"
)

// Goal: docs/guide/consuming.md says what to do about each hold.
func TestHoldsDocs(t *testing.T) {
	data, err := os.ReadFile("../../docs/guide/consuming.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range []Hold{
		HoldDiskFull, HoldNoGroup, HoldNothing, HoldReturning, HoldNoMembers, HoldLeaving, HoldRevoking, HoldUntold, HoldInFlightFull, HoldDeadLetter,
		HoldLease, HoldBackoff, HoldUnreadable, HoldTooLarge, HoldNoCredit, HoldShared, HoldNoPull, HoldReading, HoldBehind, HoldPullWaits,
	} {
		if !strings.Contains(string(data), "| `"+string(h)+"` |") {
			t.Errorf("docs/guide/consuming.md lacks %s", h)
		}
	}
}
