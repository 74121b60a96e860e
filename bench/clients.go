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
	rivals        []string // to compare it with; nil for a peer, which uses Redis
	publish, work []string // commands
}

// Files that install-peers makes.
const bullMQ, python = "node/node_modules/bullmq", "venv/bin/python"

// drivers makes the commands of libraries. Its directories are absolute.
type drivers struct{ peers, sources string }

func (d drivers) node(args ...string) []string {
	return append([]string{"node", filepath.Join(d.sources, "node.mjs")}, args...)
}

func (d drivers) venv(program string, args ...string) []string {
	return append([]string{filepath.Join(d.peers, "venv/bin", program)}, args...)
}

func (d drivers) module(args ...string) []string { return append(d.venv("python", "-m"), args...) }

func (d drivers) celery(name, pool, concurrency string) library {
	return library{name, python, nil, d.module("gevent.monkey", "--module", "with_celery"),
		d.venv("celery", "-A", "with_celery", "worker", "-P", pool, "-c", concurrency, "--without-mingle", "--without-gossip", "--without-heartbeat")}
}

func (d drivers) bareClients() []library {
	pythonRivals := []string{"Celery", "Dramatiq"}
	return []library{
		{"TypeScript", bullMQ, []string{"BullMQ"}, d.node("mortarmq", "publish"), d.node("mortarmq", "work")},
		{"BullMQ", bullMQ, nil, d.node("bullmq", "publish"), d.node("bullmq", "work")},
		{"Python, asyncio", python, pythonRivals, d.module("with_mortarmq", "publish_async"), d.module("with_mortarmq", "work_async")},
		{"Python, threads", python, pythonRivals, d.module("with_mortarmq", "publish"), d.module("with_mortarmq", "work")},
		d.celery("Celery", "gevent", "100"),
		{"Dramatiq", python, nil, d.module("gevent.monkey", "--module", "with_dramatiq"), d.venv("dramatiq-gevent", "with_dramatiq", "-p", "1", "-t", "100")},
	}
}

func (d drivers) taskLayers() []library {
	supervised := func(name, task, processes, slots string, rivals ...string) library {
		return library{name, python, append([]string{}, rivals...), d.module("with_tasks", task),
			d.module("mortarmq", "worker", "with_tasks:app", "--processes", processes, "--concurrency", slots)}
	}
	return []library{
		{"TypeScript, bare", bullMQ, []string{}, d.node("mortarmq", "publish"), d.node("mortarmq", "work")},
		{"TypeScript, tasks", bullMQ, []string{"TypeScript, bare"}, d.node("tasks", "publish"), d.node("tasks", "work")},
		{"Python, bare", python, []string{}, d.module("with_mortarmq", "publish"), d.module("with_mortarmq", "work")},
		{"Python, tasks", python, []string{"Python, bare"}, d.module("with_tasks", "empty"), d.module("with_tasks", "work")},
		supervised("Python, 1 x 100", "empty", "1", "100", "Python, bare"),
		supervised("Python, 2 x 8", "empty", "2", "8", "Celery, 2 x 1"),
		supervised("Python, 2 x 1", "empty", "2", "1", "Celery, 2 x 1"),
		d.celery("Celery, 2 x 1", "prefork", "2"),
		supervised("CPU, 1 x 1", "busy", "1", "1"),
		supervised("CPU, 2 x 1", "busy", "2", "1", "CPU, 1 x 1"),
	}
}

// clients measures the libraries for TypeScript and Python beside those of
// other job queues.
func (r *run) clients(ctx context.Context) error {
	rates, ratios, err := r.measureLibraries(ctx, drivers.bareClients)
	if err != nil {
		return err
	}
	ratios.print()
	return r.report(rates)
}

// tasks measures what tasks and the worker command cost.
func (r *run) tasks(ctx context.Context) error {
	rates, ratios, err := r.measureLibraries(ctx, drivers.taskLayers)
	if err != nil {
		return err
	}
	rates.print()
	return r.report(ratios)
}

// measureLibraries gives each library its turns, and prints their CPU time.
func (r *run) measureLibraries(ctx context.Context, list func(drivers) []library) (rates, ratios *table, err error) {
	peers, err := filepath.Abs(r.peers)
	if err != nil {
		return nil, nil, err
	}
	here, err := os.Getwd()
	if err != nil {
		return nil, nil, err
	}
	env := []string{
		"BENCH_PEERS=" + peers, "BENCH_BUILD=" + r.dir,
		"PYTHONPYCACHEPREFIX=" + filepath.Join(peers, "pycache"), "PYTHONDONTWRITEBYTECODE=", // for quick starts
		"PYTHONPATH=" + filepath.Join(here, "clients") + ":" + filepath.Join(here, "../clients/python/src"),
	}
	all := slices.DeleteFunc(list(drivers{peers, filepath.Join(here, "clients")}), func(l library) bool {
		_, err := os.Stat(filepath.Join(peers, l.needs))
		if err == nil && l.rivals == nil {
			_, err = r.findProgram("redis-server")
		}
		if err != nil {
			log.Printf("%s: %v: %v", l.name, errLeftOut, err)
		}
		return err != nil || !r.takesPart(l.name)
	})
	if len(all) > 0 && all[0].needs == bullMQ {
		if err := r.buildTypeScript(ctx, filepath.Join(peers, "node/node_modules")); err != nil {
			return nil, nil, err
		}
	}

	rates = &table{title: "thousand jobs a second"}
	costs := &table{title: "microseconds of CPU for a job"}
	for range r.rounds {
		for _, l := range all {
			if err := r.libraryTurn(ctx, l, env, rates, costs); err != nil {
				return nil, nil, fmt.Errorf("%s: %w", l.name, err)
			}
		}
	}
	ratios = &table{title: "times as fast, round by round"}
	for _, l := range all {
		for _, rival := range l.rivals {
			ratios.addRatios(l.name+" to "+rival, rates, l.name, rival)
		}
	}
	costs.print()
	return rates, ratios, nil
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
