package cli

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: the outcome of a command that ends after an interrupt has the whole
// timeout to reach the broker, whenever the command ends.
func TestLeaveTimeoutBeginsAfterLastHandler(t *testing.T) {
	for _, takes := range []time.Duration{0, leaveTimeout - time.Millisecond, 5*leaveTimeout + time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s, began := &subscriber{o: &subOptions{}}, time.Now()
			s.reserve()
			time.AfterFunc(takes, func() { s.recordOutcome(true) })
			var closedAfter time.Duration
			s.closeIfUnanswered(func() error { closedAfter = time.Since(began); return nil }, nil)
			if closedAfter != takes+leaveTimeout {
				t.Errorf("a command of %v: closed after %v", takes, closedAfter)
			}
		})
	}
}
