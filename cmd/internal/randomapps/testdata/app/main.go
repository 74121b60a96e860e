// Command app is app.py in Go's library. It also builds in the trees of
// releases, so it imports nothing internal.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

type fields = map[string]any

type plannedTask struct {
	Name, Gate       string
	Options, Publish fields
	Labels           []string
	Size             int
	Body             []op
}

type op struct {
	Do, Name, Gate, Fail, Script, Child string
	Ms, Size                            int
	Stubborn, Write, Report, Catch      bool
	Options                             fields
	Branches                            []op
}

// topic is what main needs of the topic of a plan.
type topic interface {
	// syncIfPlanned runs the sync of an app that does so before it publishes.
	syncIfPlanned(context.Context)
	publish(context.Context)
	// serve publishes events immediately, and then runs the sync.
	serve(context.Context)
}

type arguments struct {
	Label string `json:"label"`
}

var (
	errPlanned = errors.New("planned")
	diary      *os.File
	runs       atomic.Int64
	tasks      = map[string]*task.Task[arguments, string]{}
	endless    = task.Options{Attempts: client.UnlimitedAttempts, Timeout: task.NoTimeout, RetryOn: task.AllErrors}
	hook       = task.Define[task.Ended, task.None]("hook", endless)
	// defineTopic is set by events.go, which is left out for a library without
	// subscribers.
	defineTopic func(app *task.App, planName string, plan json.RawMessage) topic
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func line(what string, f fields) string {
	f["what"], f["ms"] = what, time.Now().UnixMilli()
	return string(must(json.Marshal(f)))
}

func record(what string, f fields) { must(diary.WriteString(line(what, f) + "\n")) }

func isOpen(gate string) bool {
	_, err := os.Stat(gate)
	return err == nil
}

func isFirst(label, name string) bool { return os.Mkdir("once-"+label+"-"+name, 0o700) == nil }

// convert fills a struct of options from their names and values in Python.
func convert[Options any](given fields) (options Options) {
	renamed := map[string]string{"concurrency": "Slots", "grace": "StopGrace", "no_one_per_key": "ManyPerKey"}
	for name, value := range given {
		if value == false && name != "strict" { // only Strict is a pointer
			name, value = "no_"+name, true
		}
		field := reflect.ValueOf(&options).Elem().FieldByNameFunc(func(f string) bool {
			return strings.EqualFold(f, strings.ReplaceAll(name, "_", "")) || f == renamed[name]
		})
		switch name {
		case "former_names", "shared_with":
			value = texts(value)
		case "reject_on", "retry_on":
			value = errPlanned
		case "on_dead", "on_cancel":
			value = hook
		case "at":
			value = time.Now().Add(time.Duration(value.(float64)) * time.Millisecond)
		case "signal":
			reflect.ValueOf(&options).Elem().FieldByName("SignalValue").Set(reflect.ValueOf(value.([]any)[1]))
			value = value.([]any)[0]
		case "defaults":
			value = convert[task.Options](value.(fields))
		case "priority":
			value = map[any]client.Priority{"high": client.PriorityHigh, "low": client.PriorityLow}[value]
		case "middleware":
			value = []task.Middleware{{Run: func(_ string, next client.Handler) client.Handler { return next }}}
		}
		if field.Kind() == reflect.Pointer {
			field.Set(reflect.New(field.Type().Elem()))
			field = field.Elem()
		}
		if field.Type() == reflect.TypeFor[time.Duration]() {
			value = must(time.ParseDuration(value.(string)))
		}
		field.Set(reflect.ValueOf(value).Convert(field.Type()))
	}
	return options
}

func texts(list any) (all []string) {
	for _, text := range list.([]any) {
		all = append(all, text.(string))
	}
	return all
}

// run is one call of a task's function.
type run struct{ label, id string }

func (r run) record(what, name string, more fields) {
	f := fields{"label": r.label, "run": r.id, "name": name}
	maps.Copy(f, more)
	record(what, f)
}

func (t plannedTask) handle(ctx context.Context, args arguments) (string, error) {
	r := run{args.Label, fmt.Sprint(os.Getpid(), ".", runs.Add(1))}
	r.record("start", "", fields{"job": task.Current(ctx).JobID(), "attempt": task.Current(ctx).Attempt})
	for _, o := range t.Body {
		if err := r.perform(ctx, t, o); err != nil {
			r.record("raise", "", fields{"text": err.Error()})
			return "", err
		}
	}
	r.record("return", "", nil)
	return r.label + strings.Repeat(".", t.Size), nil
}

func (r run) perform(ctx context.Context, t plannedTask, o op) error {
	values, err := r.call(ctx, t, o)
	if failed, ok := errors.AsType[*task.StepFailed](err); ok {
		r.record("failed", failed.Step, fields{"text": failed.Type + ": " + failed.Message, "unknown": failed.OutcomeUnknown})
		if o.Catch {
			return nil
		}
	}
	if err == nil {
		for i, value := range values {
			values[i] = fmt.Sprint(strings.TrimRight(value, "."), " ", len(value))
		}
		r.record("got", o.Name, fields{"values": values})
	}
	return err
}

func one(value string, err error) ([]string, error) { return []string{value}, err }

func (r run) call(ctx context.Context, t plannedTask, o op) (values []string, err error) {
	children := []arguments{{r.label + "-0"}, {r.label + "-1"}}
	switch o.Do {
	case "work":
		return one(r.function(ctx, o))
	case "step":
		function := func(ctx context.Context) (string, error) { return r.function(ctx, o) }
		if len(o.Options) == 0 {
			return one(task.Step(ctx, o.Name, function))
		}
		return one(task.StepWith(ctx, o.Name, convert[task.StepOptions](o.Options), function))
	case "parallel":
		var branches sync.WaitGroup
		errs := make([]error, len(o.Branches))
		for i, branch := range o.Branches {
			branches.Go(func() { errs[i] = r.perform(ctx, t, branch) })
		}
		branches.Wait()
		err = errors.Join(errs...)
	case "wait":
		err = task.Wait(ctx, o.Name, time.Duration(o.Ms)*time.Millisecond)
	case "signal":
		_, _, err = task.WaitForSignal[bool](ctx, o.Name, task.SignalOptions{})
	case "ask":
		_, _, err = task.Ask[bool](ctx, o.Name, r.label, task.AskOptions{})
	case "call":
		return one(tasks[o.Child].Call(ctx, o.Name, children[0], convert[task.ChildOptions](o.Options)))
	case "map":
		results, err := tasks[o.Child].Map(ctx, o.Name, children, convert[task.ChildOptions](o.Options))
		if err != nil {
			return nil, err
		}
		for value, err := range results {
			if err != nil {
				return nil, err
			}
			values = append(values, value)
		}
	case "first":
		child, err := tasks[o.Child].Start(ctx, "child", children[0], convert[task.ChildOptions](o.Options))
		if err != nil {
			return nil, err
		}
		values = make([]string, 1)
		_, err = task.First(ctx, o.Name, 0, child.Into(&values[0]), task.Signal("never", new(bool)))
		return values, err
	case "restart":
		if !strings.HasSuffix(r.label, "+") {
			err = tasks[t.Name].Restart(ctx, arguments{r.label + "+"})
		}
	}
	return values, err
}

func pause(ctx context.Context, until func() bool) error {
	for !until() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}

func (r run) function(ctx context.Context, o op) (string, error) {
	r.record("begin", o.Name, nil)
	if err := r.work(ctx, o); err != nil {
		r.record("cut", o.Name, fields{"text": fmt.Sprint(err, ": ", context.Cause(ctx))})
		return "", err
	}
	if o.Fail == "always" || o.Fail == "reject" || o.Fail != "" && isFirst(r.label, o.Name) {
		r.record("fail", o.Name, nil)
		const delay = 200 * time.Millisecond
		return "", map[string]error{
			"once": errPlanned, "always": errPlanned, "reject": client.Reject(errors.New("planned")),
			"later": client.RetryAfter(delay, errors.New("planned")), "release": client.ReleaseAfter(delay, errors.New("planned")),
		}[o.Fail]
	}
	r.record("end", o.Name, nil)
	return r.label + strings.Repeat(".", o.Size), nil
}

func (r run) work(ctx context.Context, o op) error {
	write := func(number int) error {
		if !o.Write {
			return nil
		}
		return task.Write(ctx, fmt.Sprint(r.label, " ", o.Name, " ", number))
	}
	waiting := ctx
	if o.Stubborn {
		waiting = context.WithoutCancel(ctx)
	}
	if err := write(1); err != nil {
		return err
	}
	if o.Script != "" {
		lastLine := line("subprocess", fields{"label": r.label, "run": r.id, "name": o.Name})
		if err := exec.CommandContext(waiting, "sh", "-c", o.Script, lastLine).Run(); err != nil {
			return errors.Join(waiting.Err(), err)
		}
	}
	if err := pause(waiting, func() bool { return isOpen(o.Gate) }); err != nil {
		return err
	}
	if end := time.Now().Add(time.Duration(o.Ms) * time.Millisecond); o.Ms != 0 && isFirst(r.label, o.Name+"-slow") {
		if err := pause(waiting, func() bool { return time.Now().After(end) }); err != nil {
			return err
		}
	}
	if o.Report {
		r.record("report", o.Name, nil)
		task.Log(ctx).Info("half done")
		if err := errors.Join(task.Progress(ctx, 50), task.SetStatus(ctx, "at", o.Name), task.ReportCost(ctx, 2)); err != nil {
			return err
		}
		r.record("reported", o.Name, nil)
	}
	return write(2)
}

func handleHook(ctx context.Context, ended task.Ended) (task.None, error) {
	var args arguments
	if err := errors.Join(ended.Err(ctx), json.Unmarshal(ended.Arguments, &args)); err != nil {
		return task.None{}, err
	}
	f := fields{"job": ended.Job, "label": args.Label, "name": ended.State, "values": slices.Collect(maps.Keys(ended.Steps))}
	f["text"] = task.Current(ctx).JobID()
	if begun, isKnown := ended.Begun(); isKnown {
		f["begun"] = append([]string{}, begun...)
	}
	record("hook", f)
	return task.None{}, nil
}

func (t plannedTask) publish(ctx context.Context, app *task.App) {
	var results sync.WaitGroup
	defer results.Wait()
	if pause(ctx, func() bool { return isOpen(t.Gate) }) != nil {
		return
	}
	for _, label := range t.Labels {
		record("publish", fields{"label": label})
		job, err := tasks[t.Name].Publish(ctx, app, arguments{label}, convert[task.PublishOptions](t.Publish))
		if err != nil {
			record("refused", fields{"label": label, "text": err.Error()})
			continue
		}
		record("published", fields{"label": label, "job": job.ID})
		results.Go(func() {
			f := fields{"label": label, "job": job.ID}
			result, err := job.Result(ctx)
			if failed, ok := errors.AsType[*task.JobError](err); ok {
				f["name"] = failed.Job.State
			} else if err != nil {
				f["text"] = err.Error()
			} else {
				f["name"], f["text"] = "done", strings.TrimRight(result, ".")
			}
			record("result", f)
		})
	}
}

func main() {
	var plan struct {
		Name        string
		App, Worker fields
		Tasks       []plannedTask
		Topic       *json.RawMessage
	}
	if err := errors.Join(os.Chdir(os.Getenv("COMBINED_DIR")), json.Unmarshal(must(os.ReadFile(os.Getenv("COMBINED_PLAN"))), &plan)); err != nil {
		log.Fatal(err)
	}
	diary = must(os.OpenFile("diary", os.O_WRONLY|os.O_APPEND, 0))
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c := must(client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ","), Token: os.Getenv("MORTARMQ_TOKEN"), DialTimeout: time.Hour}))
	defer c.Close()

	options := convert[task.AppOptions](plan.App)
	options.Logger = slog.Default()
	options.OnSettled = func(_ context.Context, s task.Settled) {
		record("settled", fields{"job": s.Job, "name": s.State, "text": fmt.Sprint(s.Err)})
	}
	app := task.NewApp(c, options)
	hook.Handle(app, handleHook)
	for _, t := range plan.Tasks {
		tasks[t.Name] = task.Define[arguments, string](t.Name, convert[task.Options](t.Options))
		tasks[t.Name].Handle(app, t.handle)
	}
	var events topic
	if plan.Topic != nil {
		events = defineTopic(app, plan.Name, *plan.Topic)
	}

	var running sync.WaitGroup
	defer running.Wait()
	switch command := os.Args[1]; command {
	case "work", "serve":
		listed, _ := plan.Worker["queues"].(string)
		delete(plan.Worker, "queues")
		queues := strings.FieldsFunc(listed, func(r rune) bool { return r == ',' })
		running.Go(func() {
			if err := app.Work(ctx, convert[client.WorkerOptions](plan.Worker), queues...); ctx.Err() == nil {
				log.Fatal("the worker has ended: ", err)
			}
		})
		if command == "serve" {
			events.serve(ctx)
		}
	case "publish", "deploy":
		if events != nil {
			events.syncIfPlanned(ctx)
			running.Go(func() { events.publish(ctx) })
		}
		for _, t := range plan.Tasks {
			if command == "publish" {
				running.Go(func() { t.publish(ctx, app) })
			}
		}
	}
}
