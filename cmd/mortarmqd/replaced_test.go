//go:build linux || darwin

package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// declared makes topics on a broker, in this order.
func declared(ctx context.Context, t *testing.T, p *process, topics ...string) {
	t.Helper()
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{p.client}, DialTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for _, topic := range topics {
		if _, err := cl.Declare(ctx, topic, 4); err != nil {
			t.Fatal(err)
		}
	}
}

// producing returns a client of a broker with a producer of orders. The end of
// the test closes it.
func producing(ctx context.Context, t *testing.T, p *process) (*client.Client, *client.Producer) {
	t.Helper()
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{p.client}, DialTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	orders, err := cl.Producer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return cl, orders
}

// contents returns the values of a topic, sorted.
func (p *process) contents(topic string) (values []string) {
	p.t.Helper()
	for _, records := range p.log(topic) {
		for i := range records {
			values = append(values, string(records[i].Value))
		}
	}
	slices.Sort(values)
	return values
}

// Goal: another data directory takes the broker's place, in which the topics
// have each other's ids. An old producer's publishes go to the topic of their
// name, and an old consumer gets that topic's messages.
func TestTopicsSwapped(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	dirs := [2]string{t.TempDir(), t.TempDir()}
	run := func(dir, addr string) *process {
		return start(t, "--data-dir", dir, "--listen-client", addr, "--listen-admin", "127.0.0.1:0")
	}
	other := run(dirs[1], "127.0.0.1:0")
	declared(ctx, t, other, "billing", "orders")
	if code := other.term(); code != 0 {
		t.Fatalf("exit %d", code)
	}
	p := run(dirs[0], testkit.FreeAddr(t))
	declared(ctx, t, p, "orders", "billing")
	cl, orders := producing(ctx, t, p)
	publish := func(value string) {
		t.Helper()
		if _, err := orders.Publish(ctx, client.Message{Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
	}
	got := make(chan string, 10)
	c, err := cl.Consumer(ctx, "orders", "g", client.ConsumerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	go c.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		if d.Time.IsZero() {
			t.Error("a message without its time")
		}
		got <- string(d.Value)
		return nil
	})
	publish("before")
	if v := <-got; v != "before" {
		t.Fatal(v)
	}
	addr := p.client
	p.kill()
	p = run(dirs[1], addr)
	p.serving()
	publish("after")
	if v := <-got; v != "after" {
		t.Fatal(v)
	}
	if in, also := p.contents("orders"), p.contents("billing"); !slices.Equal(in, []string{"after"}) || len(also) > 0 {
		t.Fatalf("orders %q, billing %q", in, also)
	}
}

// Goal: after a topic was deleted and declared again, an old producer publishes
// to the new one, which can be consumed. Between the two a publish fails and
// does not make the topic.
func TestTopicMadeAnew(t *testing.T) {
	testtime.Slow(t, "it runs real processes for seconds")
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	declared(ctx, t, p, "first", "orders")
	cl, orders := producing(ctx, t, p)
	if _, err := orders.Publish(ctx, client.Message{Value: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	for _, gap := range []bool{true, false} {
		if was, err := cl.DeleteTopic(ctx, "orders"); err != nil || !was {
			t.Fatal(was, err)
		}
		if gap {
			if _, err := orders.Publish(ctx, client.Message{Value: []byte("nowhere")}); !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrOutcomeUnknown) {
				t.Fatal(err)
			}
		}
		if topic, err := cl.Declare(ctx, "orders", 3); err != nil || !topic.Created {
			t.Fatal(topic, err)
		}
		if _, err := orders.Publish(ctx, client.Message{Value: []byte("b")}); err != nil || orders.Partitions() != 3 {
			t.Fatal(orders.Partitions(), err)
		}
		if in := p.contents("orders"); !slices.Equal(in, []string{"b"}) {
			t.Fatalf("orders %q", in)
		}
	}
	got := make(chan string, 10)
	c, err := cl.Consumer(ctx, "orders", "g", client.ConsumerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	go c.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		got <- string(d.Value)
		return nil
	})
	if v := <-got; v != "b" {
		t.Fatal(v)
	}
}

// Goal: a message of 16 MiB, and those before and after it, reach a consumer
// that has default options.
func TestLargestMessage(t *testing.T) {
	testtime.Heavy(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0")
	cl, orders := producing(ctx, t, p)
	sizes := []int{10, 16<<20 - 1<<10, 3 << 20, 20, 2<<20 + 1, 30}
	for _, n := range sizes {
		if _, err := orders.Publish(ctx, client.Message{Value: make([]byte, n), Partition: client.InPartition(1)}); err != nil {
			t.Fatal(err)
		}
	}
	got := make(chan int, len(sizes))
	c, err := cl.Consumer(ctx, "orders", "g", client.ConsumerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		done <- c.Run(ctx, func(_ context.Context, d *client.Delivery) error {
			got <- len(d.Value)
			return nil
		})
	}()
	for _, n := range sizes {
		select {
		case m := <-got:
			if m != n {
				t.Fatalf("%d bytes, want %d", m, n)
			}
		case err := <-done:
			t.Fatal(err)
		}
	}
	if err := c.Stop(ctx); err != nil {
		t.Fatal(err)
	}
}
