//go:build linux || darwin

package task_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// release is the code of a workflow, as one deploy has it.
type release func(context.Context) (string, error)

// deployment runs one job through several releases, on a fake clock.
type deployment struct {
	t   *testing.T
	c   *client.Client
	opt task.AppOptions
	app *task.App
	log *lines
	job task.Job[string]

	workFor   time.Duration // in each run
	retired   []string      // calls
	timeout   time.Duration // of the task
	stopGrace time.Duration
}

func deploying(t *testing.T, test func(*deployment)) {
	synctest.Test(t, func(t *testing.T) {
		test(&deployment{t: t, c: brokertest.Start(t).Client(), workFor: 2 * time.Minute})
	})
}

var deployed = task.Define[task.None, string]("deployed", task.Options{Attempts: 3, Backoff: client.NoBackoff})

func (d *deployment) install(code release) {
	d.app, d.log = newApp(d.c, d.opt)
	handled := task.Define[task.None, string](deployed.Name(), task.Options{Timeout: d.timeout, RetiredCalls: task.Names(d.retired...)})
	handled.Handle(d.app, func(ctx context.Context, _ task.None) (string, error) { return code(ctx) })
}

// run publishes the job or signals it, works for a while, and describes it.
func (d *deployment) run(code release) string {
	d.install(code)
	if d.job.ID == "" {
		d.job = must(deployed.Publish(d.t.Context(), d.app, task.None{}, task.PublishOptions{}))
	} else {
		wantText(d.t, d.job.Signal(d.t.Context(), "go", nil), "<nil>")
	}
	ctx, cancel := context.WithTimeout(d.t.Context(), d.workFor)
	defer cancel()
	wantText(d.t, d.app.Work(ctx, client.WorkerOptions{StopGrace: d.stopGrace}), "deadline")
	info := must(d.job.Info(d.t.Context()))
	if info.Held != nil {
		return "held: " + info.Held.Error
	}
	return fmt.Sprintf("%s: %s%s", info.State, must(info.ResultBytes()), info.Error)
}

func (d *deployment) check(code release, opt task.CheckOptions) string {
	d.install(code)
	report := new(lines)
	opt.Output, opt.Progress = report, io.Discard
	return fmt.Sprint(d.app.Check(d.t.Context(), opt), report)
}

func awaitDeploy(ctx context.Context) error {
	_, _, err := task.WaitForSignal[any](ctx, "go", task.SignalOptions{})
	return err
}

func loading[T any](value T) release {
	return func(ctx context.Context) (string, error) {
		loaded, _ := task.Step(ctx, "load", func(context.Context) (T, error) { return value, nil })
		return fmt.Sprint(loaded), awaitDeploy(ctx)
	}
}

// Goal: a renamed field holds the job and fails the check. An added one does
// neither.
func TestRenamedField(t *testing.T) {
	type renamed struct{ Total int }
	type extended struct{ Amount, Fee int }
	deploying(t, func(d *deployment) {
		d.run(loading(claim{120}))
		wantText(t, d.check(loading(renamed{}), task.CheckOptions{}), "1 would be held")
		wantText(t, d.run(loading(renamed{})), `has lost the field "amount" and gained "total"`)
		wantText(t, d.run(loading(extended{})), `done: "{120 0}"`)
	})
}

func receiving[T any](ctx context.Context) (string, error) {
	value, _, _ := task.WaitForSignal[T](ctx, "claim", task.SignalOptions{})
	return fmt.Sprint(value), task.Wait(ctx, "pause", time.Second)
}

// Goal: a signal that is first read after a rename counts only if its sender
// had the new field.
func TestRenamedFieldOfSignal(t *testing.T) {
	type renamed struct{ Total int }
	for want, sent := range map[string]any{"has lost the field": claim{120}, `done: "{120}"`: renamed{120}} {
		deploying(t, func(d *deployment) {
			d.run(receiving[claim])
			wantText(t, d.job.Signal(d.t.Context(), "claim", sent), "<nil>")
			wantText(t, d.run(receiving[renamed]), want)
		})
	}
}

func choosing[T any](signal string) release {
	return func(ctx context.Context) (string, error) {
		return task.First(ctx, "first", 0, task.Signal(signal, new(T)))
	}
}

// Goal: First notices that its signal, or a field of that, was renamed.
func TestRenamesInFirst(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(choosing[claim]("claim"))
		wantText(t, d.check(choosing[claim]("demand"), task.CheckOptions{}), "1 would be held")
		wantText(t, d.job.Signal(d.t.Context(), "claim", claim{120}), "<nil>")
		wantText(t, d.run(choosing[claim]("demand")), "was saved for the signal 'claim'")
		wantText(t, d.run(choosing[struct{ Total int }]("claim")), "has lost the field")
	})
}

// Goal: changed arguments of a child fail the check until they are accepted.
func TestCheckOfChangedArguments(t *testing.T) {
	adding := func(n int, opt task.ChildOptions) release {
		return func(ctx context.Context) (string, error) {
			_, _ = add.Map(ctx, "sums", []sum{{A: n}}, opt)
			return "", awaitDeploy(ctx)
		}
	}
	deploying(t, func(d *deployment) {
		d.run(adding(1, task.ChildOptions{}))
		changed := adding(2, task.ChildOptions{})
		wantText(t, d.check(changed, task.CheckOptions{}), task.ErrCheckFailed.Error())
		wantText(t, d.check(changed, task.CheckOptions{AcceptChangedArguments: true}), "<nil> task deployed: 0 would go on\n  1 would continue with changed")
		wantText(t, d.check(adding(2, task.ChildOptions{SkipCompare: true}), task.CheckOptions{}), "<nil> task deployed: 1 would go on")
	})
}

// Goal: the check skips a new publish with an id, and rejects one without.
// The step that it then advises passes only behind its patch.
func TestCheckOfPublishes(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(func(ctx context.Context) (string, error) { return "", awaitDeploy(ctx) })
		for id, want := range map[string]string{"mail": "<nil> task deployed: 1 would go on", "": "only if task.Patched is true"} {
			wantText(t, d.check(func(ctx context.Context) (string, error) {
				if _, err := add.Publish(ctx, d.app, sum{}, task.PublishOptions{ID: id}); err != nil {
					return "", err
				}
				return "", awaitDeploy(ctx)
			}, task.CheckOptions{}), want)
		}
		for isPatched, want := range map[bool]string{true: "<nil> task deployed: 1 would go on", false: "1 would be held"} {
			wantText(t, d.check(func(ctx context.Context) (string, error) {
				if !isPatched || task.Patched(ctx, "alert") {
					_, _ = task.Step(ctx, "alert", d.alert) // a failure ends the run
				}
				return "", awaitDeploy(ctx)
			}, task.CheckOptions{}), want)
		}
	})
}

// Goal: a workflow that has a note of 0.12.0 pairs sends that vary, also its
// later ones. The first run stores that release's note.
func TestSendNoteOfEarlierRelease(t *testing.T) {
	const parked = `{"restarts": 0, "notes": {"sent:0123456789abcdef:46d9:82387346:e3b0c4:0:0": {"id": "old"}}}`
	deploying(t, func(d *deployment) {
		d.run(func(ctx context.Context) (string, error) {
			return "", errors.Join(task.SetStatus(ctx, "mortarmq.sent.0", json.RawMessage(parked)), awaitDeploy(ctx))
		})
		tokens, later := 0, map[string]bool{}
		wantText(t, d.run(func(ctx context.Context) (string, error) {
			tokens++
			first, _ := add.Publish(ctx, d.app, sum{A: tokens}, task.PublishOptions{}) // a failure ends the run
			if err := awaitDeploy(ctx); err != nil {
				return "", err
			}
			second, _ := add.Publish(ctx, d.app, sum{A: tokens}, task.PublishOptions{})
			later[second.ID] = true
			return fmt.Sprint(first.ID, " ", tokens, len(later)), task.Wait(ctx, "pause", time.Minute)
		}), `done: "old 2 1"`)
	})
}

// raceQuote takes the same step after either winner, so no name shows a change.
func raceQuote(ctx context.Context, took, timer time.Duration) (winner string) {
	quote, winner := make(chan error, 1), "quote"
	go func() { quote <- stepOf(ctx, "quote", took) }()
	select {
	case <-quote:
	case <-time.After(timer):
		winner = "timeout"
	}
	_ = stepOf(ctx, "report", 1500*time.Millisecond) // a failure ends the run
	return winner
}

// Goal: a step or a timer keeps its win in unchanged code, after a retired step
// and in a pool that has shrunk. So does a timer that outlasts a first replay.
func TestWinnerOfTimerRace(t *testing.T) {
	for took, want := range map[time.Duration]string{0: `done: "quote"`, time.Second: `done: "timeout"`} {
		alone := func(ctx context.Context) (string, error) {
			return raceQuote(ctx, took, 300*time.Millisecond), awaitDeploy(ctx)
		}
		audited := func(ctx context.Context) (string, error) {
			_ = stepOf(ctx, "audit", 0) // a failure ends the run
			return alone(ctx)
		}
		pooled := func(size int) release {
			return func(ctx context.Context) (winner string, _ error) {
				var pool errgroup.Group
				pool.SetLimit(size)
				pool.Go(func() error { return stepOf(ctx, "pack", 500*time.Millisecond) })
				pool.Go(func() error {
					winner = raceQuote(ctx, took, 300*time.Millisecond)
					return nil
				})
				err := errors.Join(pool.Wait(), awaitDeploy(ctx))
				return winner, err
			}
		}
		for _, releases := range [][2]release{{alone, alone}, {audited, alone}, {pooled(2), pooled(1)}} {
			deploying(t, func(d *deployment) {
				d.run(releases[0])
				d.retired = []string{"audit"}
				wantText(t, d.run(releases[1]), want)
			})
		}
	}
	deploying(t, func(d *deployment) {
		wantText(t, d.run(func(ctx context.Context) (string, error) {
			return raceQuote(ctx, 16*time.Second, 15*time.Second), task.Wait(ctx, "pause", time.Second)
		}), `done: "timeout"`)
	})
}

// Goal: a step with AtMostOnce that a worker's stop has cut off does not run
// again, even under code without the option.
func TestInterruptedAtMostOnce(t *testing.T) {
	commands := 0
	agent := func(opt task.StepOptions) release {
		return func(ctx context.Context) (string, error) {
			_, err := task.StepWith(ctx, "run", opt, func(ctx context.Context) (int, error) {
				commands++
				<-ctx.Done()
				return 0, ctx.Err()
			})
			if failed, ok := errors.AsType[*task.StepFailed](err); ok {
				return fmt.Sprint(failed.Type, " ", failed.OutcomeUnknown, commands), task.Wait(ctx, "pause", time.Second)
			}
			return "", err
		}
	}
	deploying(t, func(d *deployment) {
		d.run(agent(task.StepOptions{AtMostOnce: true}))
		wantText(t, d.run(agent(task.StepOptions{})), `done: "Interrupted true 1"`)
	})
}

// Goal: a function that is blocked after its run's end is cancelled, or else
// abandoned. Either way its only slot serves the retry.
func TestBlockedFunctionIsEnded(t *testing.T) {
	for _, ignoresContext := range []bool{false, true} {
		deploying(t, func(d *deployment) {
			wantText(t, d.run(func(ctx context.Context) (string, error) {
				value, err := task.Step(ctx, "flaky", func(ctx context.Context) (string, error) {
					return "ok", map[int]error{1: io.EOF}[task.Current(ctx).Attempt]
				})
				if err != nil {
					<-map[bool]context.Context{true: d.t.Context(), false: ctx}[ignoresContext].Done()
				}
				return value, err
			}), `done: "ok"`)
			wantText(t, strings.Contains(d.log.String(), "abandoned"), fmt.Sprint(ignoresContext))
		})
	}
}

// Goal: a function that waits for a consumer which has quit at a step's last
// failure ends with that failure. One that is only slow continues.
func TestConsumerQuitsAtLastFailure(t *testing.T) {
	for pause, want := range map[time.Duration]string{time.Minute: "done", time.Hour: `dead: step "item" failed`} {
		deploying(t, func(d *deployment) {
			d.workFor = 6 * time.Minute
			wantText(t, d.run(func(ctx context.Context) (string, error) {
				go func() {
					_, _ = task.Step(ctx, "item", func(context.Context) (int, error) { return 0, client.Reject(io.EOF) })
				}()
				select {
				case <-time.After(pause):
				case <-d.t.Context().Done():
				}
				return "", nil
			}), want)
			wantText(t, d.log, "has made no call for 10s")
		})
	}
}

// Goal: a task has a deadline until its first step, and each step
// then gets the whole timeout. A longer limit of its own still applies.
func TestDeadlineUntilFirstStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app, _ := newApp(brokertest.Start(t).Client(), task.AppOptions{})
		timed := task.Define[task.None, string]("timed", task.Options{Timeout: time.Minute})
		timed.Handle(app, func(ctx context.Context, _ task.None) (string, error) {
			_, before := ctx.Deadline()
			whole, cancel := context.WithTimeout(ctx, 90*time.Second)
			defer cancel()
			err := errors.Join(stepOf(ctx, "a", 50*time.Second), stepOf(ctx, "b", 50*time.Second), ctx.Err())
			_, after := ctx.Deadline()
			return fmt.Sprint(before, after, whole.Err()), err
		})
		defer work(t, app)()
		job := must(timed.Publish(t.Context(), app, task.None{}, task.PublishOptions{}))
		wantText(t, must(job.Result(t.Context())), "true false context deadline exceeded")
	})
}

// Goal: a hook gets the names and keys of the steps since the last restart, at
// a broker and in a test.
func TestBegunAfterRestart(t *testing.T) {
	app, _ := newApp(brokertest.Start(t).Client(), task.AppOptions{})
	keys, seen := make(chan string, 1), make(chan string, 1)
	undo := task.Define[task.Ended, task.None]("undo", task.Options{})
	undo.Handle(app, func(_ context.Context, ended task.Ended) (task.None, error) {
		begun, ok := ended.Begun()
		seen <- fmt.Sprint(begun, ok, ended.StepKey("charge") == <-keys, ended.MayHaveBegun("ship"))
		return task.None{}, nil
	})
	order := task.Define[round, int]("order", task.Options{OnDead: undo})
	order.Handle(app, func(ctx context.Context, args round) (int, error) {
		if args.N == 0 {
			return 0, errors.Join(stepOf(ctx, "ship", 0), order.Restart(ctx, round{1}))
		}
		return task.Step(ctx, "charge", func(ctx context.Context) (int, error) {
			keys <- task.StepKey(ctx)
			return 0, client.Reject(io.EOF)
		})
	})
	_, err := order.Test(t.Context(), app, round{})
	wantText(t, err, "EOF")
	wantText(t, <-seen, "[charge] true true false")
	defer work(t, app)()
	must(order.Publish(t.Context(), app, round{}, task.PublishOptions{}))
	wantText(t, <-seen, "[charge] true true false")
}

// Goal: a signal without a value answers no question. It would decode as "no".
func TestAnswerWithoutValue(t *testing.T) {
	asking := func(ctx context.Context) (string, error) {
		answer, _, err := task.Ask[bool](ctx, "approve", "order 138", task.AskOptions{})
		return fmt.Sprint(answer), err
	}
	deploying(t, func(d *deployment) {
		d.run(asking)
		for _, value := range []any{nil, (*bool)(nil), true} {
			wantText(t, d.job.Signal(d.t.Context(), "approve", value), "<nil>")
		}
		wantText(t, d.run(asking), `done: "true"`)
	})
}

// Goal: a caller that waits for the status "questions" gets the second one too.
func TestStatusAwaitsNextQuestion(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(func(ctx context.Context) (string, error) {
			_, _, _ = task.Ask[bool](ctx, "legal", 1, task.AskOptions{Timeout: time.Second}) // a suspension fails the next calls too
			_ = task.Wait(ctx, "pause", d.workFor)
			_, _, err := task.Ask[bool](ctx, "finance", 2, task.AskOptions{})
			return "", err
		})
		defer work(d.t, d.app)()
		var open map[string]int
		must(d.job.Status(d.t.Context(), "questions", &open, time.Minute))
		wantText(t, open, "map[finance:2]")
	})
}

// Goal: a child gets its parent's key, unless either task or the app turns that
// off. A task overrides its app, and a child its parent.
func TestInheritedKey(t *testing.T) {
	on, off := task.Options{InheritKey: true}, task.Options{NoInheritKey: true}
	for _, c := range []struct {
		defaults, parent, child task.Options
		want                    string
	}{
		{want: "key acme."},
		{parent: off, want: "key ."},
		{child: off, want: "key ."},
		{defaults: off, want: "key ."},
		{parent: off, child: on, want: "key acme."},
		{defaults: off, child: on, want: "key acme."},
		{defaults: off, parent: on, want: "key acme."},
	} {
		deploying(t, func(d *deployment) {
			app, _ := newApp(d.c, task.AppOptions{Defaults: c.defaults})
			parent := task.Define[task.None, string]("parent", c.parent)
			child := task.Define[task.None, string]("child", c.child)
			parent.Handle(app, func(ctx context.Context, none task.None) (string, error) {
				return child.Call(ctx, "child", none, task.ChildOptions{})
			})
			child.Handle(app, func(ctx context.Context, _ task.None) (string, error) {
				return fmt.Sprintf("key %s.", task.Current(ctx).Key), nil
			})
			defer work(d.t, app)()
			job := must(parent.Publish(d.t.Context(), app, task.None{}, task.PublishOptions{Key: "acme"}))
			wantText(t, must(job.Result(d.t.Context())), c.want)
		})
	}
}
