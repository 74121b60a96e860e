// Command modes is an application whose workflows begin in one of the five
// modes of release 0.11.0, and continue in an app without any option. Those of
// the other languages in this directory do the same.
//
// MODE selects the queue. STAGE is "before" with the library of 0.11.0, "after"
// following the upgrade, and "fixed" with the way out for each job that the
// upgrade has stopped. The program publishes the tasks that its arguments name,
// and works. Each step prints TASK/STEP when it has its effect.
//
// The tasks must stay as they are, because frozen data has their jobs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

var (
	stage, mode = os.Getenv("STAGE"), os.Getenv("MODE")
	// These are JSON, because only the AppOptions of 0.11.0 have the fields.
	modes = map[string]string{
		"plain":   `{}`,
		"strict":  `{"Strict": true}`,
		"checked": `{"Strict": true, "CheckReplay": true}`,
		"0.8":     `{"Edition": "0.8"}`,
		"0.9":     `{"Edition": "0.9"}`,
	}
	options   = task.Options{Queue: "go-" + mode, Backoff: 24 * time.Hour, BackoffMax: 24 * time.Hour}
	part      = task.Define[piece, int]("part", options)
	day       = time.Date(2030, 5, 17, 0, 0, 0, 0, time.UTC)
	errClosed = errors.New("the bank is closed")
)

func effect[T any](ctx context.Context, name string, value T) (T, error) {
	fmt.Println(task.Current(ctx).Task() + "/" + name)
	return value, nil
}

func effectLater[T any](ctx context.Context, name string, value T) (T, error) {
	if stage == "before" {
		return value, errClosed
	}
	return effect(ctx, name, value)
}

// flow makes the calls of one branch, and none after the first error. It
// collects the words of the result.
type flow struct {
	ctx   context.Context
	words []string
	err   error
}

func (f *flow) do(call func() error) {
	if f.err == nil {
		f.err = call()
	}
}

func (f *flow) say(words ...string) { f.words = append(f.words, words...) }

func save[T any](f *flow, name string, run func(context.Context) (T, error)) (value T) {
	f.do(func() (err error) {
		value, err = task.Step(f.ctx, name, run)
		return err
	})
	return value
}

func (f *flow) slowStep(name string, d time.Duration) string {
	return save(f, name, func(ctx context.Context) (string, error) {
		time.Sleep(d)
		return effect(ctx, name, stage)
	})
}

func (f *flow) step(name string) { f.say(f.slowStep(name, 0)) }

func (f *flow) dateStep(name string) map[string]any {
	return save(f, name, func(ctx context.Context) (map[string]any, error) {
		return effect(ctx, name, map[string]any{"day": day})
	})
}

func (f *flow) wait(name string, d time.Duration) {
	f.do(func() error { return task.Wait(f.ctx, name, d) })
}

func (f *flow) await(signal string) {
	f.do(func() error {
		_, _, err := task.WaitForSignal[bool](f.ctx, signal, task.SignalOptions{})
		return err
	})
}

// inParallel runs at most limit branches at a time.
func (f *flow) inParallel(limit int, branches ...func(*flow)) {
	var g errgroup.Group
	g.SetLimit(limit)
	flows := make([]flow, len(branches))
	for i, branch := range branches {
		flows[i].ctx = f.ctx
		g.Go(func() error {
			branch(&flows[i])
			return flows[i].err
		})
	}
	f.err = g.Wait()
	for _, each := range flows {
		f.say(each.words...)
	}
}

var audited atomic.Bool

var workflows = map[string]func(*flow){
	"waits": func(f *flow) {
		f.step("a")
		f.wait("pause", time.Millisecond)
		f.do(func() error { return task.SetStatus(f.ctx, "phase", "first") })
		f.await("first")
		f.step("b")
		f.do(func() error { return task.SetStatus(f.ctx, "phase", "go") })
		f.await("go")
		f.step("c")
	},
	"timer": func(f *flow) {
		f.step("a")
		f.wait("nap", 2*time.Minute)
		f.step("b")
	},
	"parallel": func(f *flow) {
		branch := func(name string, d time.Duration) func(*flow) {
			return func(f *flow) {
				f.slowStep(name+"1", d)
				f.say(f.slowStep(name+"2", d))
			}
		}
		f.inParallel(2, branch("a", 200*time.Millisecond), branch("b", 10*time.Millisecond))
		f.await("go")
		f.step("c")
	},
	"parallel-retry": func(f *flow) {
		f.inParallel(2, func(f *flow) { f.step("a") }, func(f *flow) {
			f.say(save(f, "b", func(ctx context.Context) (string, error) {
				time.Sleep(time.Second)
				return effectLater(ctx, "b", stage)
			}))
		})
	},
	"semaphore": func(f *flow) {
		limited := func(name string, ms time.Duration) func(*flow) {
			return func(f *flow) { f.say(f.slowStep(name, ms*time.Millisecond)) }
		}
		f.inParallel(2, limited("a", 200), limited("b", 10), limited("c", 10), limited("d", 10))
		f.await("go")
		f.step("e")
	},
	"race": func(f *flow) {
		ended := make(chan string, 2)
		runner := func(name string, d time.Duration) func(*flow) {
			return func(f *flow) {
				f.slowStep(name, d)
				ended <- name
			}
		}
		f.inParallel(3, runner("fast", 0), runner("slow", time.Second), func(f *flow) {
			winner := <-ended
			f.say(save(f, "won", func(ctx context.Context) (string, error) { return effect(ctx, "won", winner) }))
		})
		f.await("go")
		f.step("a")
	},
	"sorted-loop": func(f *flow) { f.spreadCredit("abc") },
	"reordered-loop": func(f *flow) {
		if stage == "after" {
			f.spreadCredit("bca")
		} else {
			f.spreadCredit("abc")
		}
	},
	"children": func(f *flow) { f.err = f.children() },
	"failed-step": func(f *flow) {
		_, f.err = task.StepWith(f.ctx, "charge", task.StepOptions{Attempts: 1}, func(ctx context.Context) (string, error) {
			return effectLater(ctx, "charge", stage)
		})
		f.invoiceIf(isStepFailed(f.err))
	},
	"removed-step": func(f *flow) {
		f.step("a")
		if stage == "before" {
			f.slowStep("audit", 0)
		}
		f.step("b")
		f.await("go")
		f.step("c")
	},
	"skipped-step": func(f *flow) {
		if stage == "before" && !audited.Swap(true) { // a deploy removes it before the upgrade
			f.slowStep("audit", 0)
		}
		f.step("a")
		f.await("first")
		f.step("b")
		f.await("go")
		f.step("c")
	},
	"caught-error": func(f *flow) {
		isOld := stage == "fixed" && !task.Patched(f.ctx, "step-failed")
		save(f, "charge", func(ctx context.Context) (string, error) {
			if isOld {
				return "", client.Reject(errors.New("it has failed before"))
			}
			return effectLater(ctx, "charge", stage)
		})
		f.invoiceIf(errors.Is(f.err, errClosed) || stage == "fixed" && isStepFailed(f.err))
	},
	"saved-date": func(f *flow) {
		f.say(fmt.Sprintf("%.10v", f.dateStep("a")["day"]))
		f.await("go")
		f.step("b")
	},
}

func isStepFailed(err error) bool {
	_, ok := errors.AsType[*task.StepFailed](err)
	return ok
}

func (f *flow) invoiceIf(isCaught bool) {
	if isCaught {
		f.err = nil
		f.step("invoice")
	}
	f.await("go")
	f.step("ship")
}

func (f *flow) spreadCredit(invoices string) {
	paid := 0
	for _, invoice := range invoices {
		name, pay := "pay-"+string(invoice), effect[int]
		if invoice == 'c' {
			pay = effectLater
		}
		paid += save(f, name, func(ctx context.Context) (int, error) { return pay(ctx, name, min(40, 100-paid)) })
	}
	f.say(fmt.Sprint("paid ", paid))
}

func (f *flow) children() error {
	started, err := part.Start(f.ctx, "started", piece{1}, task.ChildOptions{})
	if err != nil {
		return err
	}
	called, err := part.Call(f.ctx, "called", piece{2}, task.ChildOptions{})
	if err != nil {
		return err
	}
	mapped, err := part.Map(f.ctx, "mapped", []piece{{3}, {4}}, task.ChildOptions{})
	if err != nil {
		return err
	}
	digits := fmt.Sprint(called)
	for n, err := range mapped {
		if err != nil {
			return err
		}
		digits += fmt.Sprint(n)
	}
	first, err := started.Result(f.ctx)
	if err != nil {
		return err
	}
	a := f.slowStep("a", 0)
	f.do(func() error {
		late, err := part.Call(f.ctx, "late", piece{5}, task.ChildOptions{})
		f.say(fmt.Sprintf("%s%d%d", digits, first, late), a)
		return err
	})
	f.step("b")
	return f.err
}

type piece struct{ N int }

func runPart(ctx context.Context, p piece) (int, error) {
	if p.N == 5 {
		return effectLater(ctx, "5", p.N)
	}
	return effect(ctx, fmt.Sprint(p.N), p.N)
}

func runLaterDate(ctx context.Context, _ task.None) (map[string]any, error) {
	f := &flow{ctx: ctx}
	f.step("a")
	f.await("go")
	f.dateStep("b")
	f.wait("pause", time.Second) // so that a replay sees calls of both libraries
	f.dateStep("c")
	return map[string]any{"day": day}, f.err
}

type address struct {
	Street string `json:"street"`
}

type fullAddress struct {
	address
	Floor int `json:"floor"`
}

func (a address) street() string { return a.Street }

func handleNestedField[Address interface{ street() string }](app *task.App) {
	type delivery struct {
		Address Address `json:"address"`
	}
	task.Define[delivery, string]("nested-field", options).Handle(app, func(ctx context.Context, d delivery) (string, error) {
		return effect(ctx, "a", d.Address.street())
	})
}

// handle also publishes the task, if the program's arguments name it.
func handle[Result any](app *task.App, name string, run func(context.Context, task.None) (Result, error)) {
	opt := options
	if name == "removed-step" && stage == "fixed" {
		opt.RetiredCalls = task.Names("audit")
	}
	t := task.Define[task.None, Result](name, opt)
	t.Handle(app, run)
	if slices.Contains(os.Args[1:], name) {
		if _, err := t.Publish(context.Background(), app, task.None{}, task.PublishOptions{Unique: name}); err != nil {
			log.Fatal(err)
		}
	}
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Options{Addrs: []string{os.Getenv("MORTARMQ_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	var opt task.AppOptions
	if stage == "before" {
		if err := json.Unmarshal([]byte(modes[mode]), &opt); err != nil {
			log.Fatal(err)
		}
	}
	opt.Version = stage
	app := task.NewApp(c, opt)
	for name, workflow := range workflows {
		handle(app, name, func(ctx context.Context, _ task.None) (string, error) {
			f := &flow{ctx: ctx}
			workflow(f)
			return strings.Join(f.words, " "), f.err
		})
	}
	handle(app, "later-date", runLaterDate)
	part.Handle(app, runPart)
	if stage == "fixed" {
		handleNestedField[fullAddress](app)
	} else {
		handleNestedField[address](app)
	}
	if slices.Contains(os.Args[1:], "check") {
		err = app.Check(ctx, task.CheckOptions{})
	} else {
		err = app.Work(ctx, client.WorkerOptions{})
	}
	if err != nil {
		log.Fatal(err)
	}
}
