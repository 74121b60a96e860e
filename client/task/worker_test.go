//go:build linux || darwin

package task_test

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire/api"
)

func workWith(t *testing.T, app *task.App, opt client.WorkerOptions) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	worker.Go(func() { _ = app.Work(ctx, opt) })
	stop = func() { cancel(); worker.Wait() }
	t.Cleanup(stop)
	return stop
}

// Goal: a worker that has heard nothing for longer than a lease begins neither
// a job nor a step that another worker has finished meanwhile.
func TestThawedWorker(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	for before, slots := range map[string]int{"job": 2, "step": 1} {
		t.Run(before, func(t *testing.T) {
			t.Parallel()
			b, ctx := startListeningBroker(t), t.Context()
			r := startRelay(t, b)
			frozen, _ := newApp(dialRelays(t, r), task.AppOptions{})
			other, _ := newApp(b.Client(), task.AppOptions{})
			ship := task.Define[task.None, task.None]("ship", task.Options{Backoff: client.NoBackoff})
			var effects atomic.Int32
			thawed := make(chan struct{})
			ship.Handle(frozen, func(ctx context.Context, _ task.None) (task.None, error) {
				if before == "job" {
					effects.Add(1)
				}
				<-thawed
				return task.Step(ctx, "send", func(context.Context) (task.None, error) { effects.Add(1); return task.None{}, nil })
			})
			stop := workWith(t, frozen, client.WorkerOptions{Slots: slots, Lease: 500 * time.Millisecond})
			must(must(add.Publish(ctx, other, sum{A: 1, B: 2}, task.PublishOptions{})).Result(ctx)) // a second slot's receive then waits at the broker

			freeze := sync.OnceFunc(r.mu.Lock)
			if before == "job" {
				freeze()
			}
			job := must(ship.Publish(ctx, other, task.None{}, task.PublishOptions{}))
			await(t, job, func(info api.Job) bool { return info.State == api.JobRunning })
			freeze()
			again := must(b.Client().Receive(ctx, job.Queue, client.ReceiveOptions{Wait: time.Minute}))
			must(0, b.Client().Ack(ctx, again[0].Receipt))
			close(thawed)
			r.mu.Unlock()
			must(must(add.Publish(ctx, other, sum{A: 1, B: 2}, task.PublishOptions{})).Result(ctx))
			stop()
			if effects.Load() > 0 {
				t.Error("the thawed worker has begun")
			}
		})
	}
}

// Goal: a stop waits beyond its grace only for an AtMostOnce job with a
// timeout, and only if the grace is the default.
func TestStopAndAtMostOnce(t *testing.T) {
	testtime.Slow(t, "it waits for the default grace")
	t.Parallel()
	for name, opt := range map[string]client.WorkerOptions{api.JobDone: {Slots: 2}, api.JobDead: {Slots: 2, StopGrace: 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app, _ := newApp(brokertest.Start(t).Client(), task.AppOptions{})
			timed := task.Define[task.None, task.None]("timed", task.Options{AtMostOnce: new(true), Timeout: time.Hour})
			endless := task.Define[task.None, task.None]("endless", task.Options{AtMostOnce: new(true)})
			var began sync.WaitGroup
			began.Add(2)
			graceIsOver := make(chan struct{})
			endless.Handle(app, func(ctx context.Context, _ task.None) (task.None, error) {
				began.Done()
				<-ctx.Done()
				return task.None{}, ctx.Err()
			})
			timed.Handle(app, func(ctx context.Context, _ task.None) (task.None, error) {
				began.Done()
				<-graceIsOver
				return task.None{}, ctx.Err()
			})
			first := must(timed.Publish(t.Context(), app, task.None{}, task.PublishOptions{}))
			second := must(endless.Publish(t.Context(), app, task.None{}, task.PublishOptions{}))
			stop := workWith(t, app, opt)
			began.Wait()
			go stop()
			never := func(api.Job) bool { return false }
			wantText(t, await(t, second, never).State, api.JobDead)
			close(graceIsOver)
			wantText(t, await(t, first, never).State, name)
		})
	}
}

// Goal: an AtMostOnce step with a time limit outlasts the default grace, and
// the next one is left unbegun.
func TestStopAndAtMostOnceStep(t *testing.T) {
	testtime.Slow(t, "it waits for the default grace")
	t.Parallel()
	app, _ := newApp(brokertest.Start(t).Client(), task.AppOptions{})
	var began sync.WaitGroup
	graceIsOver := make(chan struct{})
	publish := func(name string, ofTask, ofStep time.Duration) task.Job[task.None] {
		pays := task.Define[task.None, task.None](name, task.Options{Timeout: ofTask})
		begin := sync.OnceFunc(began.Done)
		pays.Handle(app, func(ctx context.Context, _ task.None) (task.None, error) {
			for _, step := range []string{"a", "b"} {
				_, err := task.StepWith(ctx, step, task.StepOptions{AtMostOnce: true, Timeout: ofStep}, func(ctx context.Context) (int, error) {
					begin()
					select {
					case <-graceIsOver:
					case <-ctx.Done():
					}
					return 1, ctx.Err()
				})
				if err != nil {
					return task.None{}, err
				}
			}
			return task.None{}, nil
		})
		began.Add(1)
		return must(pays.Publish(t.Context(), app, task.None{}, task.PublishOptions{}))
	}
	ofTask, ofStep, endless := publish("task", time.Hour, 0), publish("step", 0, time.Hour), publish("endless", 0, 0)
	stop := workWith(t, app, client.WorkerOptions{Slots: 3})
	began.Wait()
	go stop()
	isBack := func(j api.Job) bool { return j.State != api.JobRunning }
	await(t, endless, isBack)
	close(graceIsOver)
	for _, job := range []task.Job[task.None]{ofTask, ofStep} {
		if await(t, job, isBack).State == api.JobDone {
			t.Error("a step has begun after the grace")
		}
	}
	work(t, app)
	must(ofTask.Result(t.Context()))
	must(ofStep.Result(t.Context()))
}

// Goal: a task's Chdir ends with its job, but not with that of another task.
func TestChdir(t *testing.T) {
	t.Chdir(t.TempDir())
	home, ctx := must(os.Getwd()), t.Context()
	app, _ := newApp(brokertest.Start(t).Client(), task.AppOptions{})
	where := task.Define[task.None, string]("where", task.Options{})
	where.Handle(app, func(context.Context, task.None) (string, error) { return os.Getwd() })
	ask := func() string {
		return must(must(where.Publish(ctx, app, task.None{}, task.PublishOptions{})).Result(ctx))
	}
	move := task.Define[task.None, string]("move", task.Options{})
	move.Handle(app, func(context.Context, task.None) (string, error) {
		must(0, os.Chdir("/"))
		ask()
		return os.Getwd()
	})
	work(t, app)
	moved := must(must(move.Publish(ctx, app, task.None{}, task.PublishOptions{})).Result(ctx))
	if got, want := fmt.Sprint(moved, ask()), fmt.Sprint("/", home); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
