package host

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// Goal: a wait that comes up every second is logged after 0, 1, 3, 7 and so on
// minutes, and every hour in the end. After a long quiet time it begins anew.
func TestThrottle(t *testing.T) {
	var l Throttle
	var minutes []int64
	begin := clock.Instant(5 * clock.Second)
	now := begin
	for ; now < begin.Add(5*clock.Hour); now = now.Add(clock.Second) {
		if l.Due(now) {
			minutes = append(minutes, now.Sub(begin).Millis()/60_000)
		}
	}
	if want := []int64{0, 1, 3, 7, 15, 31, 63, 123, 183, 243}; !slices.Equal(minutes, want) {
		t.Fatalf("logged after %v minutes, want %v", minutes, want)
	}
	now = now.Add(3 * clock.Hour)
	if !l.Due(now) || l.Due(now.Add(59*clock.Second)) || !l.Due(now.Add(clock.Minute)) {
		t.Fatal("a wait after three quiet hours is not a new one")
	}
}
