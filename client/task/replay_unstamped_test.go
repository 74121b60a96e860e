//go:build linux || darwin

package task_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// runUnstamped is run for a worker without an edition, whose calls do not
// record when they began.
func (d *deployment) runUnstamped(code release) string {
	d.opt.Middleware = []task.Middleware{task.WithoutFacts(func() bool { return true })}
	defer func() { d.opt.Middleware = nil }()
	return d.run(code)
}

// Goal: a wait that a signal has ended has no order. It returns immediately,
// delays no other call, and is never numbered. It is still required.
func TestUnstampedWaitWithoutOrder(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.runUnstamped(making("a 1 b 2"))
		d.runUnstamped(making("a 1 b 2"))
		wantText(t, d.check(making("a b 2"), task.CheckOptions{}), `has not made the saved calls "1"`)
		var took time.Duration
		wantText(t, d.run(func(ctx context.Context) (string, error) {
			defer func(began time.Time) { took = time.Since(began) }(time.Now()) // on the fake clock
			return making("a 1 b 2 c 3")(ctx)
		}), "suspended")
		var orders []uint32
		for _, step := range stepsOf(d.t, d.c, d.job.ID).Items {
			orders = append(orders, step.Order)
		}
		wantText(t, fmt.Sprint(orders, took < time.Second), "[1 0 2 0 3 0] true")
		wantText(t, d.run(making("a 1 b 2 c 3")), "done")
		d.wantWarning("is held", false)
	})
}

// Goal: in a rolling deploy, old workers add their calls between the others.
func TestUnstampedCallsBetweenOthers(t *testing.T) {
	deploying(t, func(d *deployment) {
		code := making("a 1 b c 2 d 3 e f 4")
		for range 2 {
			d.run(code)
			d.runUnstamped(code)
		}
		wantText(t, d.run(code), "done")
		d.wantWarning("is held", false)
	})
}

// Goal: calls without stamps may return in another order, but nothing new runs
// before all are made. A removed one must be retired.
func TestUnstampedCallsAreRequired(t *testing.T) {
	for _, c := range []struct{ after, retired, want string }{
		{"c b a 1 d", "", "done"},
		{"a d b c 1", "", `held: task deployed (version unknown) has diverged: it wanted step "d"`},
		{"a c 1 d", "", `has not made the saved calls "b"`},
		{"a c 1 d", "b", "done"},
	} {
		deploying(t, func(d *deployment) {
			d.runUnstamped(making("a b c 1"))
			d.retired = strings.Fields(c.retired)
			wantText(t, d.check(making(c.after), task.CheckOptions{}), map[bool]string{true: "<nil>", false: "1 would be held"}[c.want == "done"])
			wantText(t, d.run(making(c.after)), c.want)
		})
	}
}

// Goal: a credit that is spread in another order is held, and does not overpay.
func TestUnstampedLoopInAnotherOrder(t *testing.T) {
	for order, want := range map[string]string{"gbcadefh": "100 done", "acdefghb": "80 held"} {
		deploying(t, func(d *deployment) {
			c := new(credit)
			d.runUnstamped(c.over("gbcadefh"))
			end := d.run(c.over(order))
			wantText(t, fmt.Sprint(c.paid, " ", end), want)
		})
	}
}

// Goal: branches finish although they take their semaphore in another order,
// and no saved step runs again.
func TestUnstampedSemaphore(t *testing.T) {
	deploying(t, func(d *deployment) {
		p := &payroll{stopAt: 3}
		paying := func(people []string) release {
			return func(ctx context.Context) (string, error) {
				var branches errgroup.Group
				semaphore := make(chan struct{}, 1)
				for i, person := range people {
					branches.Go(func() error {
						time.Sleep(time.Duration(i) * time.Microsecond) // fixes the order
						semaphore <- struct{}{}
						defer func() { <-semaphore }()
						return p.pay(ctx, "pay-%s", person)
					})
				}
				return "", branches.Wait()
			}
		}
		d.runUnstamped(paying(staff))
		backward := slices.Clone(staff)
		slices.Reverse(backward)
		wantText(t, d.run(paying(backward)), "done")
		wantText(t, slices.Sorted(slices.Values(p.paid)), fmt.Sprint(staff))
	})
}

// Goal: a pool that starts a goroutine for each item finishes. In another order
// it looks like a fallback after a failure, so it needs an operator's consent.
func TestUnstampedPool(t *testing.T) {
	for _, isReversed := range []bool{false, true} {
		deploying(t, func(d *deployment) {
			p, people := &payroll{stopAt: 3}, slices.Clone(staff)
			paying := func(ctx context.Context) (string, error) {
				var pool errgroup.Group
				pool.SetLimit(1)
				for _, person := range people {
					pool.Go(func() error { return p.pay(ctx, "pay-%s", person) })
				}
				return "", pool.Wait()
			}
			d.runUnstamped(paying)
			if isReversed {
				slices.Reverse(people)
				wantText(t, d.run(paying), "held")
				d.proceed()
			}
			wantText(t, d.run(paying), "done")
			wantText(t, slices.Sorted(slices.Values(p.paid)), fmt.Sprint(staff))
		})
	}
}

// Goal: a timer that has won keeps its win, although nothing says how long to
// wait for it. Check foresees that.
func TestUnstampedRace(t *testing.T) {
	racing := func(ctx context.Context) (string, error) {
		quote, winner := make(chan error, 1), "quote"
		go func() { quote <- stepOf(ctx, "quote", 5*time.Second) }()
		select {
		case err := <-quote:
			quote <- err
		case <-time.After(3 * time.Second):
			winner = "timer"
		}
		return winner, errors.Join(stepOf(ctx, "report-"+winner, 0), <-quote, awaitDeploy(ctx))
	}
	deploying(t, func(d *deployment) {
		d.runUnstamped(racing)
		wantText(t, d.check(racing, task.CheckOptions{}), "1 would go on")
		wantText(t, d.run(racing), `done: "timer"`)
	})
}

// Goal: an old worker has not saved the failure that its handler caught. The
// job is held instead of having the effects of both paths, wherever the step
// runs. The way out that the hold names works.
func TestUnsavedCaughtFailure(t *testing.T) {
	inBranch := func(f func() error) error {
		var branch errgroup.Group
		branch.Go(f)
		return branch.Wait()
	}
	inPlace := func(f func() error) error { return f() }
	for _, c := range []struct{ whole, step func(func() error) error }{{inPlace, inPlace}, {inPlace, inBranch}, {inBranch, inPlace}} {
		deploying(t, func(d *deployment) {
			var mu sync.Mutex
			var effects []string
			effect := func(ctx context.Context, name string, failure error) error {
				_, err := task.Step(ctx, name, func(context.Context) (int, error) {
					mu.Lock()
					defer mu.Unlock()
					if failure == nil {
						effects = append(effects, name)
					}
					return 0, failure
				})
				return err
			}
			billing := func(charge func(context.Context) error, last error) release {
				return func(ctx context.Context) (string, error) {
					return "", errors.Join(c.whole(func() error {
						if c.step(func() error { return charge(ctx) }) == nil {
							return nil
						}
						return effect(ctx, "invoice", nil)
					}), last)
				}
			}
			// That worker's failed step has left no record.
			d.runUnstamped(billing(func(context.Context) error { return fs.ErrClosed }, client.RetryAfter(3*time.Minute, fs.ErrClosed)))

			charging := billing(func(ctx context.Context) error { return effect(ctx, "charge", nil) }, nil)
			wantText(t, d.check(charging, task.CheckOptions{}), "did not save the failures that it caught")
			wantText(t, d.run(charging), "did not save the failures that it caught")

			wantText(t, d.run(billing(func(ctx context.Context) error {
				if task.WorkflowID(ctx) == d.job.ID {
					return errors.New("it has failed before the upgrade")
				}
				return effect(ctx, "charge", nil)
			}, nil)), "done")
			wantText(t, effects, "[invoice]")
		})
	}
}

// Goal: the job is also held if another goroutine has handled the failure.
func TestUnsavedFailureCaughtElsewhere(t *testing.T) {
	start := func(f func() error) <-chan error {
		result := make(chan error, 1)
		go func() { result <- f() }()
		return result
	}
	for name, bill := range map[string]func(step func(string) error) error{
		"a new goroutine": func(step func(string) error) error {
			if step("charge") == nil {
				return nil
			}
			return <-start(func() error { return step("invoice") })
		},
		"the next goroutine of a loop": func(step func(string) error) (err error) {
			for _, way := range []string{"charge", "invoice"} {
				if err = <-start(func() error { return step(way) }); err == nil {
					break
				}
			}
			return err
		},
		"a waiting goroutine": func(step func(string) error) error {
			charged := start(func() error { return step("charge") })
			return <-start(func() error {
				if <-charged == nil {
					return nil
				}
				return step("invoice")
			})
		},
		"a goroutine with an earlier call": func(step func(string) error) error {
			charged := start(func() error { return step("charge") })
			return <-start(func() error {
				if err := step("prepare"); err != nil || <-charged == nil {
					return err
				}
				return step("invoice")
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			deploying(t, func(d *deployment) {
				isUpgraded, charges := false, 0
				code := func(ctx context.Context) (string, error) {
					err := bill(func(name string) error {
						if name == "charge" && !isUpgraded {
							return fs.ErrClosed // that worker's failed step has left no record
						}
						_, err := task.Step(ctx, name, func(context.Context) (int, error) {
							if name == "charge" {
								charges++
							}
							return 0, nil
						})
						return err
					})
					if !isUpgraded {
						return "", client.RetryAfter(3*time.Minute, fs.ErrClosed)
					}
					return "", err
				}
				d.runUnstamped(code)
				isUpgraded = true
				wantText(d.t, d.run(code), "did not save the failures that it caught")
				wantText(d.t, fmt.Sprint(charges, " charges"), "0 charges")
			})
		})
	}
}

// Goal: a workflow that began without an edition still sends the values that
// JSON changes. Any other workflow does not.
func TestUnstampedWorkflowSendsLossyValues(t *testing.T) {
	type price struct{ cents int }
	bill := task.Define[price, task.None]("bill", task.Options{Queue: "bills"})
	for place, send := range map[string]func(context.Context, *deployment) error{
		"step": func(ctx context.Context, _ *deployment) error { return stepReturning(ctx, price{990}, nil) },
		"child": func(ctx context.Context, _ *deployment) error {
			_, err := bill.Start(ctx, "bill", price{990}, task.ChildOptions{})
			return err
		},
		"publish": func(ctx context.Context, d *deployment) error {
			_, err := bill.Publish(ctx, d.app, price{990}, task.PublishOptions{})
			return err
		},
		"status": func(ctx context.Context, _ *deployment) error { return task.SetStatus(ctx, "price", price{990}) },
	} {
		for want, first := range map[string]func(*deployment, release) string{"done": (*deployment).runUnstamped, " would ": (*deployment).run} {
			deploying(t, func(d *deployment) {
				code := func(ctx context.Context) (string, error) {
					if err := awaitDeploy(ctx); err != nil {
						return "", err
					}
					return "", send(ctx, d)
				}
				first(d, code)
				if end := d.run(code); !strings.Contains(end, want) {
					t.Errorf("%s: got %s, want %q", place, end, want)
				}
			})
		}
	}
}

// Goal: if such a workflow dies of a step's failure, its error says that the
// function does not get the step's own error, which == would look for in vain.
func TestUnstampedWorkflowNamesStepFailed(t *testing.T) {
	code := func(ctx context.Context) (string, error) {
		if err := awaitDeploy(ctx); err != nil {
			return "", err
		}
		if err := stepReturning(ctx, nil, fs.ErrNotExist); err != fs.ErrNotExist {
			return "", err
		}
		return "handled", nil
	}
	deploying(t, func(d *deployment) {
		d.runUnstamped(code)
		wantText(t, d.run(code), "gets a *task.StepFailed, and not the step's own error")
	})
}

// Goal: a step may modify its Input. One that a worker of 0.12.0 has marked for
// that still holds its job.
func TestStepModifiesItsInput(t *testing.T) {
	code := func(ctx context.Context) (string, error) {
		lines := []int{2, 1}
		task.StepWith(ctx, "sort", task.StepOptions{Input: lines}, func(context.Context) (int, error) {
			slices.Sort(lines)
			return 0, nil
		})
		return "", awaitDeploy(ctx)
	}
	for want, middleware := range map[string][]task.Middleware{"done": nil, "has changed its Input": {task.MarkingSteps()}} {
		deploying(t, func(d *deployment) {
			d.opt.Middleware = middleware
			d.run(code)
			wantText(t, d.run(code), want)
		})
	}
}
