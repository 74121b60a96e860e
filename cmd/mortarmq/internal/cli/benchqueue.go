package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// queueColumns are the columns of bench --queue.
var queueColumns = columnList("workers slots jobs_per_second jobs_min jobs_max group_per_second ratio ratio_min ratio_max e2e_p50_us e2e_p99_us")

// queueLatencyRate is how many jobs a second are published while their latency
// is measured.
const queueLatencyRate = 1000

// queueFigures are the results of all runs with one number of workers and
// slots.
type queueFigures struct {
	jobs, group []float64 // messages per second
	ratio       []float64
	latency     *hdrhistogram.Histogram // in microseconds
}

// benchQueue measures workers, each with a connection of its own. It publishes
// a backlog, and lets first a partitioned group and then the workers settle all
// of it. Then it measures the time from sending a PUB to calling the handler.
func benchQueue(ctx context.Context, c *call, o *benchOptions, cl *client.Client) error {
	loads, err := parseLoads("--queue", "WORKERSxSLOTS", o.queue)
	if err != nil {
		return err
	}
	if o.size < 8 || o.consume != "" {
		return usagef("--queue needs a --size of at least 8, and cannot be combined with --consume")
	}
	all := make([]queueFigures, len(loads))
	for i := range all {
		all[i].latency = hdrhistogram.New(1, 60_000_000, 3)
	}
	for run := range o.runs {
		for i, l := range loads {
			c.sayf("run %d of %d: %s with %s each", run+1, o.runs, plural(l.connections, "worker"), plural(l.inFlight, "slot"))
			if err := c.atLeader(ctx, func() error { return c.queueOnce(ctx, *o, l, &all[i], cl) }); err != nil {
				return err
			}
		}
	}
	t := c.tableOf(queueColumns)
	for i, l := range loads {
		f := &all[i]
		row := append([]any{l.connections, l.inFlight}, spread(f.jobs, 0)...)
		row = append(row, spread(f.group, 0)[0])
		row = append(row, spread(f.ratio, 2)...)
		t.row(append(row, f.latency.ValueAtQuantile(50), f.latency.ValueAtQuantile(99))...)
	}
	return t.print()
}

// queueOnce runs the measurements on a new topic and deletes it.
func (c *call) queueOnce(ctx context.Context, o benchOptions, l load, f *queueFigures, cl *client.Client) error {
	o.topic = fmt.Sprintf("%s-queue-%d", o.topic, time.Now().UnixNano())
	remove, err := c.benchTopic(ctx, cl, &o)
	if err != nil {
		return err
	}
	defer remove()
	var published publishFigures
	if _, err := c.benchLoad(ctx, &o, load{64, 16}, &published); err != nil {
		return err
	}

	group, err := c.openGroup(ctx, o.topic, min(int(o.partitions), wire.MaxGroupMembers))
	if err != nil {
		return err
	}
	groupRate, err := group.drain(ctx, int64(published.sent))
	group.close()
	if err != nil {
		return err
	}

	workers, err := c.openWorkers(ctx, o.topic, l)
	if err != nil {
		return err
	}
	defer workers.close()
	rate, err := workers.drain(ctx, int64(published.sent))
	if err != nil {
		return err
	}
	f.jobs = append(f.jobs, rate)
	f.group = append(f.group, groupRate)
	f.ratio = append(f.ratio, rate/groupRate)
	return c.publishPaced(ctx, &o, workers, queueLatencyRate, f.latency)
}

// openWorkers starts workers of the topic's default group.
func (c *call) openWorkers(ctx context.Context, topic string, l load) (*benchGroup, error) {
	run, stop := context.WithCancel(ctx)
	g := &benchGroup{stop: stop, reached: make(chan struct{}, 1)}
	g.target.Store(-1)
	var workers []*client.Worker
	for range l.connections {
		cl, err := c.dial(ctx)
		if err != nil {
			g.close()
			return nil, err
		}
		g.clients = append(g.clients, cl)
		w, err := cl.Worker(ctx, topic, client.WorkerOptions{MustExist: true, Slots: l.inFlight})
		if err != nil {
			g.close()
			return nil, err
		}
		workers = append(workers, w)
	}
	g.begun = time.Now()
	for _, w := range workers {
		g.wg.Go(func() { _ = w.Run(run, g.handle) }) // close ends it
	}
	return g, nil
}
