package compat

import (
	"bytes"
	"compress/gzip"
	"io"
	"testing"

	"golang.org/x/tools/txtar"

	"github.com/mortarmq/mortarmq/sim/plan"
)

// Goal: the scenarios of each release, and plans that it drew, still parse.
func TestPlans(t *testing.T) { forReleases(t, testPlans) }

func testPlans(t *testing.T, r release) {
	z, err := gzip.NewReader(bytes.NewReader(read(t, r.record(plansRecord))))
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
