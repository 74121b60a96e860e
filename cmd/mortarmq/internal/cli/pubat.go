package cli

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/units"
)

// setAt parses --at. A time that has passed is no error: the same command may
// run again later.
func (o *pubOptions) setAt(text string) (err error) {
	if o.at, err = units.Time(text, time.Now()); err == nil && time.Until(o.at) > client.MaxDelay {
		return errors.New("must be at most 30d from now")
	}
	return err
}

// delayAt returns the delay of a message that is sent at now. The broker knows
// only delays, so its clock does not matter.
func (o *pubOptions) delayAt(now time.Time) time.Duration {
	if o.at.IsZero() {
		return o.delay
	}
	roundedUp := (o.at.Sub(now) + time.Millisecond - 1).Truncate(time.Millisecond)
	return min(max(roundedUp, 0), client.MaxDelay)
}
