package invariant

import (
	"fmt"
	"testing"
)

// Goal: a report has each broken invariant, and no other.
func TestReport(t *testing.T) {
	var r Report
	r.Add(nil)
	r.Require(true, "a")
	r.Require(false, "b")
	Recount(&r, "c", 1, 1)
	Recount(&r, "d", 1, 2)
	if got := fmt.Sprint(r.Err); got != "it does not hold that b\nd: 1 are counted, but there are 2" {
		t.Error(got)
	}
}
