package checkreport

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a retired name can leave its list once all its answers are waived.
func TestRetiredPatches(t *testing.T) {
	var r Report
	r.Add("refund", "job", Result{
		Retired: []string{"asked", "unused", "waived"},
		Patches: []api.Patch{{Name: "asked", Value: true}, {Name: "waived", Waived: true}},
	})
	want := `task refund: 1 would go on
  patch "asked" must stay in RetiredPatches: 1 asked for it
  patch "unused" can leave RetiredPatches, once no worker has older code
  patch "waived" can leave RetiredPatches, once no worker has older code
`
	if got := r.String(); !strings.HasPrefix(got, want) {
		t.Errorf("the report is\n%s", got)
	}
}
