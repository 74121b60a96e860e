package task

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Hook is a *Task whose arguments are Ended, for Options.OnDead and OnCancel.
type Hook interface {
	// Ended lets the compiler refuse a task with other arguments.
	hookWith(*App, Ended) joboption.Hook
}

func (t *Task[Args, Result]) hookWith(app *App, _ Args) joboption.Hook {
	own := t.opt.withDefaults(app)
	options := StepOptions{own.Attempts, own.Backoff, own.BackoffMax}.text()
	options.Task = t.name
	return joboption.Hook{Queue: own.Queue, Priority: own.Priority, Options: options}
}

func (a *App) hookText(h Hook) string {
	if h == nil {
		return ""
	}
	return h.hookWith(a, Ended{}).String()
}

// Ended tells a Hook of the job that is dead or cancelled. The hook's worker
// needs the right to consume that job's queue.
type Ended struct {
	// Job is the id of that job.
	Job, Queue, Task string
	// State is "dead" or "cancelled", Reason says why, such as "rejected",
	// and Error is the text of its last failure.
	State, Reason, Error string
	// Arguments are the job's, or those of its last restart.
	Arguments json.RawMessage `json:",omitempty"`
	// Steps has the steps that have succeeded, with their values, by name.
	Steps map[string]json.RawMessage
}

func (a *App) hookRoute(opt Options, hook func(context.Context, Ended) ([]byte, error)) route {
	return route{opt, func(value []byte, _ bool) (function, error) {
		return func(ctx context.Context) (_ []byte, err error) {
			var ended Ended
			if d := Current(ctx); d != nil {
				ended, err = a.readEnded(ctx, d)
			} else { // Task.Test passes it as ordinary arguments
				err = json.Unmarshal(value, &ended)
			}
			if err != nil {
				return nil, err
			}
			return hook(ctx, ended)
		}, nil
	}}
}

// readEnded returns the arguments of a hook's job.
func (a *App) readEnded(ctx context.Context, d *client.Delivery) (Ended, error) {
	e := Ended{
		Job: d.Header(joboption.HeaderEndedJob), Queue: d.Header(joboption.HeaderEndedQueue), Task: d.Header(joboption.HeaderEndedTask),
		State: d.Header(joboption.HeaderEndedState), Reason: d.Header(joboption.HeaderEndedReason), Arguments: d.Value,
	}
	if e.Job == "" {
		return e, client.Reject(errors.New("a hook cannot be published: name it in OnDead or OnCancel of another task"))
	}
	info, err := a.c.Job(ctx, e.Queue, e.Job, client.JobOptions{})
	var saved api.Steps
	switch {
	case err != nil || d.Header(joboption.HeaderEndedWorkflow) == "":
	case info.Workflow == "":
		// Without them the hook would believe that there is nothing to undo.
		err = client.Reject(errors.New("its steps are no longer kept"))
	default:
		saved, err = a.readSteps(ctx, e.Queue, e.Job)
	}
	if err == nil {
		e.Arguments, err = currentArguments(&saved, d.Value)
	}
	if err != nil {
		return e, fmt.Errorf("reading the ended job %s of queue %q: %w", e.Job, e.Queue, err)
	}
	e.Error, e.Steps = info.Error, succeededSteps(saved.Items)
	return e, nil
}

func succeededSteps(steps []api.Step) map[string]json.RawMessage {
	values := map[string]json.RawMessage{}
	for _, s := range steps {
		if s.State != api.StepDone {
			continue
		}
		values[s.Name] = s.Value
		if len(s.Value) == 0 {
			values[s.Name] = json.RawMessage("null")
		}
	}
	return values
}
