package stage

import (
	"testing"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a settlement that the client library makes by itself is in the history
// from when its delivery arrived. From time 0 on it could belong anywhere, and
// a few of them were too much for the check of ownership.
func TestArrival(t *testing.T) {
	r := recorder{}
	for i, at := range []clock.Instant{30, 10, 20} {
		r.AddDelivery(1, "g", 1, &wire.Msg{DeliveryID: uint64(i + 1)}, 0, 0, at)
	}
	for delivery, want := range []checker.Time{0, 30, 10, 20, 0} {
		if got := r.Arrival(uint64(delivery)); got != want {
			t.Errorf("delivery %d arrived at %d, wanted %d", delivery, got, want)
		}
	}
}
