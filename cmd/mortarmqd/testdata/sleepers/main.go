// Command sleepers is a paced load of workflows in the queue "go". It also
// compiles against the last release. Its arguments are "work", or "publish" or
// "count" with a pause in milliseconds. It ends with its standard input.
// sleepers_test.go reads what it prints.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

type args struct {
	N int `json:"n"`
}

var sleeper = task.Define[args, task.None]("sleeper", task.Options{Queue: "go"})

func notedStep(ctx context.Context, n int, name string) error {
	token, err := task.Step(ctx, name, func(context.Context) (string, error) {
		fmt.Println("ran", n, name)
		return rand.Text(), nil
	})
	if err == nil {
		fmt.Println("told", n, name, token)
	}
	return err
}

func sleep(ctx context.Context, n int) error {
	if err := notedStep(ctx, n, "first"); err != nil {
		return err
	}
	if err := task.Wait(ctx, "nap", time.Second); err != nil {
		return err
	}
	if err := notedStep(ctx, n, "second"); err != nil {
		return err
	}
	if n%10 == 0 {
		if _, _, err := task.WaitForSignal[bool](ctx, "wake", task.SignalOptions{Timeout: 24 * time.Hour}); err != nil {
			return err
		}
	}
	fmt.Println("done", n)
	return nil
}

func repeat(publish func(n int) error) {
	pause, err := time.ParseDuration(os.Args[2] + "ms")
	check(err)
	for n := 0; ; n++ {
		check(publish(n))
		fmt.Println("published", n, time.Now().UnixMilli())
		time.Sleep(pause)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ",")})
	check(err)
	app := task.NewApp(c, task.AppOptions{})
	switch os.Args[1] {
	case "work":
		sleeper.Handle(app, func(ctx context.Context, a args) (task.None, error) { return task.None{}, sleep(ctx, a.N) })
		check(app.Work(ctx, client.WorkerOptions{Slots: 8}))
	case "publish":
		repeat(func(n int) error {
			_, err := sleeper.Publish(ctx, app, args{n}, task.PublishOptions{Unique: fmt.Sprint(n)})
			return err
		})
	case "count":
		p, err := c.Producer(ctx, "t", client.ProducerOptions{})
		check(err)
		repeat(func(n int) error {
			_, err := p.Publish(ctx, client.Message{Key: []byte("k"), Value: fmt.Append(nil, n)})
			return err
		})
	}
}
