package cli

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// A sub reports that it has no partition after spareChecks checks in a row.
// That is longer than a usual rebalance, or a group's wait after a restart.
const (
	spareChecks        = 6
	spareCheckInterval = 500 * time.Millisecond
)

// watchSpare says once that the sub has no partition, and so gets no messages.
func (s *subscriber) watchSpare(ctx context.Context, consumer *client.Consumer) {
	for n := 0; n < spareChecks; {
		if sleepUntil(ctx, time.Now().Add(spareCheckInterval)) != nil {
			return
		}
		n++
		if s.c.lost.Load() || len(consumer.Assigned()) > 0 {
			n = 0
		}
	}
	s.c.notef("this member of group %s has no partition, and waits until another member gives one up; "+
		"to let any free worker take the next job, use mortarmq work", s.o.group)
}
