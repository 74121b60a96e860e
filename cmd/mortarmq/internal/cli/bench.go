package cli

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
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
	f.Var((*units.SizeFlag)(&o.headerBytes), "header-bytes", "size of the headers of a message in bytes, besides --size")
	f.Float64Var(&o.seconds, "seconds", 3, "duration of each measurement in seconds, after half a second of warm-up")
	f.IntVar(&o.runs, "runs", 5, "number of times that every measurement is repeated")
	f.StringVar(&o.topic, "topic", "bench", "topic to publish to; if it does not exist, it is created and removed at the end")
	f.Uint16Var(&o.partitions, "partitions", 4, "partitions of the topic")
	f.StringVar(&o.deviceDir, "device-dir", "", "directory on the broker's file system in which to measure the device's limit with each load")
	f.StringVar(&o.consume, "consume", "", "measure consuming instead, with these numbers of members, such as 1,4")
	f.StringVar(&o.queue, "queue", "", "measure workers of a queue instead, each load as WORKERSxSLOTS, such as 16x256")
}

// load is a number of connections and the number of requests in flight on each.
type load struct{ connections, inFlight int }

// parseLoads reads the value of a flag. form names the two numbers of a load.
func parseLoads(flag, form, value string) ([]load, error) {
	var loads []load
	for _, s := range strings.Split(value, ",") {
		a, b, ok := strings.Cut(strings.TrimSpace(s), "x")
		conns, err1 := strconv.Atoi(a)
		flight, err2 := strconv.Atoi(b)
		if !ok || err1 != nil || err2 != nil || conns < 1 || conns > 10000 || flight < 1 || flight > wire.MaxUnansweredRequests {
			return nil, usagef("%s: %q is not a load such as 64x16 (%s)", flag, s, form)
		}
		loads = append(loads, load{conns, flight})
	}
	return loads, nil
}

func (o *benchOptions) parse() ([]load, error) {
	loads, err := parseLoads("--loads", "CONNECTIONSxINFLIGHT", o.loads)
	if err != nil {
		return nil, err
	}
	switch {
	case o.size < 0 || o.size > wire.MaxValueLen:
		return nil, usagef("--size must be 0 to %d", wire.MaxValueLen)
	case o.headerBytes != 0 && (o.headerBytes < benchHeaderMin || o.headerBytes > min(wire.MaxHeadersLen, wire.MaxValueLen-o.size)):
		return nil, usagef("--header-bytes must be 0 or %d to %d, and with --size at most %d", benchHeaderMin, wire.MaxHeadersLen, wire.MaxValueLen)
	case o.seconds <= 0 || o.runs < 1:
		return nil, usagef("--seconds and --runs must be positive")
	case o.partitions < 1 || o.partitions > wire.MaxPartitions:
		return nil, usagef("--partitions must be 1 to %d", wire.MaxPartitions)
	}
	return loads, nil
}

// publishFigures are the results of all runs with one load.
type publishFigures struct {
	perSecond, ratio []float64
	sent             uint64 // acknowledged messages, with those of the warm-up
	latency          *hdrhistogram.Histogram
}

// bench measures every load several times and prints the medians with their
// range. Right before and after each run it measures the limit of the device.
func bench(ctx context.Context, c *call) error {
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
	var dev *device
	if o.deviceDir != "" {
		if dev, err = openDevice(o.deviceDir); err != nil {
			return err
		}
		defer dev.close()
	}
	remove, err := c.benchTopic(ctx, cl, o)
	if err != nil {
		return err
	}
	defer remove()
	all := make([]publishFigures, len(loads))
	var deviceRates []float64
	for run := range o.runs {
		for i, l := range loads {
			c.sayf("run %d of %d: %s, %d in flight on each", run+1, o.runs, plural(l.connections, "connection"), l.inFlight)
			before, err := measureDevice(dev)
			if err != nil {
				return err
			}
			var rate float64
			err = c.atLeader(ctx, func() (err error) {
				rate, err = c.benchLoad(ctx, o, l, &all[i])
				return err
			})
			if err != nil {
				return err
			}
			after, err := measureDevice(dev)
			if err != nil {
				return err
			}
			if dev != nil {
				limit := (before + after) / 2
				deviceRates = append(deviceRates, limit)
				all[i].ratio = append(all[i].ratio, rate/limit)
			}
		}
	}
	return c.printBench(loads, all, deviceRates)
}

// benchRemoveTimeout limits the removal of the benchmark's topic.
const benchRemoveTimeout = 2 * time.Second

// benchTopic creates the topic to publish to. It returns a function that
// removes the topic, which also works after an interrupt. A topic that existed
// before is not removed. benchTopic checks that with a request of its own,
// because the answer to DECLARE is not reliable: if the first answer is lost,
// the client repeats the request and is told that the topic exists.
func (c *call) benchTopic(ctx context.Context, cl *client.Client, o *benchOptions) (remove func(), err error) {
	_, err = cl.Producer(ctx, o.topic, client.ProducerOptions{MustExist: true, Plain: true})
	missing := errors.Is(err, client.ErrNotFound)
	if err != nil && !missing {
		return nil, err
	}
	if _, err = cl.Declare(ctx, o.topic, int(o.partitions)); err != nil {
		if missing && ctx.Err() != nil { // the broker may have created it
			c.benchRemove(ctx, cl, o.topic)
		}
		return nil, err
	}
	if !missing {
		c.sayf("topic %s already exists: it is not removed, and keeps the messages of this benchmark", o.topic)
		return func() {}, nil
	}
	return func() { c.benchRemove(ctx, cl, o.topic) }, nil
}

func (c *call) benchRemove(ctx context.Context, cl *client.Client, topic string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), benchRemoveTimeout)
	defer cancel()
	if _, err := cl.DeleteTopic(ctx, topic); err != nil {
		c.notef("topic %s could not be removed: %s", topic, errorText(err))
	}
}

func measureDevice(d *device) (float64, error) {
	if d == nil {
		return 0, nil
	}
	return d.measure(500 * time.Millisecond)
}

// benchLoad runs one load once and returns the messages per second.
func (c *call) benchLoad(ctx context.Context, o *benchOptions, l load, f *publishFigures) (float64, error) {
	token, err := c.token(ctx)
	if err != nil {
		return 0, err
	}
	conns := make([]*benchConn, l.connections)
	defer func() {
		for _, bc := range conns {
			if bc != nil {
				bc.close()
			}
		}
	}()
	for i := range conns {
		if conns[i], err = dialBench(ctx, c.credentials.tlsConfig(), c.benchAt, token, o.topic, o.partitions, i, l.inFlight, o.size); err != nil {
			return 0, err
		}
		conns[i].setHeaders(o.headerBytes)
	}
	span := time.Duration(o.seconds * float64(time.Second))
	warm := time.Now().Add(500 * time.Millisecond)
	end := warm.Add(span)
	errs := make([]error, len(conns))
	var wg sync.WaitGroup
	for i, bc := range conns {
		wg.Go(func() { errs[i] = bc.run(warm, end) })
	}
	wg.Wait()
	if err := cmp.Or(errs...); err != nil {
		return 0, err
	}
	if f.latency == nil {
		f.latency = hdrhistogram.New(1, 60_000_000, 3)
	}
	total := 0
	for _, bc := range conns {
		total += bc.done
		f.sent += bc.producerSeq
		f.latency.Merge(bc.latency)
	}
	rate := float64(total) / span.Seconds()
	f.perSecond = append(f.perSecond, rate)
	return rate, nil
}

func (c *call) printBench(loads []load, all []publishFigures, device []float64) error {
	t := c.table()
	for i, l := range loads {
		f := &all[i]
		row := []any{l.connections, l.inFlight}
		row = append(row, spread(f.perSecond, 0)...)
		for _, q := range []float64{50, 99, 99.9} {
			row = append(row, f.latency.ValueAtQuantile(q))
		}
		row = append(row, spread(f.ratio, 2)...)
		t.row(row...)
	}
	if len(device) > 0 {
		d := spread(device, 0)
		c.sayf("device: %s overwrites of 4 KiB with fdatasync per second (%s to %s)", d[0], d[1], d[2])
	}
	return t.print()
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
