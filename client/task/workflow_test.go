//go:build linux || darwin

package task_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/wire/api"
)

var flow = task.Define[task.None, string]("flow", task.Options{Attempts: 1})

func flowApp(c *client.Client, f func(context.Context) (any, error)) *task.App {
	app, _ := newApp(c, task.AppOptions{})
	flow.Handle(app, func(ctx context.Context, _ task.None) (string, error) {
		result, err := f(ctx)
		return fmt.Sprint(result), err
	})
	return app
}

func startFlow(t *testing.T, app *task.App) task.Job[string] {
	work(t, app)
	return must(flow.Publish(t.Context(), app, task.None{}, task.PublishOptions{}))
}

func collect(results func(func(int, error) bool), err error) (all []int, _ error) {
	if err != nil {
		return nil, err
	}
	for n, err := range results {
		if err != nil {
			return all, err
		}
		all = append(all, n)
	}
	return all, nil
}

func seven(context.Context) (int, error) { return 7, nil }

// Goal: a workflow ends alike at a broker and in Task.Test, also if it swallows
// its suspensions or breaks a rule.
func TestWorkflows(t *testing.T) {
	var charges atomic.Int32
	for want, f := range map[string]func(context.Context) (any, error){
		"[1 [3 7] [] 11 door false]": func(ctx context.Context) (any, error) {
			_, _ = task.Step(ctx, "charge", func(context.Context) (int32, error) { return charges.Add(1), nil })
			sums, _ := collect(add.Map(ctx, "sums", []sum{{A: 1, B: 2}, {A: 3, B: 4}}, task.ChildOptions{}))
			none, _ := collect(add.Map(ctx, "none", nil, task.ChildOptions{}))
			one, _ := add.Call(ctx, "one", sum{A: 5, B: 6}, task.ChildOptions{PublishOptions: task.PublishOptions{Delay: time.Millisecond}})
			by, _, _ := task.WaitForSignal[string](ctx, "delivered", task.SignalOptions{})
			_, again, _ := task.WaitForSignal[string](ctx, "delivered", task.SignalOptions{Step: "again", Timeout: time.Millisecond})
			_ = task.Wait(ctx, "cool-off", time.Millisecond)
			return []any{charges.Load(), sums, none, one, by, again}, nil
		},
		"used twice": func(ctx context.Context) (any, error) {
			_, _ = task.Step(ctx, "a", seven)
			return task.Step(ctx, "a", seven)
		},
		"inside step": func(ctx context.Context) (any, error) {
			return task.Step(ctx, "a", func(ctx context.Context) (int, error) { return 0, task.Wait(ctx, "b", 0) })
		},
		"overlaps": func(ctx context.Context) (any, error) {
			return task.Step(ctx, "a", func(context.Context) (int, error) { return 0, task.Wait(ctx, "b", 0) })
		},
		"cannot be saved": func(ctx context.Context) (any, error) {
			_, _ = task.Step(ctx, "a", func(context.Context) (string, error) { return strings.Repeat("x", 1<<16), nil })
			return "ignored", nil
		},
	} {
		t.Run(want, func(t *testing.T) {
			charges.Store(0)
			wantText(t, fmt.Sprint(flow.Test(t.Context(), flowApp(nil, f), task.None{}, api.Signal{Name: "delivered", Value: []byte(`"door"`)})), want)

			charges.Store(0)
			job := startFlow(t, flowApp(brokertest.Start(t).Client(), f))
			if err := job.Signal(t.Context(), "delivered", "door"); err != nil {
				t.Error(err)
			}
			wantText(t, fmt.Sprint(job.Result(t.Context())), want)
		})
	}
}

// Goal: a failed child makes its parent dead. A retry runs the child again or
// skips it, under the same workflow id.
func TestFailedChild(t *testing.T) {
	for skip, want := range map[bool]string{false: "[1 2]", true: "[1 0]"} {
		ctx, c := t.Context(), brokertest.Start(t).Client()
		part := task.Define[sum, int]("part", task.Options{Queue: "parts", Attempts: 1})
		app := flowApp(c, func(ctx context.Context) (any, error) {
			all, err := collect(part.Map(ctx, "parts", []sum{{A: 1}, {A: 2}}, task.ChildOptions{}))
			return fmt.Sprint(task.WorkflowID(ctx), all), err
		})
		var mended atomic.Bool
		part.Handle(app, func(_ context.Context, s sum) (int, error) {
			if s.A == 2 && !mended.Load() {
				return 0, errors.New("no paper")
			}
			return s.A, nil
		})
		wantText(t, fmt.Sprint(flow.Test(ctx, app, task.None{})), `1 of 2 children of "parts" failed`)
		job := startFlow(t, app)
		wantText(t, fmt.Sprint(job.Result(ctx)), "is dead: no paper\n  Retry")

		mended.Store(true)
		retried := must(c.RetryJob(ctx, job.Queue, job.ID, client.JobOptions{SkipFailed: skip}))
		wantText(t, fmt.Sprint(flow.Job(app, retried.Successor).Result(ctx)), job.ID+want)
	}
}

// Goal: each step has all attempts, and the function can tell its last one.
func TestStepResetsFailures(t *testing.T) {
	var tries atomic.Int32
	app := flowApp(brokertest.Start(t).Client(), func(ctx context.Context) (any, error) {
		for _, name := range []string{"a", "b"} {
			_, err := task.Step(ctx, name, func(ctx context.Context) (bool, error) {
				tries.Add(1)
				if task.Current(ctx).Failures() == 0 {
					return false, client.RetryAfter(time.Millisecond, errors.New("not yet"))
				}
				return true, nil
			})
			if err != nil {
				return nil, err
			}
		}
		return fmt.Sprint(tries.Load(), " tries"), nil
	})
	work(t, app)
	job := must(flow.Publish(t.Context(), app, task.None{}, task.PublishOptions{Attempts: 2}))
	wantText(t, fmt.Sprint(job.Result(t.Context())), "4 tries")
}

// Goal: a half-spawned set goes on with the same items or from its cursor, and
// refuses other items.
func TestHalfSpawnedSet(t *testing.T) {
	for _, c := range []struct {
		cursor bool
		shift  int
		want   string
	}{{false, 0, "2100 in order"}, {true, 0, "2100 in order"}, {false, 1, "have changed"}} {
		var runs atomic.Int32
		list := func(after string, spawn func(sum, string) error) error {
			run := int(runs.Add(1))
			if c.cursor && run == 2 && after != "1000" {
				t.Errorf("the second run begins after %q", after)
			}
			for i, _ := strconv.Atoi(after); i < 2100; i++ {
				_ = spawn(sum{A: i, B: c.shift * run}, map[bool]string{true: strconv.Itoa(i + 1)}[c.cursor])
			}
			if run == 1 {
				return client.Release(nil)
			}
			return nil
		}
		job := startFlow(t, flowApp(brokertest.Start(t).Client(), func(ctx context.Context) (any, error) {
			all, err := collect(add.MapFrom(ctx, "rows", list, task.ChildOptions{}))
			for i, n := range all {
				if n != i {
					return nil, fmt.Errorf("result %d is %d", i, n)
				}
			}
			return fmt.Sprint(len(all), " in order"), err
		}))
		wantText(t, fmt.Sprint(job.Result(t.Context())), c.want)
	}
}
