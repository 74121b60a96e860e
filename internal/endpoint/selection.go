package endpoint

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire"

	"github.com/mortarmq/mortarmq/wire/api"
)

// JobSelectors are the parameters that narrow a list or a change of jobs.
var JobSelectors = strings.Fields(jobFilters + " with_name")

// BesideName returns a parameter that is for many jobs, and so contradicts the
// parameter name. It returns "" if there is none.
func BesideName(query url.Values) string {
	for _, name := range slices.Concat(JobSelectors, []string{"after", "max", "count", "dry_run"}) {
		if query.Has(name) {
			return name
		}
	}
	return ""
}

// JobSelection has the fields of client.JobSelection.
type JobSelection struct {
	Group, State, Key, Task                    string
	SkipFailed                                 bool
	Text, Error, Name, Worker, Version, Parent string
	Since, Until                               time.Time
	Count                                      uint64
	DryRun                                     bool
}

// Args returns the arguments for a page of an endpoint about many jobs.
func (s JobSelection) Args(e *Endpoint, queue, after string, most int) Args {
	if state, ok := wire.ParseJobState(s.State); ok { // an older broker does not know the alias "diverged"
		s.State = state.String()
	}
	a := At(queue).With("group", s.Group, "state", s.State, "key", s.Key, "task", s.Task, "text", s.Text, "error", s.Error,
		"worker", s.Worker, "version", s.Version, "parent", s.Parent, "since", TimeParam(s.Since), "until", TimeParam(s.Until),
		"after", after, "max", UnlessZero(most))
	if e == SearchJobs || e == SearchAllJobs {
		return a.With("name", s.Name)
	}
	if e.Permit.Change {
		a = a.With("count", UnlessZero(s.Count), "dry_run", UnlessZero(s.DryRun))
	}
	return a.With("with_name", s.Name)
}

// SearchOf returns the endpoint that searches a queue, or for "" all queues.
func SearchOf(queue string) Of[api.JobSearch] {
	if queue == "" {
		return SearchAllJobs
	}
	return SearchJobs
}

// TimeParam returns t as the value of a parameter that is left out for zero.
func TimeParam(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return api.FormatTime(t)
}
