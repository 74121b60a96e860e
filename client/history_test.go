//go:build linux || darwin

package client_test

import (
	"log"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

// Goal: a search says once that it cannot find done jobs.
func TestSearchWarnsOfNoHistory(t *testing.T) {
	q := newQueue(t)
	var output strings.Builder
	before := log.Writer()
	log.SetOutput(&output)
	for range 2 {
		for _, err := range q.Search(q.ctx, "jobs", client.JobSelection{}) {
			q.check(err)
		}
	}
	log.SetOutput(before)
	if strings.Count(output.String(), "keeps no history") != 1 {
		t.Errorf("the log is %q", output.String())
	}
}
