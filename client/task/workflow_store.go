package task

import (
	"context"
	"encoding/base64"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// sendGrace lets a step be saved that has ended while its job was stopped.
const sendGrace = 5 * time.Second

var errOldBroker = errors.New("this needs a broker with format version 7")

type request = workflow.Request[client.Message]

// reader reads the workflow of one job.
type reader interface {
	// steps returns all pages as one.
	steps(context.Context) (api.Steps, error)
	children(ctx context.Context, set, state, after string) (api.Children, error)
}

type childrenReader func(ctx context.Context, set, state, after string) (api.Children, error)

// readChildren yields those of a set. An error is the last.
func readChildren(ctx context.Context, read childrenReader, set, state string) iter.Seq2[api.Child, error] {
	return func(yield func(api.Child, error) bool) {
		for after := "0"; after != ""; {
			page, err := read(ctx, set, state, after)
			if err != nil {
				yield(api.Child{}, err)
				return
			}
			for _, child := range page.Items {
				if !yield(child, nil) {
					return
				}
			}
			after = page.Next
		}
	}
}

// store keeps the workflow of one job: at the broker, or in a test's memory.
type store interface {
	reader
	// other returns the workflow of another job.
	other(queue, job string) reader
	change(context.Context, request) workflow.Outcome
	// untakenSignals is only for a warning, so it is 0 after a failure.
	untakenSignals(context.Context) int
	setProgress(text []byte) error
	// currentTime includes the time that a test has skipped.
	currentTime() time.Time
}

// brokerStore is the store of a delivered job.
type brokerStore struct {
	brokerReader
	job *client.Delivery
}

func (b brokerStore) other(queue, job string) reader {
	b.queue, b.id = queue, job
	return b.brokerReader
}

func (b brokerStore) change(running context.Context, req request) workflow.Outcome {
	if b.app.beforeChange != nil {
		if err := b.app.beforeChange(running, req); err != nil {
			return workflow.Outcome{Err: err}
		}
	}
	ctx, cancel := context.WithCancel(b.forCall(context.WithoutCancel(running)))
	defer cancel()
	// The end of a step's or a branch's context must not cost the job a value
	// or an attempt, so only the end of the run's own gives the request up.
	if r := runOf(running); r != nil && running.Value(functionKey{}) != nil {
		running = r.ctx
	}
	defer context.AfterFunc(running, func() { time.AfterFunc(sendGrace, cancel) })()

	req.Receipt = string(b.job.Receipt)
	if !unexported.Of(b.job).MayLinger() {
		req.Linger = 0
	}
	if req.Action != wire.WorkflowCost && req.Action != wire.WorkflowRefund {
		unexported.Of(b.job).MadeCall()
	}
	o := unexported.Of(b.app.c).ChangeWorkflows(ctx, []request{req})[0]
	if code, _ := client.CodeOf(o.Err); code != wire.CodeUnknownTopic || req.Action != wire.WorkflowSpawn {
		return o
	}
	if _, err := b.app.create(ctx, destination{name: req.Queue}); err != nil {
		return workflow.Outcome{Err: err}
	}
	return unexported.Of(b.app.c).ChangeWorkflows(ctx, []request{req})[0]
}

func (b brokerStore) untakenSignals(ctx context.Context) int {
	b.isOfWorker = false // a warning is not worth a wait
	steps, _ := b.readSteps(ctx, "", "cut", "1")
	return len(slices.DeleteFunc(steps.Signals, func(s api.PendingSignal) bool { return s.Unasked })) // Ask reports those
}

func (b brokerStore) setProgress(text []byte) error { return b.job.SetProgress(text) }

func (brokerStore) currentTime() time.Time { return time.Now() }

// dryStore is the store of a run that only replays.
type dryStore struct{ store }

func (dryStore) change(context.Context, request) workflow.Outcome {
	return workflow.Outcome{Err: replay.ErrNotRun}
}

func (dryStore) setProgress([]byte) error { return nil }

// brokerReader reads any job's workflow at the broker.
type brokerReader struct {
	app        *App
	queue, id  string
	isOfWorker bool // and not of App.Check, so its calls wait through an outage
}

// readerOf returns the reader of a job that a worker runs.
func (a *App) readerOf(queue string, d *client.Delivery) brokerReader {
	return brokerReader{app: a, queue: queue, id: d.JobID(), isOfWorker: true}
}

func (b brokerReader) forCall(ctx context.Context) context.Context {
	if b.isOfWorker {
		return b.app.asWorker(ctx)
	}
	return ctx
}

func (b brokerReader) children(ctx context.Context, set, state, after string) (api.Children, error) {
	args := endpoint.At(b.queue, b.id).With("set", set, "state", state, "after", after)
	return endpoint.Call(b.forCall(ctx), unexported.Of(b.app.c), endpoint.Children, args)
}

func (b brokerReader) steps(ctx context.Context) (api.Steps, error) { return b.readSteps(ctx, "") }

// readSteps returns all pages as one. With the CacheToken of an earlier read,
// that may be incremental.
func (b brokerReader) readSteps(ctx context.Context, token string, params ...string) (all api.Steps, err error) {
	read := func(after string) (api.Steps, error) {
		args := endpoint.At(b.queue, b.id).With("after", after).With(params...)
		if token != "" && (after == "0" || all.Incremental) {
			args = args.With("cached", token)
		}
		return endpoint.Call(b.forCall(ctx), unexported.Of(b.app.c), endpoint.Steps, args)
	}
	all, err = read("0")
	for err == nil && all.Next != "" {
		var page api.Steps
		page, err = read(all.Next)
		if err == nil && page.Incremental != all.Incremental {
			return b.readSteps(ctx, "", params...)
		}
		all.Items = append(all.Items, page.Items...)
		all.Failures = append(all.Failures, page.Failures...)
		all.Begun = append(all.Begun, page.Begun...)
		all.HasForgotten = all.HasForgotten || page.HasForgotten
		all.Signals = append(all.Signals, page.Signals...)
		all.Status = append(all.Status, page.Status...)
		all.Next = page.Next
	}
	return all, err
}

// currentArguments returns those of the last restart, or else of the publish.
func currentArguments(saved *api.Steps, published []byte) ([]byte, error) {
	switch {
	case saved.Arguments == nil:
		return published, nil
	case saved.ArgumentsEncoding == api.EncodingBase64:
		return base64.StdEncoding.DecodeString(*saved.Arguments)
	}
	return []byte(*saved.Arguments), nil
}
