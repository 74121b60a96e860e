package cli

import (
	"testing"
	"time"
)

// Goal: --at gives each message what is left until the time, and never less.
func TestPubAt(t *testing.T) {
	var o pubOptions
	if err := o.setAt("2020-01-31T12:00:00Z"); err != nil {
		t.Fatal(err)
	}
	for before, want := range map[time.Duration]time.Duration{time.Hour: time.Hour, 1500 * time.Microsecond: 2 * time.Millisecond, -time.Hour: 0} {
		if got := o.delayAt(o.at.Add(-before)); got != want {
			t.Errorf("%v before the time the delay is %v", before, got)
		}
	}
	if o.delay = time.Second; o.validate() == nil || o.setAt("+31d") == nil || o.setAt("soon") == nil {
		t.Error("--at takes a delay beside it, or a time that is too late, or none")
	}
}
