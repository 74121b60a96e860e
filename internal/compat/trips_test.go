//go:build linux || darwin

package compat

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The requests of the workflows in the queue "trips".
var (
	failPayment  = request{Action: wire.WorkflowFail, Name: "pay", Error: api.StepError{Type: "Declined", Message: "no funds"}, Last: true}
	catchPayment = request{Action: wire.WorkflowCatch, Name: "pay"}
	awaitFastest = request{Action: wire.WorkflowWaitFirst, Name: "fastest", Steps: []string{"train"}, Signals: []string{"taxi"}}
	awaitArrival = request{Action: wire.WorkflowWaitFirst, Name: "arrival", Steps: []string{"train"}, Signals: []string{"lost"}}
)

// fillTrips is the part of fill that needs format version 7. The topic
// "tickets" gets the ids of its jobs.
func (o operator) fillTrips(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()
	do("", "topics create trips@ --queue --set history_ms="+resultsKept.String()+" --set keep_finished_ms="+resultsKept.String()+keep)
	do("", "topics create legs@ --queue"+keep)
	do("", "topics create undo@ --queue"+keep)
	do("", "topics create tickets@ --partitions 1")
	begin := func(name, flags string) *client.Delivery {
		do(do(name+"\n", "pub trips@ --task travel --print-ids --name "+name+" "+flags), "pub tickets@")
		return w.takeTrip(name)
	}

	// Only the history has the first run of this one.
	w.nack(begin("finished", ""), client.NackOptions{HasDelay: true, Text: "the bank is down"})
	w.echo(w.takeTrip("finished"))

	// The hook of this one is stored.
	job := begin("dead", "--on-dead report?queue=undo@")
	w.change(job, saveCharge)
	w.nack(job, client.NackOptions{Reject: true, Text: "no seat"})
	eventually(o.t, "a stored hook", func() bool { return do("", "jobs list undo@") != "" })

	// The hook of this one waits for its queue.
	job = begin("cancelled", "--on-cancel refund?queue=refunds@")
	w.change(job, saveCharge)
	w.change(job, awaitApproval)
	do("", "jobs cancel trips@ --name cancelled")

	// This one has restarted and caught a failure. A signal has won its first
	// race, and its second is open.
	job = begin("travelling", "--on-cancel refund?queue=undo@")
	w.change(job, request{Action: wire.WorkflowStatus, Name: "place", Value: []byte(`"home"`), Version: 1})
	w.change(job, request{Action: wire.WorkflowRestart, Value: []byte(`{"round":2}`), Log: "the first round is over"})
	job = w.takeTrip("travelling")
	w.change(job, failPayment)
	w.change(job, catchPayment)
	train := w.spawn(0, "", "ice")
	train.Name, train.Queue = "train", "legs"+tag
	w.change(job, train)
	w.change(job, awaitFastest)
	do("joined\n", "pub trips@ --name travelling --if-running join --signal taxi --signal-value 7")
	job = w.takeTrip("travelling")
	w.answers(job, awaitFastest, "7")
	w.change(job, awaitArrival)
}

// finishTrips fails unless the history that fillTrips has left is whole, its
// workflow goes on where it stopped, and each hook finds the job that has
// ended.
func (o operator) finishTrips(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()
	ids := strings.Fields(do("", "tail tickets@ --from earliest --follow=false"))
	finished, dead, cancelled, travelling := ids[0], ids[1], ids[2], ids[3]

	if w.isInHistory("trips", travelling) {
		says(o.t, do("", "jobs show trips@ "+finished), "outcome=failed", "the bank is down", "outcome=done", "version=1.4.2")
		says(o.t, do("", "jobs show trips@ "+travelling), "the first round is over")
		says(o.t, do("", "jobs search trips@ --error bank"), finished)
	}

	var saved api.Steps
	w.readJob("trips", travelling+"/steps", &saved)
	if saved.Restarts != 1 || saved.Arguments == nil || *saved.Arguments != `{"round":2}` {
		o.t.Fatalf("the restart is lost: %+v", saved)
	}
	if len(saved.Status) != 1 || string(saved.Status[0].Value) != `"home"` {
		o.t.Fatalf("the status is %+v", saved.Status)
	}
	if pay := saved.Items[0]; pay.State != api.StepCaught || pay.Error == nil || *pay.Error != failPayment.Error {
		o.t.Fatalf("the caught failure is %+v", pay)
	}

	w.echo(w.receive("legs", "", "ice/1")...)
	job := w.takeTrip("travelling")
	w.answers(job, awaitFastest, "7")
	if race := w.change(job, awaitArrival); race == nil || race.Winner == nil || race.Winner.Name != "train" {
		o.t.Fatalf("the second race is %+v", race)
	}
	w.change(job, saveCharge)
	w.change(job, awaitApproval)

	w.runHook("undo", "report", "dead", dead)
	do("", "topics create refunds@ --queue"+keep)
	w.runHook("refunds", "refund", "cancelled", cancelled)
	do("", "jobs cancel trips@ "+travelling)
	w.runHook("undo", "refund", "travelling", travelling)
}

func (w worker) takeTrip(name string) *client.Delivery {
	w.o.t.Helper()
	return w.take("trips", name, client.ReceiveOptions{WorkerVersion: "1.4.2"})
}

// take leases the only job that is ready, as a worker that can replay
// workflows.
func (w worker) take(queue, value string, options client.ReceiveOptions) *client.Delivery {
	w.o.t.Helper()
	options.Max, options.Wait, options.Lease, options.WorkflowLevel = 100, patience, client.MaxLease, wire.LevelFinalFailures
	jobs, err := w.Receive(w.o.t.Context(), queue+w.tag, options)
	if err != nil || len(jobs) != 1 || string(jobs[0].Value) != value {
		w.o.t.Fatalf("%s%s delivers %+v, want %s: %v", queue, w.tag, jobs, value, err)
	}
	return jobs[0]
}

// runHook finishes the only job of a queue. That must be the hook of the ended
// job, whose step it can still read.
func (w worker) runHook(queue, task, name, ended string) {
	w.o.t.Helper()
	hook := w.receive(queue, "", name+"/1")[0]
	if got := fmt.Sprint(hook.Task(), " ", hook.Header("ended-job")); got != task+" "+ended {
		w.o.t.Fatalf("the hook of %s is %s, want %s %s", name, got, task, ended)
	}
	if steps := w.steps("trips", ended); !slices.ContainsFunc(steps, func(s api.Step) bool { return s.Name == saveCharge.Name }) {
		w.o.t.Fatalf("the hook of %s finds the steps %+v", name, steps)
	}
	w.ack(hook)
}

// isInHistory reports whether a job is younger than the longest history. The
// frozen data outlasts that.
func (w worker) isInHistory(queue, id string) bool {
	w.o.t.Helper()
	var job api.Job
	w.readJob(queue, id, &job)
	published, err := time.Parse(time.RFC3339, job.Published)
	if err != nil {
		w.o.t.Fatal(job, err)
	}
	return time.Since(published) < resultsKept-time.Hour
}
