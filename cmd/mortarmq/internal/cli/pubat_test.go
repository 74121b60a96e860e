package cli

import (
	"testing"
	"time"
)

// Goal: --at takes a time in the past and one within 400 days, and no delay
// beside it.
func TestPubAt(t *testing.T) {
	var o pubOptions
	for _, text := range []string{"2020-01-31T12:00:00Z", "+399d"} {
		if err := o.setAt(text); err != nil {
			t.Fatal(err)
		}
	}
	if o.delay = time.Second; o.validate() == nil || o.setAt("+401d") == nil || o.setAt("soon") == nil {
		t.Error("--at takes a delay beside it, or a time that is too late, or none")
	}
}
