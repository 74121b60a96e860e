//go:build linux || darwin

package cli

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// dialForDelay connects to whichever node leads.
func dialForDelay(ctx context.Context, b *broker) *client.Client {
	cl, err := client.Dial(ctx, client.Options{Addrs: strings.Split(strings.Trim(b.env["MORTARMQ_ADDR"], ","), ","), DialTimeout: time.Minute})
	if err != nil {
		b.t.Fatal(err)
	}
	return cl
}

// checkDelayOver has the command line and Go publish with delays, and consumes
// after an interruption. It checks only that nothing is early: a busy machine
// cannot break that.
func checkDelayOver(t *testing.T, b *broker, interrupt func()) {
	const delay = 1500 * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	b.eventually("topics create t --partitions 1")
	b.eventually("pub t --key never --delay 30d")
	b.eventually("pub t --key now")
	if out, code := b.run("sub t --group before --count 1 --json"); code == exitOK && !strings.Contains(out, `"now"`) { // an election may fail it
		t.Fatal(out)
	}
	begin := time.Now()
	b.eventually("pub t --key shell --delay " + delay.String())
	cl := dialForDelay(ctx, b)
	p, err := cl.Producer(ctx, "t", client.ProducerOptions{})
	if err == nil {
		_, err = p.Publish(ctx, client.Message{Key: []byte("go"), Delay: delay})
	}
	if cl.Close(); err != nil {
		t.Fatal(err)
	}

	interrupt()
	cl = dialForDelay(ctx, b)
	defer cl.Close()
	var came sync.Map
	for _, group := range []string{"after", "before"} {
		c, err := cl.Consumer(ctx, "t", group, client.ConsumerOptions{StrictOrder: true})
		if err != nil {
			t.Fatal(err)
		}
		go c.Run(ctx, func(_ context.Context, d *client.Delivery) error {
			came.LoadOrStore(group+" "+string(d.Key), time.Since(begin))
			return nil
		})
	}
	for _, group := range []string{"after", "before"} {
		for _, ok := came.Load(group + " go"); !ok && ctx.Err() == nil; _, ok = came.Load(group + " go") {
			time.Sleep(10 * time.Millisecond)
		}
		b.eventually("explain t 0 --group "+group, "holds\tdelayed\n", "message 1 is due in 259")
		for key, comes := range map[string]bool{"shell": true, "go": true, "never": false} {
			if after, ok := came.Load(group + " " + key); ok != comes || ok && after.(time.Duration) < delay {
				t.Errorf("group %s: %s came after %v", group, key, after)
			}
		}
	}
}

// Goal: delays outlast a restart.
func TestDelayOverRestart(t *testing.T) {
	t.Parallel()
	b, restart := startRestartable(t)
	if out, code := b.run("pub t --delay 213504d"); code != exitUsage { // 2^64 ns and 25 minutes
		t.Fatal(code, out)
	}
	if out, code := b.run("pub t --delay 9601h"); code != exitUsage {
		t.Errorf("exit %d: %s", code, out)
	}
	checkDelayOver(t, b, restart)
}

// Goal: delays outlast the leader that took them.
func TestDelayOverFailover(t *testing.T) {
	t.Parallel()
	all, nodes := startCluster(t)
	all.eventually("leader get", "healthy")
	all.eventually("leader transfer --to 3", "3\t")
	checkDelayOver(t, all, nodes[2].stop)
}
