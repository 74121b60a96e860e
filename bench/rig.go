package main

import (
	"context"
	"errors"
	"log"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// jobsPerMark is how many jobs a driver in the directory clients does
	// before it appends a byte to the file of its progress. So one clock times
	// all drivers.
	jobsPerMark = 16
	// spareJobs stay in a backlog. Workers that were killed hold some of them.
	spareJobs = 1000
	// suspendedMax is below the time after which a driver's calls fail.
	suspendedMax = 45 * time.Second
	// leadIn is the start of a turn, which is not timed. A worker that works
	// ahead takes its suspension for a slow job, and has to get up to speed.
	leadIn = 100 * time.Millisecond
)

// rig is a library with its broker and its drivers. A driver is suspended
// between its turns, so it starts and warms up only once.
type rig struct {
	library
	run     *run
	broker  *processes
	addr    string // of the broker, for the drivers
	admin   string // the port with our broker's metrics, or ""
	stop    func()
	drivers map[clientLoad]*driver
	backlog float64
}

func (g *rig) startBroker(ctx context.Context) (err error) {
	if g.broker, err = g.run.newProcesses(); err != nil {
		return err
	}
	switch {
	case g.onPostgres:
		if g.addr, err = g.run.startPostgres(ctx, g.broker); err != nil {
			return err
		}
		g.stop = func() { stopPostgres(g.broker) }
	case g.appendfsync == "":
		m, err := g.run.startMortar(ctx, g.broker, 1, g.use)
		if err != nil {
			return err
		}
		g.stop, g.addr, g.admin = func() { m.Close() }, m.http[0], m.admins[0]
	default:
		s, err := g.run.startRedisWith(ctx, g.broker, g.appendfsync)
		if err != nil {
			return err
		}
		g.stop, g.addr = func() { s.Close() }, s.admin.Options().Addr
	}
	g.env = append(slices.Clip(g.env), "BENCH_ADDR="+g.addr)
	g.drivers = map[clientLoad]*driver{}
	return nil
}

// requests returns how many HTTP requests our broker has served. For another
// broker, or if the metrics cannot be read, it returns NaN.
func (g *rig) requests(ctx context.Context) float64 {
	if g.admin == "" {
		return math.NaN()
	}
	metrics, err := scrape(ctx, g.admin)
	if err != nil {
		return math.NaN()
	}
	var sum float64
	for series, value := range metrics {
		if strings.HasPrefix(series, "mortarmq_http_requests_total") {
			sum += value
		}
	}
	return sum
}

// warmUp starts the driver of a load. A worker may need several turns, because
// the backlog that it needs is not known yet.
func (g *rig) warmUp(ctx context.Context, load clientLoad) error {
	for left := g.run.warmUp; left > 0; left -= g.drivers[load].lastLength {
		if _, err := g.turn(ctx, load, left); err != nil {
			return err
		}
	}
	return nil
}

// turnResult has the jobs a second of a turn, and the CPU time and the requests
// of one job.
type turnResult struct{ rate, clientMicros, brokerMicros, requests float64 }

// turn runs a load for a time. A worker first gets a backlog for its last rate,
// and is cut short if that would run out.
func (g *rig) turn(ctx context.Context, load clientLoad, length time.Duration) (turnResult, error) {
	if !load.works {
		return g.drive(ctx, load, math.Inf(1), length)
	}
	needed := float64(2 * spareJobs)
	if d := g.drivers[load]; d != nil {
		needed += d.lastRate * (leadIn + length).Seconds()
	}
	if g.backlog < needed {
		if _, err := g.drive(ctx, fillLoad, needed-g.backlog, time.Minute); err != nil {
			return turnResult{}, err
		}
	}
	return g.drive(ctx, load, g.backlog-spareJobs, length)
}

// drive lets a driver run until it has done so many jobs, or a time is over.
func (g *rig) drive(ctx context.Context, load clientLoad, jobs float64, length time.Duration) (t turnResult, err error) {
	line, sign := g.publish, 1.0
	if load.works {
		line, sign = g.work, -1
	}
	d := g.drivers[load]
	if d != nil && time.Since(d.suspended) > suspendedMax {
		log.Printf("%s, %s: the driver was suspended for too long, and starts again without a warm-up", g.name, load.name)
		d.Close()
		d = nil
	}
	if d == nil {
		d = &driver{perMark: jobsPerMark}
		if load == busyLoad {
			d.perMark = 1
		}
		if d.processes, err = g.run.newProcesses(); err != nil {
			return t, err
		}
		g.drivers[load] = d
		env := append(slices.Clip(g.env), "BENCH_MARKS="+d.path(0, "marks"), "BENCH_UNDER_WAY="+strconv.Itoa(load.underWay))
		args := line(load.underWay)
		if err := d.start(env, args[0], args[1:]...); err != nil {
			return t, err
		}
	}

	requests := g.requests(ctx)
	client, broker, before := d.usage(), g.broker.usage(), d.done()
	if err := d.resume(ctx, before+jobs, length); err != nil {
		return t, err
	}
	done := d.done() - before
	// A worker's children finish their jobs while it is suspended.
	g.backlog += sign * (before + done - d.counted)
	d.counted = before + done
	perJob := func(u usage) float64 { return float64(u.cpu.Microseconds()) / done }
	t = turnResult{rate: d.lastRate, clientMicros: perJob(d.usage().since(client)), brokerMicros: perJob(g.broker.usage().since(broker))}
	t.requests = (g.requests(ctx) - requests) / done
	return t, nil
}

func (g *rig) endDrivers() {
	for _, d := range g.drivers {
		d.Close()
	}
	clear(g.drivers)
}

func (g *rig) close() {
	g.endDrivers()
	if g.stop != nil {
		g.stop()
	}
	g.broker.Close()
}

// driver is a program that publishes or works without end.
type driver struct {
	*processes
	perMark    int64   // jobs
	counted    float64 // jobs that the rig's backlog knows of
	lastRate   float64 // jobs a second
	lastLength time.Duration
	suspended  time.Time
}

// done returns how many jobs it has reported.
func (d *driver) done() float64 {
	info, err := os.Stat(d.path(0, "marks"))
	if err != nil {
		return 0
	}
	return float64(info.Size() * d.perMark)
}

// resume lets it run until it has done a total of jobs, or a time is over. The
// rate is taken from one mark to another.
func (d *driver) resume(ctx context.Context, total float64, length time.Duration) error {
	group := -d.cmds[0].Process.Pid
	if err := syscall.Kill(group, syscall.SIGCONT); err != nil {
		return err
	}
	// The lead-in leaves half of the jobs to the timed part.
	if err := d.awaitEither(ctx, (d.done()+total)/2, leadIn); err != nil {
		return err
	}
	began, first := time.Now(), d.done()
	if err := d.awaitEither(ctx, total, length); err != nil {
		return err
	}
	d.lastLength = time.Since(began)
	d.lastRate = (d.done() - first) / d.lastLength.Seconds()
	d.suspended = time.Now()
	return syscall.Kill(group, syscall.SIGSTOP)
}

// awaitEither returns at the first mark after a total of jobs, or after a time.
func (d *driver) awaitEither(ctx context.Context, total float64, length time.Duration) error {
	for began := time.Now(); ; {
		if err := d.awaitMark(ctx); err != nil || d.done() >= total || time.Since(began) >= length {
			return err
		}
	}
}

func (d *driver) awaitMark(ctx context.Context) error {
	before := d.done()
	return d.await(ctx, func() error {
		if d.done() == before {
			return errors.New("the driver makes no progress")
		}
		return nil
	})
}
