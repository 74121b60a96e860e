// Command shop is shop.py in Go's library.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

type op struct {
	Do, Role, Key string
	Ms            int
	Body          []op
}

type work struct {
	Customer int    `json:"customer"`
	Role     string `json:"role"`
	N        int    `json:"n"`
	Text     string `json:"text"`
}

var (
	roles map[string]struct {
		Queue           string
		Foreign         bool
		Script, Settled []op
	}
	diary  *os.File
	app    *task.App
	tasks  = map[string]*task.Task[work, string]{}
	events = task.DefineTopic[work]("go-events", task.TopicOptions{})
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func record(what, label, job, queue string) {
	line := map[string]string{"what": what, "run": fmt.Sprint(os.Getpid()), "label": label, "job": job, "text": queue}
	must(diary.Write(append(must(json.Marshal(line)), '\n')))
}

func (w work) label() string { return fmt.Sprintf("%d %s %d", w.Customer, w.Role, w.N) }

func (w work) canary(place string) string {
	if roles[w.Role].Foreign {
		return fmt.Sprintf("plain-%d-%s-%s", w.Customer, w.Role, place)
	}
	return fmt.Sprintf("canary-%d-%s-%s", w.Customer, w.Role, place)
}

func (w work) next(role string) work {
	next := work{Customer: w.Customer, Role: role}
	if role == w.Role {
		next.N = w.N + 1
	}
	next.Text = next.canary("argument")
	return next
}

func (w work) key(o op) string {
	if o.Key == "customer" {
		return fmt.Sprintf("canary-%d-key", w.Customer)
	}
	return o.Key
}

func (w work) isOpen(gate string) bool {
	_, err := os.Stat(fmt.Sprint(gate, "-", w.Customer))
	return err == nil
}

func (w work) publish(ctx context.Context, o op) error {
	ctx = context.WithoutCancel(ctx) // like a handler that has not noticed its cancel yet
	next := w.next(o.Role)
	id := next.canary(fmt.Sprint("id", next.N))
	if o.Do == "emit" {
		_, err := events.Publish(ctx, app, next, task.EventOptions{ID: id, Key: w.key(o)})
		return err
	}
	queue := roles[next.Role].Queue
	job, err := tasks[queue].Publish(ctx, app, next, task.PublishOptions{ID: id, Key: w.key(o), Delay: time.Duration(o.Ms) * time.Millisecond})
	if err == nil {
		record("published", next.label(), job.ID, "go-"+queue)
	}
	return err
}

func (w work) do(ctx context.Context, o op) (err error) {
	switch o.Do {
	case "effect":
		if queue := roles[w.Role].Queue; queue != "" {
			record("effect", w.label(), task.Current(ctx).JobID(), "go-"+queue)
		} else {
			record("effect", w.label(), "", "")
		}
	case "report":
		task.Log(ctx).Info(w.canary("log"))
		return errors.Join(task.Progress(ctx, w.canary("progress")), task.SetStatus(ctx, "at", w.canary("status")), task.Write(ctx, w.canary("chunk")))
	case "step":
		_, err = task.Step(ctx, "work", func(ctx context.Context) (string, error) { return w.canary("result-step"), w.perform(ctx, o.Body) })
		if err == nil {
			record("stored", "", task.Current(ctx).JobID(), "")
		}
	case "signal":
		_, _, err = task.WaitForSignal[string](ctx, "paid", task.SignalOptions{})
	case "call", "try":
		_, err = tasks["main"].Call(ctx, o.Role, w.next(o.Role), task.ChildOptions{ParentStream: true, Key: w.key(o)})
		if _, hasFailed := errors.AsType[*task.ChildFailed](err); hasFailed && o.Do == "try" {
			return nil
		}
	case "publish", "emit":
		return w.publish(ctx, o)
	case "sleep":
		time.Sleep(time.Duration(o.Ms) * time.Millisecond)
	case "gate":
		record("waits", w.label(), "", "")
		defer record("passed", w.label(), "", "")
		for !w.isOpen("gate") {
			time.Sleep(200 * time.Millisecond)
		}
		return w.perform(ctx, o.Body)
	case "repeat":
		if !w.isOpen("over") {
			return w.perform(ctx, o.Body)
		}
	case "reject":
		return client.Reject(errors.New(w.canary("error")))
	}
	return err
}

func (w work) perform(ctx context.Context, script []op) error {
	for _, o := range script {
		if err := w.do(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func play(ctx context.Context, w work) (string, error) {
	return w.canary("result"), w.perform(ctx, roles[w.Role].Script)
}

func onSettled(ctx context.Context, s task.Settled) {
	var w work
	if tasks[s.Task] == nil || s.State != "done" {
		return
	}
	record("stored", "", s.Job, "")
	if err := json.Unmarshal(s.Arguments, &w); err != nil {
		log.Fatal(err)
	}
	if err := w.perform(ctx, roles[w.Role].Settled); err != nil {
		log.Print(err)
	}
}

func main() {
	if err := errors.Join(os.Chdir(os.Getenv("COMBINED_DIR")), json.Unmarshal(must(os.ReadFile("roles.json")), &roles)); err != nil {
		log.Fatal(err)
	}
	diary = must(os.OpenFile("diary", os.O_WRONLY|os.O_APPEND, 0))
	ctx := context.Background()
	c := must(client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ","), Token: os.Getenv("MORTARMQ_TOKEN"), DialTimeout: time.Hour}))
	app = task.NewApp(c, task.AppOptions{Name: "go", Defaults: task.Options{Attempts: client.UnlimitedAttempts}, OnSettled: onSettled})

	hook := task.Define[task.Ended, string]("hook", task.Options{Queue: "go-main"})
	hook.Handle(app, func(ctx context.Context, ended task.Ended) (string, error) {
		var w work
		if err := json.Unmarshal(ended.Arguments, &w); err != nil {
			return "", err
		}
		return play(ctx, w.next(w.Role+"-hook"))
	})
	for _, name := range []string{"main", "idle", "busy"} {
		tasks[name] = task.Define[work, string](name, task.Options{Queue: "go-" + name, OnDead: hook})
		tasks[name].Handle(app, play)
	}
	earliest := task.SubscriberOptions{Start: task.StartEarliest}
	task.DefineSubscriber[work](events, "single", earliest).Handle(app, func(ctx context.Context, w work) error {
		_, err := play(ctx, w.next(w.Role+"-single"))
		return err
	})
	batch := task.DefineSubscriber[work](events, "batch", earliest)
	batch.HandleBatch(app, task.BatchOptions{Interval: 500 * time.Millisecond}, func(ctx context.Context, all []task.Event[work]) error {
		for _, e := range all {
			if _, err := play(ctx, e.Value.next(e.Value.Role+"-batch")); err != nil {
				return err
			}
		}
		return nil
	})
	log.Fatal(app.Work(ctx, client.WorkerOptions{Slots: 96, Lease: 20 * time.Second}))
}
