//go:build linux || darwin

package brokertest_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
)

// Goal: jobs of one key run in order, over a lease that runs out, while another
// key goes on.
func TestQueueByKey(t *testing.T) {
	c := brokertest.Start(t, "retry_backoff_base_ms=100").Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := c.DeclareQueue(ctx, "jobs", client.QueueOptions{OrderByKey: true}); err != nil {
		t.Fatal(err)
	}
	p, err := c.Producer(ctx, "jobs", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, job := range []string{"a1", "a2", "b1", "a2", "a3"} {
		if _, err := p.Publish(ctx, client.Message{Key: []byte(job[:1]), Value: []byte(job), ID: job}); err != nil {
			t.Fatal(err)
		}
	}

	receive := func(want string, opt client.ReceiveOptions) []*client.Delivery {
		t.Helper()
		opt.Max = 10
		all, err := c.Receive(ctx, "jobs", opt)
		got := ""
		for _, d := range all {
			got += fmt.Sprintf("%s/%d ", d.Value, d.Attempt)
		}
		if err != nil || got != want {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
		return all
	}
	first := receive("a1/1 b1/1 ", client.ReceiveOptions{})
	receive("", client.ReceiveOptions{})
	if err := c.Extend(ctx, first[0].Receipt, time.Millisecond); err != nil {
		t.Fatal(err)
	}
	receive("a1/2 a2/1 a3/1 ", client.ReceiveOptions{Wait: time.Minute, KeyRuns: true})
	if err := c.Ack(ctx, first[0].Receipt); err == nil {
		t.Fatal("an old receipt has settled a newer delivery")
	}
	if err := c.Ack(ctx, first[1].Receipt); err != nil {
		t.Fatal(err)
	}
}
