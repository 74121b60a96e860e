//go:build linux || darwin

package compat

import (
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The requests of the workflows in the queue "agents".
var (
	savePlan    = request{Action: wire.WorkflowSave, Name: "plan", Value: []byte(`"refund"`), Checked: true, Duration: 1500 * time.Millisecond}
	awaitReview = request{Action: wire.WorkflowWaitSignal, Name: "review", Signal: "reviewed", Checked: true}
)

// chunk returns a request that writes a delivery's chunk of that number.
func chunk(number uint32, step, text string) request {
	return request{Action: wire.WorkflowWrite, First: number, Chunks: []api.Chunk{{Step: step, Value: []byte(`"` + text + `"`)}}}
}

// fillAgents is the part of fill that needs format version 8. The topic
// "sessions" gets the ids of its jobs.
func (o operator) fillAgents(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()
	do("", "topics create agents@ --queue --set history_steps=true --set history_ms="+resultsKept.String()+" --set keep_finished_ms="+resultsKept.String()+keep)
	do("", "topics create model@ --queue --set max_cost=100000"+keep)
	do("", "topics create sessions@ --partitions 1")
	do("", "signing-key rotate --yes")
	begin := func(name string) *client.Delivery {
		do(do(name+"\n", "pub agents@ --task assist --print-ids --key acme --inherit-key --free-wakes --name "+name), "pub sessions@")
		return w.takeAgent("agents", "1.0", name)
	}

	// A retry has voided the first chunk of this one. Only the history has its
	// step.
	job := begin("finished")
	w.change(job, chunk(0, savePlan.Name, "void"))
	w.nack(job, client.NackOptions{HasDelay: true, Text: "the model is down"})
	job = w.takeAgent("agents", "1.0", "finished")
	w.change(job, chunk(0, savePlan.Name, "final"))
	w.change(job, savePlan)
	w.echo(job)

	// This one sleeps with a patch of each kind, and a child has written to its
	// stream.
	job = begin("patched")
	w.change(job, request{Action: wire.WorkflowPatch, Name: "taken", Value: []byte("true"), Checked: true})
	w.change(job, request{Action: wire.WorkflowPatch, Name: "passed", Value: []byte("false"), Checked: true})
	w.change(job, request{Action: wire.WorkflowPatch, Name: "retired", Value: []byte("true"), Checked: true, Waived: true})
	w.change(job, chunk(0, "", "hello"))
	w.change(job, savePlan)
	think := w.spawn(0, "", "think")
	think.Queue, think.SharesStream = "model"+tag, true
	w.change(job, think)
	child := w.takeAgent("model", "1.0", "think")
	w.change(child, chunk(0, "", "thought"))
	w.echo(child)
	w.change(job, awaitReview)

	// This one is held. It comes last, because the broker soon offers it again.
	w.change(begin("held"), awaitReview)
	do("", "jobs wake agents@ --name held")
	w.nack(w.takeAgent("agents", "2.0", "held"), client.NackOptions{Diverged: true, Text: "it wanted pay"})

	// One key has a job waiting behind a debt that takes decades to repay.
	do("", "limits set model@ acme max_running=3")
	do("", "limits set model@ globex max_rate=1/d max_burst=10")
	do("costly\n", "pub model@ --key globex --cost 5")
	job = w.takeAgent("model", "1.0", "costly")
	if err := w.ReportCost(o.t.Context(), job.Receipt, 20_000); err != nil {
		o.t.Fatal(err)
	}
	w.ack(job)
	do("unpaid\n", "pub model@ --key globex --cost 7")
}

// finishAgents fails unless the streams, patches, hold and debt that fillAgents
// has left are intact, and its jobs continue where they stopped.
func (o operator) finishAgents(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()
	ids := strings.Fields(do("", "tail sessions@ --from earliest --follow=false"))
	finished, patched, held := ids[0], ids[1], ids[2]

	if w.isInHistory("agents", patched) {
		w.hasStream("agents", finished, "final")
		if steps := w.steps("agents", finished); len(steps) != 1 || steps[0].DurationMs != 1500 {
			o.t.Fatalf("the history has the steps %+v", steps)
		}
	}

	says(o.t, do("", "jobs show agents@ "+held), "it wanted pay", "2.0")
	do("", "jobs proceed agents@ --yes "+held)
	job := w.takeAgent("agents", "2.0", "held")
	w.change(job, savePlan)
	w.ack(job)

	var saved api.Steps
	w.readJob("agents", patched+"/steps", &saved)
	for _, want := range []api.Patch{{Name: "taken", Value: true}, {Name: "passed"}, {Name: "retired", Value: true, Waived: true}} {
		if !slices.Contains(saved.Patches, want) {
			o.t.Fatalf("the patches %+v lack %+v", saved.Patches, want)
		}
	}
	if saved.Place == nil || len(saved.Place.Calls) != 1 || saved.Place.Calls[0].Name != awaitReview.Name {
		o.t.Fatalf("the place is %+v", saved.Place)
	}
	do("", "jobs signal agents@ "+patched+" reviewed 1")
	w.receive("agents", "") // a worker that cannot check replays does not get it
	job = w.takeAgent("agents", "2.0", "patched")
	w.answers(job, awaitReview, "1")
	w.change(job, chunk(0, "", "bye"))
	w.ack(job)
	w.hasStream("agents", patched, "hello", "thought", "bye")

	w.receive("model", "")
	if limit, err := w.Limit(o.t.Context(), "model"+tag, "globex"); err != nil || limit.Balance == nil || *limit.Balance > -10_000 {
		o.t.Fatalf("the debt is lost: %s %v", do("", "limits show model@ globex"), err)
	}
	do("", "limits remove model@ globex")
	w.ack(w.receive("model", "", "unpaid/1")...)

	if number := do("", "signing-key rotate --yes"); number == "1\n" {
		o.t.Fatal("the signing key is lost")
	}
}

// takeAgent is take for a worker that checks its replays.
func (w worker) takeAgent(queue, version, value string) *client.Delivery {
	w.o.t.Helper()
	return w.take(queue, value, client.ReceiveOptions{WorkflowLevel: wire.LevelFinalFailures, WorkerVersion: version})
}

// hasStream reads a job's stream to its end, and fails unless that leaves
// exactly these texts.
func (w worker) hasStream(queue, job string, want ...string) {
	w.o.t.Helper()
	w.hasStreamAfter(queue, job, "", want...)
}

// hasStreamAfter is hasStream for a reader that resumes from a cursor.
func (w worker) hasStreamAfter(queue, job, cursor string, want ...string) {
	w.o.t.Helper()
	var chunks []api.StreamEvent
	for event, err := range w.Stream(w.o.t.Context(), queue+w.tag, job, client.StreamOptions{After: cursor}) {
		if err != nil || event.Type == api.StreamGap {
			w.o.t.Fatal(event, err)
		}
		chunks = event.Apply(chunks)
	}
	var got []string
	for _, c := range chunks {
		got = append(got, strings.Trim(string(c.Value), `"`))
	}
	if !slices.Equal(got, want) {
		w.o.t.Fatalf("the stream of %s in %s has %q, want %q", job, queue, got, want)
	}
}
