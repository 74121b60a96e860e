//go:build linux

package randomapps

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// event is a line of the diary, to which all processes of a round append. So
// its order is the order in which things have happened.
//
//	publisher   publish, and then published or refused; result
//	a run       start; got or failed after each statement; return or raise
//	a function  begin; report and reported; end, fail (as planned) or cut
//	others      subprocess, settled, hook (with its own job as Text)
//	an app      synced; worker started, if it goes on to publish
//	an event    event publish, and then event stored (with its id as Text)
//	a bulk item event or job: publish, and then stored, unknown or unstored
//	a handler   event begins (with the id); event handled, failed, cut, or
//	            undone with its transaction
//	a task      followed, if it is in the shared queue
//	the test    disturbed, struck, healed, copied, cancel, retry; launch of a
//	            program; retired old workers; event dead, when it retries one;
//	            worker failed, for one that has ended with an error at its start
type event struct {
	What    string
	Ms      int64
	Label   string `json:",omitempty"`
	Job     string `json:",omitempty"`
	Run     string `json:",omitempty"` // the process id, a dot and a number
	Attempt int    `json:",omitempty"`
	Plan    string `json:",omitempty"`
	Program string `json:",omitempty"` // the same in all processes of a worker
	Kind    string `json:",omitempty"` // of an event
	// Name is that of a statement or a subscriber, or else the state of a job.
	Name    string   `json:",omitempty"`
	Text    string   `json:",omitempty"`
	Unknown bool     `json:",omitempty"` // outcome_unknown
	Values  []string `json:",omitempty"` // each a label and a length, or a hook's steps
	Begun   []string `json:",omitempty"`

	line int
}

type diary []event

func (r *round) record(e event) {
	e.Ms = time.Now().UnixMilli()
	text, err := json.Marshal(e)
	r.check(err)
	file, err := os.OpenFile(r.path("diary"), os.O_WRONLY|os.O_APPEND, 0)
	r.check(err)
	defer file.Close()
	_, err = file.Write(append(text, '\n'))
	r.check(err)
}

// mark records a stage of the round, and opens the gate of that name.
func (r *round) mark(name string) {
	r.record(event{What: name})
	r.write(name, "")
}

func (r *round) readDiary() diary {
	text, err := os.ReadFile(r.path("diary"))
	r.check(err)
	for line := range bytes.Lines(text[r.diaryBytes : bytes.LastIndexByte(text, '\n')+1]) {
		e := event{line: len(r.diary) + 1}
		r.check(json.Unmarshal(line, &e))
		r.diary, r.diaryBytes = append(r.diary, e), r.diaryBytes+len(line)
	}
	return r.diary
}

func (d diary) where(matches func(event) bool) (found diary) {
	for _, e := range d {
		if matches(e) {
			found = append(found, e)
		}
	}
	return found
}

func (d diary) all(whats ...string) diary {
	return d.where(func(e event) bool { return slices.Contains(whats, e.What) })
}

func (d diary) named(name string) diary {
	name, _, _ = strings.Cut(name, "#")
	return d.where(func(e event) bool { return e.Name == name })
}

// about returns what a subscriber or its task has recorded about an event. With
// an empty name, it returns what the event's publisher has recorded.
func (d diary) about(name, label string) diary {
	return d.where(func(e event) bool { return e.Name == name && e.Label == label })
}

// calls returns the line "event begins" of each event, by the call of a
// handler.
func (d diary) calls() map[string]diary {
	calls := map[string]diary{}
	for _, e := range d.all("event begins") {
		calls[e.Run] = append(calls[e.Run], e)
	}
	return calls
}

func (d diary) has(what string) bool { return len(d.all(what)) > 0 }

func (d diary) last() event { return d[len(d)-1] }

func (d diary) hasRunIn(process int) bool {
	return slices.ContainsFunc(d, func(e event) bool { return strings.HasPrefix(e.Run, fmt.Sprint(process, ".")) })
}

// job is what the broker says about a job at the end. It has no State if the
// broker does not know it. Result is a label and a length.
type job struct {
	api.Job
	Label  string
	Chunks []string
	// LostHooks has the ids of its hooks that a promoted broker does not know.
	LostHooks []string
	// UnlockError is the error of a dead celery.chord_unlock of its chord.
	UnlockError string

	task *task
	runs []*run
}

func (b *job) isChild() bool { return strings.Contains(b.Label, "-") }

// run is one call of a task's function. Its first event is the start.
type run struct {
	diary
	job *job
	// stored is how the broker's history saw it, if that has it.
	stored api.Run
}

// evidence is all that a round has recorded.
type evidence struct {
	application
	plan     *plan
	launched []*plan // those of which a program has run
	diary    diary
	jobs     map[string]*job
	logs     map[string]string // by the name of the plan
	troubles []string
	// isCutOff says that the round was still making progress at its deadline. A
	// job or an event that has not ended may then merely be late.
	isCutOff bool
}

// storedRun finds a run in its job's history. A wait uses no attempt, so
// several runs may have one number. If some never reached the function, time
// decides.
func (e *evidence) storedRun(start event) (found api.Run) {
	stored := slices.DeleteFunc(slices.Clone(e.jobs[start.Job].Runs), func(r api.Run) bool { return int(r.Attempt) != start.Attempt })
	starts := e.diary.where(func(other event) bool {
		return other.What == "start" && other.Job == start.Job && other.Attempt == start.Attempt
	})
	if len(starts) == len(stored) {
		return stored[count(starts, func(other event) bool { return other.line < start.line })]
	}
	for _, r := range stored {
		if started, err := time.Parse(time.RFC3339, r.Started); err == nil && started.UnixMilli() <= start.Ms {
			found = r
		}
	}
	return found
}

// sortIntoRuns gives each job its runs.
func (e *evidence) sortIntoRuns() map[string]*run {
	runs := map[string]*run{}
	for _, event := range e.diary {
		if event.What == "start" {
			r := &run{job: e.jobs[event.Job], stored: e.storedRun(event)}
			runs[event.Run], r.job.runs = r, append(r.job.runs, r)
		}
		if r := runs[event.Run]; r != nil {
			r.diary = append(r.diary, event)
		}
	}
	return runs
}
