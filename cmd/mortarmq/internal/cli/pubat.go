package cli

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/units"
)

// parseAt parses --at, or the field at of a line. A time that has passed is no
// error: the same command may run again later.
func parseAt(text string) (time.Time, error) {
	at, err := units.Time(text, time.Now())
	if err == nil && time.Until(at) > client.MaxDelay {
		err = errors.New("must be at most 400d from now")
	}
	return at, err
}

func (o *pubOptions) setAt(text string) (err error) {
	o.at, err = parseAt(text)
	return err
}
