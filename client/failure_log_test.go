//go:build linux || darwin

package client_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
)

// Goal: without OnError, a flood of failures gets a line for the first one, one
// for panics and one for deaths. With OnError it gets none.
func TestFailuresAreLogged(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for want, onError := range map[int]func(*client.Delivery, error){1: nil, 0: func(*client.Delivery, error) {}} {
		for _, kind := range []string{"worker", "consumer"} {
			var log strings.Builder // the handler has a mutex, and Run waits for all calls
			slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
			runFailingHandler(t, kind, onError)
			for _, line := range []string{"a handler has failed", "a handler has panicked", "becomes a dead letter"} {
				if got := strings.Count(log.String(), line); got != want {
					t.Errorf("%s: got %q %d times, want %d:\n%s", kind, line, got, want, &log)
				}
			}
		}
	}
}

func runFailingHandler(t *testing.T, kind string, onError func(*client.Delivery, error)) {
	q := &queue{Client: brokertest.Start(t).Client(), t: t, ctx: t.Context()}
	_, err := q.Declare(q.ctx, "jobs", 1)
	q.check(err)
	q.producer, err = q.Producer(q.ctx, "jobs", client.ProducerOptions{})
	q.check(err)
	q.publish("release", "fail", "fail", "panic", "panic", "reject", "reject", "end")

	ctx, stop := context.WithCancel(q.ctx)
	defer stop()
	var seen sync.Map
	handler := func(_ context.Context, d *client.Delivery) error {
		_, isRepeat := seen.LoadOrStore(d.Sequence, true)
		switch value := string(d.Value); {
		case isRepeat:
		case value == "panic":
			panic("oops")
		case value == "end":
			stop()
		default:
			return map[string]error{"release": client.Release(nil), "fail": errors.New("down"), "reject": client.Reject(nil)}[value]
		}
		return nil
	}
	var runner interface {
		Run(context.Context, client.Handler) error
	}
	if kind == "worker" {
		runner, err = q.Worker(ctx, "jobs", client.WorkerOptions{Group: "all", OnError: onError})
	} else {
		runner, err = q.Consumer(ctx, "jobs", "all", client.ConsumerOptions{OnError: onError})
	}
	q.check(err)
	if err := runner.Run(ctx, handler); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}
