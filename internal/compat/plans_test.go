package compat

import (
	"bytes"
	"compress/gzip"
	"io"
	"testing"

	"golang.org/x/tools/txtar"

	"github.com/mortarmq/mortarmq/sim/plan"
)

const plansRecord = "testdata/plans.txt.gz"

// Goal: the scenarios of the release, and plans that it drew, still parse.
func TestPlans(t *testing.T) {
	z, err := gzip.NewReader(bytes.NewReader(read(t, plansRecord)))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	plans := txtar.Parse(text).Files
	if err != nil || len(plans) < 100 {
		t.Fatal(len(plans), err)
	}
	for _, f := range plans {
		if _, err := plan.Parse(string(f.Data)); err != nil {
			t.Errorf("%s of the release: %v", f.Name, err)
		}
	}
}
