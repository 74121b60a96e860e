package cli

import (
	"context"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
)

// consumeColumns are the columns of bench --consume.
var consumeColumns = columnList("members publish_per_second consume_per_second consume_min consume_max ratio ratio_min ratio_max e2e_p50_us e2e_p99_us")

// consumeFigures are the results of all runs with one number of members.
type consumeFigures struct {
	members          int
	publish, consume []float64 // messages per second
	ratio            []float64
	latency          *hdrhistogram.Histogram // in microseconds
}

// benchConsume measures consumer groups. For each number of members it
// publishes a backlog and lets the group consume it, with an ACK for each
// message. Then it publishes at half the consuming rate while the group
// consumes. That gives the latency from sending the PUB to reading the MSG.
func benchConsume(ctx context.Context, c *call, o *benchOptions, cl *client.Client) error {
	var all []consumeFigures
	for _, s := range strings.Split(o.consume, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(s))
		if err != nil || n < 1 || n > 10 {
			return usagef("--consume: %q is not a list of 1 to 10 members", o.consume)
		}
		all = append(all, consumeFigures{members: n, latency: hdrhistogram.New(1, 60_000_000, 3)})
	}
	if o.size < 8 {
		return usagef("--size must be at least 8 with --consume")
	}
	for run := range o.runs {
		for i := range all {
			f := &all[i]
			c.sayf("run %d of %d: %s", run+1, o.runs, plural(f.members, "member"))
			err := c.atLeader(ctx, func() error {
				return c.consumeOnce(ctx, o, f, cl, fmt.Sprintf("%s-consume-%d-%d-%d", o.topic, time.Now().UnixNano(), f.members, run))
			})
			if err != nil {
				return err
			}
		}
	}
	t := c.tableOf(consumeColumns)
	for i := range all {
		f := &all[i]
		row := []any{f.members, spread(f.publish, 0)[0]}
		row = append(row, spread(f.consume, 0)...)
		row = append(row, spread(f.ratio, 2)...)
		row = append(row, f.latency.ValueAtQuantile(50), f.latency.ValueAtQuantile(99))
		t.row(row...)
	}
	return t.print()
}

// consumeOnce runs both measurements on a new topic and deletes it.
func (c *call) consumeOnce(ctx context.Context, o *benchOptions, f *consumeFigures, cl *client.Client, topic string) error {
	own := *o
	own.topic = topic
	remove, err := c.benchTopic(ctx, cl, &own)
	if err != nil {
		return err
	}
	defer remove()
	var published publishFigures
	rate, err := c.benchLoad(ctx, &own, load{64, 16}, &published)
	if err != nil {
		return err
	}
	g, err := c.openGroup(ctx, topic, f.members)
	if err != nil {
		return err
	}
	defer g.close()
	consumed, err := g.drain(ctx, int64(published.sent))
	if err != nil {
		return err
	}
	f.publish = append(f.publish, rate)
	f.consume = append(f.consume, consumed)
	f.ratio = append(f.ratio, consumed/rate)
	return c.publishPaced(ctx, &own, g, consumed/2, f.latency)
}

// benchGroup is a consumer group whose members are in this process, each with
// its own connection.
type benchGroup struct {
	clients   []*client.Client
	wg        sync.WaitGroup
	stop      context.CancelFunc
	settled   atomic.Int64
	target    atomic.Int64
	reached   chan struct{}
	mu        sync.Mutex // guards latency
	latency   *hdrhistogram.Histogram
	measuring atomic.Bool
	begun     time.Time
}

// openGroup starts a group with the given number of members, which begin to
// consume at once.
func (c *call) openGroup(ctx context.Context, topic string, members int) (*benchGroup, error) {
	run, stop := context.WithCancel(ctx)
	g := &benchGroup{stop: stop, reached: make(chan struct{}, 1)}
	g.target.Store(-1)
	var consumers []*client.Consumer
	for range members {
		cl, err := c.dial(ctx)
		if err != nil {
			g.close()
			return nil, err
		}
		g.clients = append(g.clients, cl)
		s, err := cl.Consumer(ctx, topic, topic, client.ConsumerOptions{MustExist: true, CreditCount: 8192, CreditBytes: 32 << 20})
		if err != nil {
			g.close()
			return nil, err
		}
		consumers = append(consumers, s)
	}
	g.begun = time.Now()
	for _, s := range consumers {
		g.wg.Go(func() { _ = s.Run(run, g.handle) }) // close ends it
	}
	return g, nil
}

func (g *benchGroup) handle(_ context.Context, d *client.Delivery) error {
	if g.measuring.Load() {
		sent := int64(binary.BigEndian.Uint64(d.Value))
		g.mu.Lock()
		_ = g.latency.RecordValue(min(max(1, (time.Now().UnixNano()-sent)/1000), 60_000_000))
		g.mu.Unlock()
	}
	if g.settled.Add(1) == g.target.Load() {
		g.reached <- struct{}{}
	}
	return nil
}

// drain waits until n messages have been handled and returns the messages per
// second.
func (g *benchGroup) drain(ctx context.Context, n int64) (float64, error) {
	g.target.Store(n)
	if g.settled.Load() < n {
		select {
		case <-g.reached:
		case <-ctx.Done():
			return 0, errInterrupted
		}
	}
	return float64(n) / time.Since(g.begun).Seconds(), nil
}

func (g *benchGroup) close() {
	g.stop()
	g.wg.Wait()
	for _, cl := range g.clients {
		cl.Close()
	}
}

// publishPaced publishes at the given rate for the duration of a run and waits
// until all messages have been consumed. Each message begins with the time at
// which it was sent.
func (c *call) publishPaced(ctx context.Context, o *benchOptions, g *benchGroup, rate float64, into *hdrhistogram.Histogram) error {
	g.latency = into
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	p, err := cl.Producer(ctx, o.topic, client.ProducerOptions{})
	if err != nil {
		return err
	}
	total := int64(rate * o.seconds)
	g.target.Store(g.settled.Load() + total)
	g.measuring.Store(true)
	value, headers := make([]byte, o.size), benchHeaders(o.headerBytes)
	begin := time.Now()
	for i := range total {
		if due := begin.Add(time.Duration(float64(i) / rate * float64(time.Second))); time.Until(due) > 200*time.Microsecond {
			if sleepUntil(ctx, due) != nil {
				return errInterrupted
			}
		}
		binary.BigEndian.PutUint64(value, uint64(time.Now().UnixNano()))
		if err := p.PublishAsync(ctx, client.Message{Value: value, Headers: headers}, nil); err != nil {
			return err
		}
	}
	if err := p.Close(ctx); err != nil {
		return err
	}
	select {
	case <-g.reached:
		return nil
	case <-ctx.Done():
		return errInterrupted
	}
}
