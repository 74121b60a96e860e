// Command workflows is the worker of the queue "go", beside those of the other
// languages in this directory. Each runs the same workflow, with its children
// in the queue that the argument other names.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

type order struct {
	N     int    `json:"n"`
	Other string `json:"other,omitempty"`
}

var double = task.Define[order, int]("double", task.Options{Queue: "go"})

func fulfil(ctx context.Context, o order) (int, error) {
	charge, err := task.Step(ctx, "charge", func(context.Context) (string, error) {
		fmt.Println("ran", o.N)
		return rand.Text(), nil
	})
	if err != nil {
		return 0, err
	}
	fmt.Println("told", o.N, charge)
	other := task.ChildOptions{PublishOptions: task.PublishOptions{Queue: o.Other}}
	labels, err := double.Map(ctx, "labels", []order{{N: 1}, {N: 2}, {N: 3}}, other)
	if err != nil {
		return 0, err
	}
	digits, err := double.Call(ctx, "invoice", order{N: o.N}, other)
	if err != nil {
		return 0, err
	}
	for label, err := range labels {
		if err != nil {
			return 0, err
		}
		digits = 10*digits + label
	}
	last, _, err := task.WaitForSignal[int](ctx, "delivered", task.SignalOptions{Timeout: time.Hour})
	if err != nil {
		return 0, err
	}
	return 10*digits + last, task.Wait(ctx, "cool-off", 100*time.Millisecond)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c, err := client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	app := task.NewApp(c, task.AppOptions{})
	double.Handle(app, func(_ context.Context, o order) (int, error) { return 2 * o.N, nil })
	task.Define[order, int]("fulfil", task.Options{Queue: "go"}).Handle(app, fulfil)
	if err := app.Work(ctx, client.WorkerOptions{Slots: 8}); ctx.Err() == nil {
		log.Fatal(err)
	}
}
