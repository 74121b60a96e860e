//go:build linux || darwin

package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: settings that are changed under a running consumer have their effects
// at once, after a failover, and after a restart of all nodes. With the
// broker's own values no message here would ever become a dead letter.
func TestSettingsSurvive(t *testing.T) {
	testtime.Slow(t, "it runs real processes for seconds")
	t.Parallel()
	if testing.Short() {
		t.Skip("three processes")
	}
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := newTestCluster(t, nil)
	c.flags = []string{"--delivery-lease-ms=3600000", "--retry-backoff-base-ms=3600000", "--retry-backoff-max-ms=3600000"}
	c.heal()
	c.healthy()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cl, err := client.Dial(ctx, client.Options{Addrs: c.addrs(), DialTimeout: time.Minute})
	check(nil, err)
	defer cl.Close()
	check(cl.Declare(ctx, "t", 1))
	producer, err := cl.Producer(ctx, "t", client.ProducerOptions{})
	check(nil, err)
	consume := func(topic string, h client.Handler) {
		s, err := cl.Consumer(ctx, topic, topic, client.ConsumerOptions{NoRenew: true, PartitionHandlers: 8})
		check(nil, err)
		running.Go(func() { _ = s.Run(ctx, h) }) // it ends with the test
	}
	var dead atomic.Uint64 // a bit for each sequence
	consume("t", func(_ context.Context, d *client.Delivery) error {
		for d.Attempt > 1 && dead.Load()&(1<<d.Sequence) == 0 && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond) // its lease runs out
		}
		return errors.New("failed")
	})
	consume("t.dlq", func(_ context.Context, d *client.Delivery) error {
		dead.Or(1 << d.Sequence)
		return nil
	})
	defer cancel() // before Close, for the handlers
	a, err := admin.New(admin.Options{Addrs: []string{c.nodes[0].admin, c.nodes[1].admin, c.nodes[2].admin}})
	check(nil, err)
	c.until("the settings are changed", func() bool {
		_, ofTopic := a.SetTopic(ctx, "t", admin.Changes{"delivery_lease_ms": "500ms", "retry_backoff_base_ms": "100", "message_max_bytes": "10"})
		_, ofGroup := a.SetGroup(ctx, "t", admin.Changes{"delivery_max_attempts": "2"})
		return ofTopic == nil && ofGroup == nil
	})
	for _, fault := range []func(){
		func() {},
		func() { c.end(syscall.SIGTERM, c.healthy()) },
		func() { c.heal(); c.end(syscall.SIGKILL, 0, 1, 2); c.heal() },
	} {
		fault()
		r, err := producer.Publish(ctx, client.Message{Value: make([]byte, 10)})
		check(nil, err)
		if _, err := producer.Publish(ctx, client.Message{Value: make([]byte, 11)}); !errors.Is(err, &client.Error{Code: wire.CodeMutationNotPackable}) {
			t.Fatalf("a message that is too large: %v", err)
		}
		c.until("a dead letter", func() bool { return dead.Load()&(1<<r.Sequence) != 0 })
	}
}
