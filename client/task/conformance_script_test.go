//go:build linux || darwin

package task_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// caseArgs are the arguments of every task in a case.
type caseArgs struct {
	N     int            `json:"n,omitempty"`
	Data  map[string]any `json:"data,omitempty"`
	Order *caseOrder     `json:"order,omitempty"`
}

type caseOrder struct {
	ID int `json:"id"`
}

func caseArgsOf(written map[string]any, variable func(string) any) (args caseArgs) {
	for name, value := range written {
		switch name {
		case "n":
			args.N = expand(value, variable).(int)
		case "data":
			args.Data = expand(value, variable).(map[string]any)
		case "order":
			args.Order = &caseOrder{value.(map[string]any)["id"].(int)}
		default:
			panic("a case has the unknown argument " + name)
		}
	}
	return args
}

// scriptRun is one call of a task's function. A step and a loop have a copy.
type scriptRun struct {
	world  *world
	ctx    context.Context
	args   caseArgs
	run, i int
	step   string
}

func (r scriptRun) variable(name string) any {
	r.world.mu.Lock()
	workflow := r.world.labels[task.WorkflowID(r.ctx)]
	r.world.mu.Unlock()
	variables := map[string]any{
		"n": r.args.N, "data": r.args.Data, "run": r.run, "i": r.i,
		"workflow": workflow, "step_key": workflow + ":" + r.step,
	}
	if r.args.Order != nil {
		variables["order"] = map[string]any{"id": r.args.Order.ID}
	}
	if d := task.Current(r.ctx); d != nil {
		variables["failures"], variables["max_attempts"] = d.Failures(), d.MaxAttempts
		variables["key"], variables["priority"], variables["tenant"] = string(d.Key), d.Priority.String(), d.Header("tenant")
	}
	value, ok := variables[name]
	if !ok {
		r.world.t.Errorf("unknown variable %q", name)
	}
	return value
}

func (r scriptRun) script(script []statement) (any, error) {
	values, err := r.list(script)
	if len(values) == 0 {
		return nil, err
	}
	return values[len(values)-1], nil
}

func (r scriptRun) list(script []statement) (values []any, _ error) {
	for _, s := range script {
		if !r.holds(s.If) {
			continue
		}
		value, err := r.perform(&s)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

func (r scriptRun) holds(condition map[string]any) bool {
	for name, value := range condition {
		if r.variable(name) != value {
			return false
		}
	}
	return true
}

func (r scriptRun) perform(s *statement) (value any, err error) {
	text := fmt.Sprint(expand(s.text, r.variable))
	switch s.verb {
	case "list":
		return r.list(s.List)
	case "together":
		return r.together(s.Together)
	case "repeat":
		for r.i = 0; r.i < s.subject.(int) && err == nil; r.i++ {
			_, err = r.script(s.Do)
		}
	case "catch":
		if value, err = r.script(s.Catch); err != nil {
			return "caught", nil
		}
	case "value":
		value = expand(s.subject, r.variable)
	case "effect":
		r.world.addEffect(text)
	case "sleep":
		select {
		case <-time.After(caseDuration(text + "ms")):
		case <-r.ctx.Done():
			err = r.ctx.Err()
		}
	case "fail":
		err = errors.New(text)
	case "reject":
		err = client.Reject(errors.New(text))
	case "decline":
		err = client.Decline(errors.New(text))
	case "retry_later":
		err = client.RetryAfter(caseDuration(text), errors.New("not yet"))
	case "step":
		return task.Step(r.ctx, text, func(ctx context.Context) (any, error) {
			r.ctx, r.step = ctx, text
			return r.script(s.Do)
		})
	case "call":
		return r.world.tasks[s.Task].Call(r.ctx, text, caseArgsOf(s.Args, r.variable), r.childOptions(s))
	case "map":
		return r.mapItems(s)
	case "wait":
		err = task.Wait(r.ctx, text, caseDuration(s.Duration))
	case "wait_for_signal":
		var arrived bool
		value, arrived, err = task.WaitForSignal[any](r.ctx, text, task.SignalOptions{Timeout: caseDuration(s.Timeout), Step: s.Name})
		if !arrived {
			value = "timed out"
		}
	default:
		r.world.t.Errorf("line %d: %s is not implemented", s.number, s.verb)
	}
	return value, err
}

func (r scriptRun) together(script []statement) ([]any, error) {
	values, errs := make([]any, len(script)), make([]error, len(script))
	var all sync.WaitGroup
	for i := range script {
		all.Go(func() { values[i], errs[i] = r.script(script[i : i+1]) })
	}
	all.Wait()
	return values, errors.Join(errs...)
}

func (r scriptRun) childOptions(s *statement) task.ChildOptions {
	return task.ChildOptions{PublishOptions: s.Options.ofPublish(r.world.prefix), AllowFailures: s.AllowFailures}
}

func (r scriptRun) mapItems(s *statement) ([]any, error) {
	list := func(after string, spawn func(caseArgs, string) error) error {
		args := caseArgsOf(s.Args, r.variable)
		for _, n := range expand(s.Items, nil).([]any) {
			args.N = n.(int)
			if args.N <= must(strconv.Atoi(cmp.Or(after, "-1"))) {
				continue
			}
			cursor := ""
			if s.Cursor {
				cursor = strconv.Itoa(args.N)
			}
			if err := spawn(args, cursor); err != nil {
				return err
			}
		}
		_, err := r.script(s.Do)
		return err
	}
	results, err := r.world.tasks[s.Task].MapFrom(r.ctx, s.text, list, r.childOptions(s))
	if err != nil {
		return nil, err
	}
	values := []any{}
	for value, err := range results {
		if failed, ok := errors.AsType[*task.JobError](err); ok {
			value = failed.Job.State
		} else if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}
