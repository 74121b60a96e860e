package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/bench"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire"
)

type benchOptions struct {
	loads       string
	size        int
	headerBytes int
	seconds     float64
	runs        int
	topic       string
	partitions  uint16
	deviceDir   string
	consume     string
	queue       string
}

func benchFlags(f *pflag.FlagSet, c *call) {
	o := &benchOptions{}
	c.values = o
	f.StringVar(&o.loads, "loads", "1x1,16x1,64x1,64x16", "loads to measure, each as CONNECTIONSxINFLIGHT: connections and requests in flight on each")
	o.size = 1024
	f.Var((*units.SizeFlag)(&o.size), "size", "size of a message in bytes")
	f.Var((*units.SizeFlag)(&o.headerBytes), "header-bytes", "size of the headers of a message in bytes, in addition to --size")
	f.Float64Var(&o.seconds, "seconds", 3, "duration of each measurement in seconds, after half a second of warm-up")
	f.IntVar(&o.runs, "runs", 5, "number of times that every measurement is repeated")
	f.StringVar(&o.topic, "topic", "bench", "topic to publish to; if it does not exist, it is created and removed at the end")
	f.Uint16Var(&o.partitions, "partitions", 4, "partitions of the topic")
	f.StringVar(&o.deviceDir, "device-dir", "", "directory on the broker's file system in which to measure the device's limit with each load")
	f.StringVar(&o.consume, "consume", "", "measure consuming instead, with these numbers of members, such as 1,4")
	f.StringVar(&o.queue, "queue", "", "measure workers of a queue instead, each load as WORKERSxSLOTS, such as 16x256")
}

// parseLoads parses value, a comma-separated list of loads such as 64x16. flag
// and form (such as WORKERSxSLOTS) are used in the error message.
func parseLoads(flag, form, value string) ([]bench.Load, error) {
	var loads []bench.Load
	for _, s := range strings.Split(value, ",") {
		a, b, ok := strings.Cut(strings.TrimSpace(s), "x")
		conns, err1 := strconv.Atoi(a)
		flight, err2 := strconv.Atoi(b)
		if !ok || err1 != nil || err2 != nil || conns < 1 || conns > 10000 || flight < 1 || flight > wire.MaxUnansweredRequests {
			return nil, usagef("%s: %q is not a load such as 64x16 (%s)", flag, s, form)
		}
		loads = append(loads, bench.Load{Connections: conns, InFlight: flight})
	}
	return loads, nil
}

func (o *benchOptions) parse() ([]bench.Load, error) {
	loads, err := parseLoads("--loads", "CONNECTIONSxINFLIGHT", o.loads)
	if err != nil {
		return nil, err
	}
	switch {
	case o.size < 0 || o.size > wire.MaxValueLen:
		return nil, usagef("--size must be 0 to %d", wire.MaxValueLen)
	case o.headerBytes != 0 && (o.headerBytes < bench.HeaderMin || o.headerBytes > min(wire.MaxHeadersLen, wire.MaxValueLen-o.size)):
		return nil, usagef("--header-bytes must be 0 or %d to %d, and with --size at most %d", bench.HeaderMin, wire.MaxHeadersLen, wire.MaxValueLen)
	case o.seconds <= 0 || o.runs < 1:
		return nil, usagef("--seconds and --runs must be positive")
	case o.partitions < 1 || o.partitions > wire.MaxPartitions:
		return nil, usagef("--partitions must be 1 to %d", wire.MaxPartitions)
	}
	return loads, nil
}

var benchCommand = command{name: "bench", summary: "measure durable publishing and compare it with the device's limit", run: runBench, flags: benchFlags,
	columns: columnList("connections in_flight per_second per_second_min per_second_max p50_us p99_us p999_us ratio ratio_min ratio_max"),
	details: "With --consume: " + strings.Join(consumeColumns, ", ") + ".\nWith --queue: " + strings.Join(queueColumns, ", ") + "."}

// runBench measures every load several times and prints the medians with their
// range.
func runBench(ctx context.Context, c *call) error {
	o := c.values.(*benchOptions)
	loads, err := o.parse()
	if err != nil {
		return err
	}
	// The client library has the best error texts for a wrong address or token.
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	if o.queue != "" {
		return benchQueue(ctx, c, o, cl)
	}
	if o.consume != "" {
		return benchConsume(ctx, c, o, cl)
	}
	return benchPublish(ctx, c, o, cl, loads)
}

// benchPublish measures publishing. With --device-dir, it also measures the
// sync rate of the storage device right before and after each run.
func benchPublish(ctx context.Context, c *call, o *benchOptions, cl *client.Client, loads []bench.Load) error {
	var dev *bench.Device
	if o.deviceDir != "" {
		file, err := os.CreateTemp(o.deviceDir, ".mortarmq-bench-*")
		if err != nil {
			return usagef("--device-dir: %v", err)
		}
		if dev, err = bench.NewDevice(file); err != nil {
			return err
		}
		defer dev.Close()
	}
	remove, err := c.benchTopic(ctx, cl, o.topic, o.partitions)
	if err != nil {
		return err
	}
	defer remove()
	all := bench.NewFigures(len(loads))
	limits := make([][]float64, len(loads)) // the device's syncs per second, by load and run
	for run := range o.runs {
		for i, l := range loads {
			c.sayf("run %d of %d: %s, %d in flight on each", run+1, o.runs, plural(l.Connections, "connection"), l.InFlight)
			before, err := measureDevice(dev)
			if err != nil {
				return err
			}
			err = c.atLeader(ctx, o, func(r *bench.Run) error { return r.Publish(ctx, l, &all[i]) })
			if err != nil {
				return err
			}
			after, err := measureDevice(dev)
			if err != nil {
				return err
			}
			if dev != nil {
				limits[i] = append(limits[i], (before+after)/2)
			}
		}
	}
	return c.printBench(loads, all, limits)
}

func measureDevice(d *bench.Device) (float64, error) {
	if d == nil {
		return 0, nil
	}
	return d.Measure(500 * time.Millisecond)
}

func (c *call) printBench(loads []bench.Load, all []bench.Figures, limits [][]float64) error {
	t := c.table()
	for i, l := range loads {
		f := &all[i]
		row := []any{l.Connections, l.InFlight}
		row = append(row, spread(f.Published, 0)...)
		for _, q := range []float64{50, 99, 99.9} {
			row = append(row, f.Latency.ValueAtQuantile(q))
		}
		row = append(row, spread(ratios(f.Published, limits[i]), 2)...)
		t.row(row...)
	}
	if device := slices.Concat(limits...); len(device) > 0 {
		d := spread(device, 0)
		c.sayf("device: %s overwrites of 4 KiB with fdatasync per second (%s to %s)", d[0], d[1], d[2])
	}
	return t.print()
}

// consumeColumns are the columns of bench --consume.
var consumeColumns = columnList("members publish_per_second consume_per_second consume_min consume_max ratio ratio_min ratio_max e2e_p50_us e2e_p99_us")

// benchConsume measures consumer groups.
func benchConsume(ctx context.Context, c *call, o *benchOptions, cl *client.Client) error {
	var sizes []int
	for _, s := range strings.Split(o.consume, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(s))
		if err != nil || n < 1 || n > 10 {
			return usagef("--consume: %q is not a list of 1 to 10 members", o.consume)
		}
		sizes = append(sizes, n)
	}
	if o.size < 8 {
		return usagef("--size must be at least 8 with --consume")
	}
	all := bench.NewFigures(len(sizes))
	for run := range o.runs {
		for i, members := range sizes {
			f := &all[i]
			c.sayf("run %d of %d: %s", run+1, o.runs, plural(members, "member"))
			err := c.atLeader(ctx, o, func(r *bench.Run) error {
				r.Topic = fmt.Sprintf("%s-consume-%d-%d-%d", o.topic, time.Now().UnixNano(), members, run)
				return c.withBenchTopic(ctx, cl, r, func() error { return r.Consume(ctx, members, f) })
			})
			if err != nil {
				return err
			}
		}
	}
	t := c.tableOf(consumeColumns)
	for i, members := range sizes {
		f := &all[i]
		row := []any{members, spread(f.Published, 0)[0]}
		row = append(row, spread(f.Consumed, 0)...)
		row = append(row, spread(ratios(f.Consumed, f.Published), 2)...)
		row = append(row, f.Latency.ValueAtQuantile(50), f.Latency.ValueAtQuantile(99))
		t.row(row...)
	}
	return t.print()
}

// queueColumns are the columns of bench --queue.
var queueColumns = columnList("workers slots jobs_per_second jobs_min jobs_max group_per_second ratio ratio_min ratio_max e2e_p50_us e2e_p99_us")

// benchQueue measures workers, and compares them with a consumer group.
func benchQueue(ctx context.Context, c *call, o *benchOptions, cl *client.Client) error {
	loads, err := parseLoads("--queue", "WORKERSxSLOTS", o.queue)
	if err != nil {
		return err
	}
	if o.size < 8 || o.consume != "" {
		return usagef("--queue needs a --size of at least 8, and cannot be combined with --consume")
	}
	all := bench.NewFigures(len(loads))
	for run := range o.runs {
		for i, l := range loads {
			c.sayf("run %d of %d: %s with %s each", run+1, o.runs, plural(l.Connections, "worker"), plural(l.InFlight, "slot"))
			err := c.atLeader(ctx, o, func(r *bench.Run) error {
				r.Topic = fmt.Sprintf("%s-queue-%d", o.topic, time.Now().UnixNano())
				return c.withBenchTopic(ctx, cl, r, func() error {
					// Once the topic has the other group, it would stay a log.
					if _, err := cl.DeclareQueue(ctx, r.Topic, client.QueueOptions{}); err != nil {
						return err
					}
					return r.Work(ctx, l, &all[i])
				})
			})
			if err != nil {
				return err
			}
		}
	}
	t := c.tableOf(queueColumns)
	for i, l := range loads {
		f := &all[i]
		row := append([]any{l.Connections, l.InFlight}, spread(f.Worked, 0)...)
		row = append(row, spread(f.Consumed, 0)[0])
		row = append(row, spread(ratios(f.Worked, f.Consumed), 2)...)
		t.row(append(row, f.Latency.ValueAtQuantile(50), f.Latency.ValueAtQuantile(99))...)
	}
	return t.print()
}

// After a change of leader, a measurement is restarted at most benchRepeatsMax
// times. Each restart first waits benchRepeatPause for the election.
const (
	benchRepeatsMax  = 3
	benchRepeatPause = 500 * time.Millisecond
)

// atLeader calls measure with a Run that is directed at the leader. The load
// generator does not follow a change of leader, and a failover would distort
// its results. So after a failover, atLeader restarts the measurement at the
// node that the client library finds.
func (c *call) atLeader(ctx context.Context, o *benchOptions, measure func(*bench.Run) error) error {
	addrs, err := c.addrList()
	if err != nil {
		return err
	}
	for repeats := 0; ; repeats++ {
		r := &bench.Run{Addr: addrs[0], Dial: c.dial, Topic: o.topic, Partitions: o.partitions, Size: o.size, HeaderBytes: o.headerBytes, Seconds: o.seconds}
		if len(addrs) > 1 || repeats > 0 {
			r.ConnectFlags = wire.FlagConnectRelay // the library may have reached the leader through a follower
			if r.Addr, err = c.leaderAddr(ctx, addrs); err != nil {
				return err
			}
		}
		if r.Token, err = c.token(ctx); err != nil {
			return err
		}
		r.TLS = c.credentials.tlsConfig()
		err = measure(r)
		if errors.As(err, new(bench.NoBrokerError)) {
			err = noBrokerError{err}
		}
		var refused bench.RefusedError
		errors.As(err, &refused)
		info, _ := refused.Code.Info()
		gone := errors.As(err, new(noBrokerError)) || refused.Code == wire.CodeMetadataReadOnly
		if repeats == benchRepeatsMax || info.Retry != wire.RetryLeader && !(gone && len(addrs) > 1) {
			return err
		}
		c.notef("%s; measuring again at the leader", errorText(err))
		if sleepUntil(ctx, time.Now().Add(benchRepeatPause)) != nil {
			return errInterrupted
		}
	}
}

// leaderAddr returns the address at which the library reaches the leader.
func (c *call) leaderAddr(ctx context.Context, addrs []string) (string, error) {
	token, err := c.token(ctx)
	if err != nil {
		return "", err
	}
	found := make(chan string, 1)
	o := client.Options{Addrs: addrs, Token: token, TLS: c.credentials.tlsConfig(), DialTimeout: dialTimeout}
	o.OnConnection = func(addr string, err error) {
		if err == nil && len(found) == 0 {
			found <- addr
		}
	}
	cl, err := client.Dial(ctx, o)
	if err != nil {
		return "", err
	}
	defer cl.Close()
	select {
	case addr := <-found:
		return addr, nil
	case <-ctx.Done():
		return "", errInterrupted
	}
}

// benchRemoveTimeout limits the removal of the benchmark's topic.
const benchRemoveTimeout = 2 * time.Second

// benchTopic creates the topic to publish to. It returns a function that
// removes the topic, which also works after an interrupt. A topic that existed
// before is not removed. benchTopic checks for an existing topic with a
// separate request, because the response to DECLARE is not reliable: if the
// first response is lost, the client repeats the request and is told that the
// topic exists.
func (c *call) benchTopic(ctx context.Context, cl *client.Client, topic string, partitions uint16) (remove func(), err error) {
	_, err = cl.Producer(ctx, topic, client.ProducerOptions{MustExist: true, Plain: true})
	missing := errors.Is(err, client.ErrNotFound)
	if err != nil && !missing {
		return nil, err
	}
	// A user who may only publish cannot list the groups, and gets none here.
	if groups, _ := admin.Through(cl).Groups(ctx, topic); len(groups) > 0 {
		return nil, usagef("topic %s has consumers, which would get the messages of this benchmark: choose another --topic", topic)
	}
	if _, err = cl.Declare(ctx, topic, int(partitions)); err != nil {
		if missing && ctx.Err() != nil { // the broker may have created it
			c.benchRemove(ctx, cl, topic)
		}
		return nil, err
	}
	if !missing {
		c.sayf("topic %s already exists: it is not removed, and keeps the messages of this benchmark", topic)
		return func() {}, nil
	}
	return func() { c.benchRemove(ctx, cl, topic) }, nil
}

func (c *call) benchRemove(ctx context.Context, cl *client.Client, topic string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), benchRemoveTimeout)
	defer cancel()
	if _, err := cl.DeleteTopic(ctx, topic); err != nil {
		c.notef("topic %s could not be removed: %s", topic, errorText(err))
	}
}

// withBenchTopic creates r.Topic, calls measure, and then removes the topic.
func (c *call) withBenchTopic(ctx context.Context, cl *client.Client, r *bench.Run, measure func() error) error {
	remove, err := c.benchTopic(ctx, cl, r.Topic, r.Partitions)
	if err != nil {
		return err
	}
	defer remove()
	return measure()
}

// ratios returns rates[i]/bases[i] for each element of bases, or nil if bases
// is empty.
func ratios(rates, bases []float64) (all []float64) {
	for i, base := range bases {
		all = append(all, rates[i]/base)
	}
	return all
}

// spread returns median, minimum and maximum, or empty cells if there are no
// values.
func spread(v []float64, decimals int) []any {
	if len(v) == 0 {
		return []any{emptyCell{}, emptyCell{}, emptyCell{}}
	}
	v = slices.Clone(v)
	slices.Sort(v)
	return []any{decimal(v[len(v)/2], decimals), decimal(v[0], decimals), decimal(v[len(v)-1], decimals)}
}
