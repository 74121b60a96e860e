package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Test runs one job to its end without a broker, so the app needs no client.
// The app must handle the task and those of its children, perhaps with fakes.
//
// Each wait suspends the job and is then over at once, so the function runs
// again from the top as it does in a worker. The job has got signals; a wait
// for another one times out, or fails if it has no timeout. A job has one
// attempt, Middleware.Run is not called, and Current is nil.
//
// An option, a wait, a signal, a progress or a sum of saved values beyond the
// broker's limits fails the test of a strict task. Any other task gets a
// warning.
func (t *Task[Args, Result]) Test(ctx context.Context, app *App, args Args, signals ...api.Signal) (result Result, err error) {
	m, err := t.message(app, args, &PublishOptions{})
	if err != nil {
		return result, err
	}
	s := t.strictness(app)
	if err := s.tell("options", cmp.Or(checkJobs(t.opt.Queue, m), checkEvery(t.opt.Every))); err != nil {
		return result, err
	}
	job := testJob{app: app, id: "test"}
	for _, signal := range signals {
		if err := s.tell(signalPlace(signal.Name), checkSignal(signal)); err != nil {
			return result, err
		}
		if signal.ID == "" || !slices.ContainsFunc(job.signals, func(earlier api.Signal) bool { return earlier.ID == signal.ID }) {
			job.signals = append(job.signals, signal)
		}
	}
	value, err := job.finish(ctx, &m)
	if err != nil {
		return result, err
	}
	return decodeValue[Result](s, resultPlace, "the result", value)
}

func checkJobs(queue string, jobs ...client.Message) error {
	for i := range jobs {
		if err := cmp.Or(wire.CheckTopicName([]byte(queue)), checkMessage(&jobs[i])); err != nil {
			return err
		}
	}
	return nil
}

func checkEvery(every time.Duration) error {
	if every != 0 && (every.Milliseconds() < wire.MinEveryMillis || every > client.MaxDelay) {
		return errors.New("every must be a time from 1s to 400d")
	}
	return nil
}

func checkSignal(s api.Signal) error {
	return cmp.Or(wire.CheckStepName([]byte(s.Name)), checkSize(s.Value, wire.MaxStepValue))
}

func checkRequest(req *request) error {
	if req.Timeout != nil && *req.Timeout > client.MaxDelay {
		return errors.New("a workflow has at most 400 days for one wait: wait several times")
	}
	return checkJobs(req.Queue, req.Children...)
}

// testJob is the store of a job in Task.Test.
type testJob struct {
	app     *App
	id      string
	depth   int
	signals []api.Signal

	run     *run // the present one; its mutex guards the fields below
	saved   []api.Step
	spawned []client.Message // children that have yet to run
	sets    map[string][]api.Child
	waits   request // that has suspended it
}

// finish runs the job until it is not suspended.
func (j *testJob) finish(ctx context.Context, m *client.Message) ([]byte, error) {
	j.sets = map[string][]api.Child{}
	for {
		call, err := j.app.route(m.Task, m.Value, func() bool { return len(j.saved) > 0 })
		if err != nil {
			return nil, err
		}
		j.run = &run{strictness: j.app.strictness(m.Task), id: j.id, store: j}
		result, err := call(context.WithValue(ctx, runKey{}, j.run))
		if end := j.run.endWith(nil); !errors.Is(end, ErrSuspended) {
			return result, cmp.Or(end, err)
		}
		step, err := j.endWait(ctx)
		if err != nil {
			return nil, err
		}
		j.saved = append(j.saved, step)
	}
}

func (j *testJob) endWait(ctx context.Context) (api.Step, error) {
	step := api.Step{Name: j.waits.Name, Kind: api.StepWait, State: api.StepDone}
	switch j.waits.Action {
	case wire.WorkflowWaitSet:
		counts, err := j.runChildren(ctx, step.Name)
		if err != nil {
			return step, err
		}
		step.Kind, step.Children = api.StepSet, counts
		if step.Children.Failed > 0 && !j.waits.AllowFailures {
			step.State = api.StepFailed
		}
	case wire.WorkflowWaitSignal:
		step.Kind = api.StepSignal
		if i := slices.IndexFunc(j.signals, func(s api.Signal) bool { return s.Name == j.waits.Signal }); i >= 0 {
			step.Value = j.signals[i].Value
			j.signals = slices.Delete(j.signals, i, i+1)
		} else if j.waits.Timeout != nil {
			step.State = api.StepTimedOut
		} else {
			return step, fmt.Errorf("%w for ever: it has not got the signal %q", ErrSuspended, j.waits.Signal)
		}
	}
	return step, nil
}

// runChildren fails if a child waits for ever, because then its parent does.
func (j *testJob) runChildren(ctx context.Context, set string) (_ *api.ChildCounts, waiting error) {
	var n api.ChildCounts
	for _, m := range j.spawned {
		job := testJob{app: j.app, id: fmt.Sprintf("%s/%s/%d", j.id, set, n.Spawned), depth: j.depth + 1}
		child := api.Child{Index: n.Spawned, Job: job.id, State: api.JobDone}
		switch result, err := job.finish(ctx, &m); {
		case errors.Is(err, ErrSuspended):
			waiting = cmp.Or(waiting, fmt.Errorf("child %d of %q: %w", child.Index, set, err))
		case err != nil:
			child.State, child.Error = api.JobDead, err.Error()
			n.Failed++
		default:
			child.Result = new(string(result))
			n.Done++
		}
		j.sets[set] = append(j.sets[set], child)
		n.Spawned++
	}
	return &n, waiting
}

func (j *testJob) change(_ context.Context, req request) (o workflow.Outcome) {
	if err := j.run.tell(stepPlace(req.Name), cmp.Or(checkRequest(&req), j.checkRoom(&req))); err != nil {
		return workflow.Outcome{Err: j.run.endWith(err)}
	}
	j.run.mu.Lock()
	defer j.run.mu.Unlock()
	switch o.Step = j.run.saved[req.Name]; {
	case o.Step != nil: // a failed set
	case len(j.saved) >= wire.MaxWorkflowSteps || j.depth >= wire.MaxWorkflowDepth && req.Action == wire.WorkflowSpawn:
		o.Err = fmt.Errorf("mortarmq: a workflow may have %d steps and a depth of %d", wire.MaxWorkflowSteps, wire.MaxWorkflowDepth)
		j.run.end = cmp.Or(j.run.end, o.Err)
	case req.Action == wire.WorkflowSave:
		j.saved = append(j.saved, api.Step{Name: req.Name, Kind: api.StepValue, State: api.StepDone, Value: req.Value})
	case req.Action == wire.WorkflowSpawn:
		j.spawned = append(j.spawned[:req.First], req.Children...)
	default:
		j.waits, o.Suspended = req, true
	}
	return o
}

func (j *testJob) checkRoom(req *request) error {
	j.run.mu.Lock()
	defer j.run.mu.Unlock()
	size := len(req.Value)
	for i := range j.saved {
		size += len(j.saved[i].Value)
	}
	if req.Action == wire.WorkflowSave && size > wire.MaxWorkflowBytes {
		return fmt.Errorf("a workflow may have %d MiB of values", wire.MaxWorkflowBytes>>20)
	}
	return nil
}

func (j *testJob) steps(context.Context) ([]api.Step, error) { return j.saved, nil }

func (j *testJob) children(_ context.Context, set, state, _ string) (page api.Children, _ error) {
	for _, child := range j.sets[set] {
		if state == "" || child.State != api.JobDone {
			page.Items = append(page.Items, child)
		}
	}
	return page, nil
}

func (j *testJob) setProgress(text []byte) error {
	return j.run.tell("progress", checkSize(text, client.MaxJobProgress))
}
