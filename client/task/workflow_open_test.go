//go:build linux || darwin

package task_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// Goal: the run finishes a step that is left in a goroutine, unless it has not
// begun or the function has cancelled it.
func TestStepLeftInGoroutine(t *testing.T) {
	for name, c := range map[string]struct {
		delay    time.Duration
		failures int32
		cancels  bool
		want     string
	}{
		"finished":  {want: "1 bills, done"},
		"retried":   {failures: 2, want: "1 bills, done"},
		"failed":    {failures: 3, want: `0 bills, dead: step "bill" failed`},
		"late":      {delay: time.Second, want: "0 bills, done"},
		"cancelled": {cancels: true, want: "0 bills, done"},
	} {
		t.Run(name, func(t *testing.T) {
			deploying(t, func(d *deployment) {
				var attempts, bills atomic.Int32
				bill := func(ctx context.Context) (int32, error) {
					time.Sleep(time.Second)
					if ctx.Err() != nil || attempts.Add(1) <= c.failures {
						return 0, errors.Join(errors.New("no bill"), ctx.Err())
					}
					return bills.Add(1), nil
				}
				end := d.run(func(ctx context.Context) (string, error) {
					if c.cancels {
						var cancel context.CancelFunc
						ctx, cancel = context.WithCancel(ctx)
						defer cancel()
					}
					time.AfterFunc(c.delay, func() { _, _ = task.Step(ctx, "bill", bill) })
					time.Sleep(time.Millisecond)
					return "", nil
				})
				wantText(d.t, fmt.Sprint(bills.Load(), " bills, ", end), c.want)
			})
		})
	}
}

// Goal: Check names a sleeping First that lacks a new signal, without failing.
// After its remedy it is silent, and the signal wakes the job.
func TestSignalAddedToFirst(t *testing.T) {
	deciding := func(signals ...string) release {
		return func(ctx context.Context) (string, error) {
			var cases []task.Case
			for _, name := range signals {
				cases = append(cases, task.Signal[any](name, nil))
			}
			return task.First(ctx, "decision", 0, cases...)
		}
	}
	deploying(t, func(d *deployment) {
		d.run(deciding("approved"))
		code := deciding("approved", "rejected")
		wantText(t, d.check(code, task.CheckOptions{}), "<nil> task deployed: 1 would go on\n"+`  1 with a warning: the wait "decision" began without "rejected", `+
			"which will not wake the job: after the deploy, run `mortarmq jobs wake default --state suspended`\n    such as "+d.job.ID)
		must(d.c.WakeJob(d.t.Context(), d.job.Queue, d.job.ID, client.JobOptions{}))
		d.run(code)
		wantText(t, d.check(code, task.CheckOptions{}), "1 would go on\nWorkflows replayed")
		wantText(t, d.job.Signal(d.t.Context(), "rejected", nil), "<nil>")
		wantText(t, d.run(code), `done: "rejected"`)
	})
}

// Goal: a wait does not cut off a goroutine that writes slowly.
func TestSlowWriterBesideWait(t *testing.T) {
	deploying(t, func(d *deployment) {
		wantText(t, d.run(func(ctx context.Context) (string, error) {
			go func() {
				for token := 0; token < 4 && task.Write(ctx, token) == nil; token++ {
					time.Sleep(400 * time.Millisecond)
				}
			}()
			time.Sleep(100 * time.Millisecond)
			return "", task.Wait(ctx, "pause", time.Second)
		}), "dead: mortarmq: a replay could repeat or omit a chunk")
	})
}

// Goal: a select between two waits fails before it records one of them, since
// only that one would wake the job. A single wait may run in a goroutine.
func TestWaitsInSelect(t *testing.T) {
	racing := func(signals ...string) release {
		return func(ctx context.Context) (string, error) {
			won, failed := make(chan string, len(signals)), make(chan error, len(signals))
			for i, name := range signals {
				time.AfterFunc(time.Duration(i)*time.Millisecond, func() {
					if _, _, err := task.WaitForSignal[any](ctx, name, task.SignalOptions{}); err != nil {
						failed <- err
						return
					}
					won <- name
				})
			}
			select {
			case name := <-won:
				return name, nil
			case err := <-failed:
				return "", err
			}
		}
	}
	deploying(t, func(d *deployment) {
		wantText(t, d.run(racing("approve", "reject")),
			`dead: mortarmq: "reject" overlaps another call of this workflow, which only steps may do: use Start and First`)
	})
	deploying(t, func(d *deployment) {
		d.run(racing("go"))
		wantText(t, d.run(racing("go")), `done: "go"`)
	})
}
