package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// jobsPerMark is how many jobs a driver in the directory clients does before it
// appends a byte to the file of its progress. So one clock times all drivers.
const jobsPerMark = 16

// library is a client library with its broker.
type library struct {
	name          string
	needs         string   // a file that install-peers has made
	rivals        []string // those of ours have some, and the others use Redis
	publish, work []string // commands
}

func libraries(peers, drivers string) []library {
	const bullMQ, python = "node/node_modules/bullmq", "venv/bin/python"
	node := func(args ...string) []string {
		return append([]string{"node", filepath.Join(drivers, "node.mjs")}, args...)
	}
	venv := func(program string, args ...string) []string {
		return append([]string{filepath.Join(peers, "venv/bin", program)}, args...)
	}
	module := func(args ...string) []string { return venv("python", append([]string{"-m"}, args...)...) }
	pythonRivals := []string{"Celery", "Dramatiq"}
	return []library{
		{"TypeScript", bullMQ, []string{"BullMQ"}, node("mortarmq", "publish"), node("mortarmq", "work")},
		{"BullMQ", bullMQ, nil, node("bullmq", "publish"), node("bullmq", "work")},
		{"Python, asyncio", python, pythonRivals, module("with_mortarmq", "publish_async"), module("with_mortarmq", "work_async")},
		{"Python, threads", python, pythonRivals, module("with_mortarmq", "publish"), module("with_mortarmq", "work")},
		{"Celery", python, nil, module("gevent.monkey", "--module", "with_celery"),
			venv("celery", "-A", "with_celery", "worker", "-P", "gevent", "-c", "100", "--without-mingle", "--without-gossip", "--without-heartbeat")},
		{"Dramatiq", python, nil, module("gevent.monkey", "--module", "with_dramatiq"), venv("dramatiq-gevent", "with_dramatiq", "-p", "1", "-t", "100")},
	}
}

// clients measures the libraries for TypeScript and Python beside those of
// other job queues.
func (r *run) clients(ctx context.Context) error {
	peers, err := filepath.Abs(r.peers)
	if err != nil {
		return err
	}
	here, err := os.Getwd()
	if err != nil {
		return err
	}
	env := []string{
		"BENCH_PEERS=" + peers, "BENCH_BUILD=" + r.dir,
		"PYTHONPYCACHEPREFIX=" + filepath.Join(peers, "pycache"), "PYTHONDONTWRITEBYTECODE=", // for quick starts
		"PYTHONPATH=" + filepath.Join(here, "clients") + ":" + filepath.Join(here, "../clients/python/src"),
	}
	all := slices.DeleteFunc(libraries(peers, filepath.Join(here, "clients")), func(l library) bool {
		_, err := os.Stat(filepath.Join(peers, l.needs))
		if err == nil && l.rivals == nil {
			_, err = r.findProgram("redis-server")
		}
		if err != nil {
			log.Printf("%s: %v: %v", l.name, errLeftOut, err)
		}
		return err != nil || !r.takesPart(l.name)
	})
	if len(all) > 0 && all[0].name == "TypeScript" {
		if err := r.buildTypeScript(ctx, filepath.Join(peers, "node/node_modules")); err != nil {
			return err
		}
	}

	rates := &table{title: "thousand jobs a second"}
	costs := &table{title: "microseconds of CPU for a job"}
	for range r.rounds {
		for _, l := range all {
			if err := r.libraryTurn(ctx, l, env, rates, costs); err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
		}
	}
	ratios := &table{title: "times as fast, round by round"}
	for _, l := range all {
		for _, rival := range l.rivals {
			ratios.addRatios(l.name+" to "+rival, rates, l.name, rival)
		}
	}
	ratios.print()
	costs.print()
	return r.report(rates)
}

// buildTypeScript compiles the client of this checkout into the run's
// directory.
func (r *run) buildTypeScript(ctx context.Context, modules string) error {
	build := exec.CommandContext(ctx, "node", "../clients/typescript/build.cjs", filepath.Join(r.dir, "mortarmq"))
	build.Env = append(os.Environ(), "NODE_PATH="+modules)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("building the TypeScript client: %w\n%s", err, out)
	}
	return os.WriteFile(filepath.Join(r.dir, "mortarmq/package.json"), []byte(`{"type": "module"}`), 0o644)
}

// libraryTurn publishes to a new broker, and then works off that backlog.
func (r *run) libraryTurn(ctx context.Context, l library, env []string, rates, costs *table) error {
	broker, err := r.newProcesses()
	if err != nil {
		return err
	}
	defer broker.Close()
	if l.rivals != nil {
		m, err := r.startMortar(ctx, broker, 1, asQueue)
		if err != nil {
			return err
		}
		defer m.Close()
		env = append(env, "BENCH_ADDR="+m.http[0])
	} else {
		s, err := startRedis(r, ctx, broker, 1)
		if err != nil {
			return err
		}
		defer s.Close()
		env = append(env, "BENCH_ADDR="+s.(*redisServer).admin.Options().Addr)
	}

	backlog := math.MaxFloat64
	for i, column := range []string{"publish", "work"} {
		from, to, err := r.drive(ctx, broker, env, [][]string{l.publish, l.work}[i], backlog)
		if err != nil {
			return fmt.Errorf("%s: %w", column, err)
		}
		jobs := to.jobs - from.jobs
		rates.add(l.name, column, jobs/to.at.Sub(from.at).Seconds()/1000)
		costs.add(l.name, column+", client", float64((to.client-from.client).Microseconds())/jobs)
		costs.add(l.name, column+", broker", float64((to.broker-from.broker).Microseconds())/jobs)
		backlog = to.jobs
	}
	return nil
}

// progress is what a driver has done until some time.
type progress struct {
	at             time.Time
	jobs           float64
	client, broker time.Duration // of CPU
}

// drive runs a driver, and returns its progress after a second of warm-up and
// after a turn. Both come sooner if the backlog would run out.
func (r *run) drive(ctx context.Context, broker *processes, env, command []string, backlog float64) (from, to progress, err error) {
	p, err := r.newProcesses()
	if err != nil {
		return from, to, err
	}
	defer p.Close()
	marks := p.path(0, "marks")
	if err := p.start(append(env, "BENCH_MARKS="+marks), command[0], command[1:]...); err != nil {
		return from, to, err
	}
	done := func() float64 {
		info, err := os.Stat(marks)
		if err != nil {
			return 0
		}
		return float64(info.Size() * jobsPerMark)
	}
	// until waits for so many jobs, or for the first mark after a time.
	until := func(jobs float64, after time.Duration) (progress, error) {
		end, atEnd := time.Now().Add(after), done()
		err := p.await(ctx, func() error {
			if time.Now().Before(end) {
				atEnd = done()
			}
			if n := done(); n < jobs && (n == atEnd || time.Now().Before(end)) {
				return errors.New("the driver makes no progress")
			}
			return nil
		})
		return progress{time.Now(), done(), p.usage().cpu, broker.usage().cpu}, err
	}
	if _, err = until(1, 0); err != nil {
		return from, to, err
	}
	if from, err = until(backlog/3, time.Second); err != nil {
		return from, to, err
	}
	to, err = until(backlog*0.9, r.duration)
	return from, to, err
}
