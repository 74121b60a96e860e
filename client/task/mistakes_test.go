//go:build linux || darwin

package task_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

var alert = task.Define[task.None, task.None]("alert", task.Options{Queue: "alerts"})

func (d *deployment) alert(ctx context.Context) (task.None, error) {
	_, err := alert.Publish(context.WithoutCancel(ctx), d.app, task.None{}, task.PublishOptions{})
	return task.None{}, err
}

func (d *deployment) wantWarning(text string, isWanted bool) {
	d.t.Helper()
	if log := fmt.Sprint(d.log); strings.Contains(log, text) != isWanted {
		d.t.Errorf("the warning %q is wanted: %t, and the log is:\n%s", text, isWanted, log)
	}
}

func stepReturning(ctx context.Context, value any, cause error) error {
	_, err := task.Step(ctx, "charge", func(context.Context) (any, error) { return value, cause })
	return err
}

// Goal: an error path publishes nothing at a suspension or before a retry. It
// still does if the job will not run again.
func TestPublishInErrorPath(t *testing.T) {
	wait := func(ctx context.Context, _ *deployment) error { return task.Wait(ctx, "pause", time.Second) }
	hasRestarted := false
	for name, c := range map[string]struct {
		code          func(context.Context, *deployment) error
		sent, refused int
	}{
		"suspension": {code: wait, refused: 1},
		"retries":    {code: func(ctx context.Context, _ *deployment) error { return stepReturning(ctx, nil, fs.ErrClosed) }, sent: 1, refused: 2},
		"death":      {code: func(ctx context.Context, _ *deployment) error { return stepReturning(ctx, make(chan int), nil) }, sent: 1},
		"restart": {sent: 1, code: func(ctx context.Context, _ *deployment) error {
			if hasRestarted {
				return nil
			}
			hasRestarted = true
			return deployed.Restart(ctx, task.None{})
		}},
		"cancel": {sent: 1, code: func(ctx context.Context, d *deployment) error {
			must(d.job.Cancel(d.t.Context()))
			<-ctx.Done()
			return wait(ctx, d)
		}},
	} {
		deploying(t, func(d *deployment) {
			bySuccess := map[bool]int{}
			d.run(func(ctx context.Context) (string, error) {
				err := c.code(ctx, d)
				if err != nil {
					_, refusal := d.alert(ctx)
					bySuccess[refusal == nil]++
				}
				return "", err
			})
			if bySuccess[true] != c.sent || bySuccess[false] != c.refused {
				t.Errorf("%s: %d alerts were sent, and %d refused", name, bySuccess[true], bySuccess[false])
			}
		})
	}
}

// Goal: a running step may publish after its neighbour has ended the run, even
// if it uses the context of the task's function.
func TestPublishInLateStep(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(func(ctx context.Context) (string, error) {
			failed := make(chan error, 1)
			time.AfterFunc(time.Millisecond, func() { failed <- stepReturning(ctx, nil, fs.ErrClosed) })
			_, err := task.Step(ctx, "alert", func(context.Context) (task.None, error) {
				time.Sleep(time.Second)
				return d.alert(ctx)
			})
			return "", errors.Join(err, <-failed)
		})
		d.wantWarning("outside a step", false)
	})
}

// Goal: a publish is sent once although another goroutine's step is running,
// whether in the first run, in a replay or in both.
func TestPublishBesideStep(t *testing.T) {
	for _, isStepInBranch := range []bool{false, true} {
		deploying(t, func(d *deployment) {
			ids, attempts := map[string]bool{}, 0
			end := d.run(func(ctx context.Context) (string, error) {
				own := func() error {
					_, err := task.Step(ctx, "slow", func(context.Context) (task.None, error) {
						time.Sleep(time.Second)
						if attempts++; attempts == 1 {
							return task.None{}, fs.ErrClosed
						}
						return task.None{}, nil
					})
					return err
				}
				other := func() error {
					time.Sleep(time.Millisecond)
					job, err := alert.Publish(ctx, d.app, task.None{}, task.PublishOptions{})
					if err == nil {
						ids[job.ID] = true
					}
					return err
				}
				if isStepInBranch {
					own, other = other, own
				}
				var branch errgroup.Group
				branch.Go(other)
				if err := errors.Join(own(), branch.Wait()); err != nil {
					return "", err
				}
				return "", task.Wait(ctx, "pause", time.Second)
			})
			wantText(t, fmt.Sprint(end, " with alerts: ", len(ids)), `done: "" with alerts: 1`)
		})
	}
}

// Goal: a publish that is in flight when another goroutine ends the run is sent
// once, and a wait that depends on it is not kept from it.
func TestPublishBesideWait(t *testing.T) {
	for _, isFailure := range []bool{false, true} {
		deploying(t, func(d *deployment) {
			var published, runs atomic.Int32
			d.opt.Middleware = []task.Middleware{{Publish: func(queue string, next task.Publisher) task.Publisher {
				return func(ctx context.Context, m client.Message) (client.Result, error) {
					if queue == "alerts" {
						published.Add(1)
						time.Sleep(time.Second)
					}
					return next(ctx, m)
				}
			}}}
			end := d.run(func(ctx context.Context) (string, error) {
				if _, err := task.Step(ctx, "first", succeed); err != nil {
					return "", err
				}
				var branch errgroup.Group
				branch.Go(func() error { _, err := d.alert(ctx); return err })
				time.Sleep(time.Millisecond)
				if runs.Add(1) == 1 && isFailure {
					return "", fs.ErrClosed
				}
				if err := task.Wait(ctx, "pause", 10*time.Second); err != nil {
					return "", err
				}
				return "", branch.Wait()
			})
			wantText(t, fmt.Sprint(end, " with alerts: ", published.Load()), `done: "" with alerts: 1`)
		})
	}
}

// Goal: a replay neither repeats nor skips a row of the outbox, unless an id
// makes that fit to repeat.
func TestOutboxOutsideSteps(t *testing.T) {
	for id, want := range map[string]string{"": "repeat a publish into the outbox", "mail-17": "done"} {
		deploying(t, func(d *deployment) {
			rows := 0
			outbox := func(context.Context, string, ...any) error { rows++; return nil }
			end := d.run(func(ctx context.Context) (string, error) {
				if _, err := alert.Publish(ctx, d.app, task.None{}, task.PublishOptions{Outbox: outbox, ID: id}); err != nil {
					return "", err
				}
				return "", task.Wait(ctx, "pause", time.Second)
			})
			wantText(t, fmt.Sprint(end), want)
			if id == "" && rows != 1 {
				t.Errorf("%d rows", rows)
			}
		})
	}
}

// Goal: each attempt of a step publishes anew, even from a goroutine that uses
// the context of the task's function.
func TestPublishInGoroutineOfStep(t *testing.T) {
	deploying(t, func(d *deployment) {
		ids := map[string]bool{}
		end := d.run(func(ctx context.Context) (string, error) {
			return task.Step(ctx, "alert", func(context.Context) (string, error) {
				var branch errgroup.Group
				branch.Go(func() error {
					job, err := alert.Publish(ctx, d.app, task.None{}, task.PublishOptions{})
					if err != nil {
						return err
					}
					if ids[job.ID] = true; len(ids) == 1 {
						return fs.ErrClosed
					}
					return nil
				})
				return "sent", branch.Wait()
			})
		})
		wantText(t, end, `done: "sent"`)
	})
}

// Goal: looking for a step's own error in its StepFailed never succeeds. The
// error of the dead job says so if that error would have matched.
func TestSearchForStepError(t *testing.T) {
	for _, c := range []struct {
		finds func(error) bool
		warns bool
	}{
		{func(err error) bool { return errors.Is(err, fs.ErrNotExist) }, true},
		{func(err error) bool { found, _ := errors.AsType[*fs.PathError](err); return found != nil }, true},
		{func(err error) bool { return errors.Is(err, task.ErrSuspended) }, false},
		{func(err error) bool { return errors.As(err, new(*task.ChildFailed)) }, false},
	} {
		deploying(t, func(d *deployment) {
			end := d.run(func(ctx context.Context) (string, error) {
				err := stepReturning(ctx, nil, client.Reject(&fs.PathError{Err: fs.ErrNotExist}))
				return "", fmt.Errorf("found %t in %w", c.finds(err), err)
			})
			wantText(d.t, end, "dead: found false")
			wantText(d.t, strings.Contains(end, "not the step's own error"), fmt.Sprint(c.warns))
		})
	}
}

// Goal: a variable that is reused for a status keeps nothing of its old value.
func TestStatusReplacesValue(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(func(ctx context.Context) (string, error) {
			return "", task.SetStatus(ctx, "open", map[string]int{"new": 2})
		})
		open := map[string]int{"old": 1}
		must(d.job.Status(d.t.Context(), "open", &open, 0))
		wantText(d.t, fmt.Sprint(open), "map[new:2]")
	})
}

// Goal: a step's RetryAfter applies even if its neighbour has failed first.
func TestRetryAfterInParallel(t *testing.T) {
	deploying(t, func(d *deployment) {
		var failedAt time.Time
		wantText(d.t, d.run(func(ctx context.Context) (string, error) {
			var steps errgroup.Group
			pause, isRetry := time.Since(failedAt), !failedAt.IsZero()
			for i, cause := range []error{fs.ErrClosed, client.RetryAfter(time.Minute, fs.ErrClosed), client.RetryAfter(time.Second, fs.ErrClosed)} {
				steps.Go(func() error {
					_, err := task.Step(ctx, fmt.Sprint("call-", i), func(context.Context) (int, error) {
						if isRetry {
							return i, nil
						}
						time.Sleep(time.Duration(i+1) * time.Second)
						return i, cause
					})
					return err
				})
			}
			err := steps.Wait()
			failedAt = time.Now()
			return pause.Round(time.Minute).String(), err
		}), `done: "1m0s"`)
	})
}
