//go:build linux

package randomapps

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// forge invents a round with one task, t0. The features apply to the task and
// to its app, which is in Go and has a long lease unless they say otherwise.
//
// The script has the lines of the diary, with semicolons between them. A line
// begins with its What, which may be followed by a job's label, a Name, a delay
// such as +3s, and further fields as JSON. A line without a label is about the
// same job as the line before it. The disturbance is over before the first
// line, unless the script has it.
//
// The broker's states follow from the script: a job is done when a run returns,
// and has a failure for each run that raises. The edits then change them.
func forge(features feature, script string, edits ...edit) *evidence {
	a := application{language: "go", app: row{"language.go worker.lease=" + longLease, features}, tasks: []row{{features}}}
	if features.has("language.celery") {
		a.language = celery
	}
	e := &evidence{application: a, jobs: map[string]*job{}}
	e.plan, _, _, _ = newPlans(a)
	e.launched = []*plan{e.plan}
	if !strings.Contains(script, "disturbed") {
		script = "disturbed; healed; " + script
	}
	var previous event
	newestRuns := map[string]string{} // by label
	for text := range strings.SplitSeq(script, ";") {
		line := parseLine(text, previous)
		if line.What == "start" {
			newestRuns[line.Label] = fmt.Sprint("1.", len(e.diary.all("start"))+1)
		}
		if line.Run == "" && slices.Contains(strings.Fields("start begin end fail cut got failed return raise"), line.What) {
			line.Run = newestRuns[line.Label]
		}
		if line.Label != "" {
			forgeState(e, &line)
		}
		e.diary, previous = append(e.diary, line), line
	}
	return edited(e, edits)
}

func parseLine(text string, previous event) event {
	text, more, hasMore := strings.Cut(text, "{")
	words := strings.Fields(text)
	line := event{What: words[0], Label: previous.Label, Ms: previous.Ms, line: previous.line + 1}
	for _, word := range words[1:] {
		if delay, err := time.ParseDuration(word); err == nil {
			line.Ms += delay.Milliseconds()
		} else if labelText.MatchString(word) {
			line.Label = word
		} else {
			line.Name = word
		}
	}
	line.Job = line.Label
	if line.What == "got" {
		line.Values = []string{value(line.Label, 0)}
	}
	if hasMore {
		if err := json.Unmarshal([]byte("{"+more), &line); err != nil {
			panic(err)
		}
	}
	return line
}

// forgeState stores what an honest broker would after a line of the diary.
func forgeState(e *evidence, line *event) {
	b := e.jobs[line.Job]
	if b == nil {
		b = &job{Label: line.Label, task: e.plan.taskOf(line.Label)}
		b.ID, b.Sequence = line.Job, api.Uint64(line.line)
		e.jobs[line.Job] = b
	}
	switch {
	case e.language == celery: // its jobs have a state only if they are unfinished or dead
	case line.What == "start":
		b.Runs = append(b.Runs, api.Run{})
		line.Attempt = len(b.Runs)
		b.Runs[len(b.Runs)-1].Attempt = uint16(line.Attempt)
	case line.What == "return":
		b.State, b.Result = api.JobDone, new(value(b.Label, 0))
		b.Runs[len(b.Runs)-1].Outcome = "done"
	case line.What == "raise":
		b.State, b.ErrorSummary = api.JobRetrying, line.Text
		b.Runs[len(b.Runs)-1].Outcome, b.Runs[len(b.Runs)-1].Error = "failed", line.Text
	}
}

// An edit changes a forged round.
type edit func(*evidence)

func edited(e *evidence, edits []edit) *evidence {
	for _, change := range edits {
		change(e)
	}
	return e
}

// withJob changes what the broker says about the job t0a.
func withJob(change func(*job)) edit { return func(e *evidence) { change(e.jobs["t0a"]) } }

func withState(state, reason string) edit {
	return withJob(func(b *job) { b.State, b.Reason = state, reason })
}

func withChunks(chunks ...string) edit { return withJob(func(b *job) { b.Chunks = chunks }) }

func under(name string) edit {
	return func(e *evidence) {
		e.disturbance = disturbances[slices.IndexFunc(disturbances, func(d disturbance) bool { return d.name == name })]
	}
}

func cutOff(e *evidence) { e.isCutOff = true }

func supervised(e *evidence) { e.app = row{languageFeature("python")} }

func withLog(text string) edit {
	return func(e *evidence) { e.logs = map[string]string{firstPlan: text} }
}

// withLines changes all lines of the diary that have a label.
func withLines(label string, change func(*event)) edit {
	return func(e *evidence) {
		for i := range e.diary {
			if e.diary[i].Label == label {
				change(&e.diary[i])
			}
		}
	}
}

func followedBy(lines ...event) edit {
	return func(e *evidence) {
		for _, line := range lines {
			line.line = len(e.diary) + 1
			e.diary = append(e.diary, line)
		}
	}
}

// withOtherApp lets another app declare the subscriber too, and handle k.1.
func withOtherApp(e *evidence) {
	e.launched = append(e.launched, &plan{Name: "other", App: fields{"name": "audit"}, Topic: e.plan.Topic})
	withLines("k.1", func(line *event) { line.Plan = "other" })(e)
}

// withFailedRival lets another app declare the subscriber too, whose worker
// fails with an error.
func withFailedRival(text string) edit {
	return func(e *evidence) {
		e.launched = append(e.launched, &plan{Name: "rival", App: fields{"name": "rival"}, Topic: e.plan.Topic})
		e.logs = map[string]string{"rival": text}
		followedBy(event{What: "worker failed", Plan: "rival"})(e)
	}
}

// withBulkEvents makes the events those of a call of publish_many, which has
// said that one of them is not stored.
func withBulkEvents(unstored string) edit {
	return func(e *evidence) {
		e.plan.Topic.Bulk, e.hasLargeItem = &bulk{Events: eventsOf("k", gateOpen, "paid", "paid", "paid")}, true
		withLines(unstored, func(line *event) { line.What = strings.Replace(line.What, "stored", "unstored", 1) })(e)
	}
}

// withRefund makes k.1 a refund, for which the subscriber has started the jobs
// with these ids.
func withRefund(ids ...string) edit {
	return func(e *evidence) {
		withLines("k.1", func(line *event) { line.Kind = "refunded" })(e)
		for _, id := range ids {
			followedBy(event{What: "followed", Name: "after-s", Label: "k.1", Job: id})(e)
		}
	}
}

// withBulkJob adds an item of publish_many, what the call has said about it,
// and the jobs that have run for it.
func withBulkJob(fate string, size int, ids ...string) edit {
	return func(e *evidence) {
		e.plan.Topic.Bulk, e.hasLargeItem = &bulk{Jobs: []plannedEvent{{Label: "job.0", Size: size}}}, size > 0
		followedBy(event{What: "job " + fate, Label: "job.0"})(e)
		for _, id := range ids {
			followedBy(event{What: "followed", Name: bulkTask, Label: "job.0", Job: id})(e)
		}
	}
}
