package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// library is a client library with its broker.
type library struct {
	name          string
	needs         string   // a file that install-peers has made
	onRedis       bool     // or else on MortarMQ
	rivals        []string // to compare it with
	publish, work command
}

// command returns the command line of a driver with n jobs under way. Our own
// drivers read n from a variable.
type command func(n int) []string

func always(args []string) command { return func(int) []string { return args } }

// clientLoad is a column of the results.
type clientLoad struct {
	name     string
	works    bool // or else it publishes
	underWay int
}

// busyLoad has jobs that compute for tens of milliseconds. Its rates are not in
// thousands, and its drivers mark every job.
var busyLoad = clientLoad{"work, CPU-bound", true, 1}

// fillLoad also makes the backlogs of workers.
var fillLoad = clientLoad{"publish, 64", false, 64}

// Files that install-peers makes.
const bullMQ, python = "node/node_modules/bullmq", "venv/bin/python"

// drivers makes the commands of libraries. Its directories are absolute.
type drivers struct{ peers, sources string }

// findDrivers also returns the variables that all drivers need.
func (r *run) findDrivers() (drivers, []string, error) {
	peers, err := filepath.Abs(r.peers)
	if err != nil {
		return drivers{}, nil, err
	}
	here, err := os.Getwd()
	if err != nil {
		return drivers{}, nil, err
	}
	env := []string{
		"BENCH_PEERS=" + peers, "BENCH_BUILD=" + r.dir,
		"PYTHONPYCACHEPREFIX=" + filepath.Join(peers, "pycache"), "PYTHONDONTWRITEBYTECODE=", // for quick starts
		"PYTHONPATH=" + filepath.Join(here, "clients") + ":" + filepath.Join(here, "../clients/python/src"),
	}
	return drivers{peers, filepath.Join(here, "clients")}, env, nil
}

func (d drivers) node(args ...string) command {
	return always(append([]string{"node", filepath.Join(d.sources, "node.mjs")}, args...))
}

func (d drivers) venv(program string, args ...string) []string {
	return append([]string{filepath.Join(d.peers, "venv/bin", program)}, args...)
}

func (d drivers) module(args ...string) command {
	return always(append(d.venv("python", "-m"), args...))
}

// unlessAlone spares a peer the cost of gevent when it has one job under way.
func unlessAlone(n int, green, plain string) string {
	if n == 1 {
		return plain
	}
	return green
}

func (d drivers) peerPublisher(module string) command {
	return func(n int) []string {
		return d.venv("python", strings.Fields(unlessAlone(n, "-m gevent.monkey --module ", "-m ")+module)...)
	}
}

func (d drivers) celery(pool string, n int) []string {
	return d.venv("celery", "-A", "with_celery", "worker", "-P", pool, "-c", strconv.Itoa(n), "--without-mingle", "--without-gossip", "--without-heartbeat")
}

// bareClients returns groups of libraries that take turns with each other.
func (d drivers) bareClients() [][]library {
	pythonRivals := []string{"Celery", "Dramatiq"}
	celery := func(n int) []string { return d.celery(unlessAlone(n, "gevent", "solo"), n) }
	dramatiq := func(n int) []string {
		return d.venv(unlessAlone(n, "dramatiq-gevent", "dramatiq"), "with_dramatiq", "-p", "1", "-t", strconv.Itoa(n))
	}
	return [][]library{{
		{"TypeScript", bullMQ, false, []string{"BullMQ"}, d.node("mortarmq", "publish"), d.node("mortarmq", "work")},
		{"BullMQ", bullMQ, true, nil, d.node("bullmq", "publish"), d.node("bullmq", "work")},
	}, {
		{"Python, asyncio", python, false, pythonRivals, d.module("with_mortarmq", "publish_async"), d.module("with_mortarmq", "work_async")},
		{"Python, threads", python, false, pythonRivals, d.module("with_mortarmq", "publish"), d.module("with_mortarmq", "work")},
		{"Celery", python, true, nil, d.peerPublisher("with_celery"), celery},
		{"Dramatiq", python, true, nil, d.peerPublisher("with_dramatiq"), dramatiq},
	}}
}

// supervised is Python's worker command, with so many slots in each process.
func (d drivers) supervised(task, processes, slots string, rivals ...string) library {
	return library{"Python, " + processes + " x " + slots, python, false, rivals, d.module("with_tasks", task),
		d.module("mortarmq", "worker", "with_tasks:app", "--processes", processes, "--concurrency", slots)}
}

func (d drivers) taskLayers() [][]library {
	return [][]library{{
		{"TypeScript, bare", bullMQ, false, nil, d.node("mortarmq", "publish"), d.node("mortarmq", "work")},
		{"TypeScript, tasks", bullMQ, false, []string{"TypeScript, bare"}, d.node("tasks", "publish"), d.node("tasks", "work")},
	}, {
		{"Python, bare", python, false, nil, d.module("with_mortarmq", "publish"), d.module("with_mortarmq", "work")},
		{"Python, tasks", python, false, []string{"Python, bare"}, d.module("with_tasks", "empty"), d.module("with_tasks", "work")},
		d.supervised("empty", "1", "100", "Python, bare"),
	}, {
		d.supervised("empty", "2", "8", "Celery, 2 x 1"),
		d.supervised("empty", "2", "1", "Celery, 2 x 1"),
		{"Celery, 2 x 1", python, true, nil, d.peerPublisher("with_celery"), always(d.celery("prefork", 2))},
	}}
}

func (d drivers) busyWorkers() [][]library {
	return [][]library{{d.supervised("busy", "1", "1"), d.supervised("busy", "2", "1", "Python, 1 x 1")}}
}

// clients measures the libraries for TypeScript and Python beside those of
// other job queues.
func (r *run) clients(ctx context.Context) error {
	loads := []clientLoad{{"publish, 1", false, 1}, fillLoad, {"work, 1", true, 1}, {"work, 8", true, 8}, {"work, 100", true, 100}}
	rates, ratios, err := r.measureLibraries(ctx, drivers.bareClients, loads)
	if err != nil {
		return err
	}
	return r.report(rates, ratios)
}

// tasks measures what tasks and the worker command cost.
func (r *run) tasks(ctx context.Context) error {
	rates, ratios, err := r.measureLibraries(ctx, drivers.taskLayers, []clientLoad{{"publish", false, 64}, {"work", true, 100}})
	if err != nil {
		return err
	}
	busyRates, busyRatios, err := r.measureLibraries(ctx, drivers.busyWorkers, []clientLoad{busyLoad})
	if err != nil {
		return err
	}
	rates.title, ratios.title = "thousand tasks a second", "tasks, times as fast"
	busyRates.title = "tasks a second"
	busyRatios.print()
	return r.report(rates, ratios, busyRates)
}

// measureLibraries gives each library its turns, and prints their CPU time.
func (r *run) measureLibraries(ctx context.Context, list func(drivers) [][]library, loads []clientLoad) (rates, ratios *table, err error) {
	d, env, err := r.findDrivers()
	if err != nil {
		return nil, nil, err
	}
	isLeftOut := func(l library) bool {
		_, err := os.Stat(filepath.Join(d.peers, l.needs))
		if err == nil && l.onRedis {
			_, err = r.findProgram("redis-server")
		}
		if err != nil {
			log.Printf("%s: %v: %v", l.name, errLeftOut, err)
		}
		return err != nil || !r.takesPart(l.name)
	}

	rates = &table{title: "thousand jobs a second"}
	ratios = &table{title: "times as fast, round by round"}
	costs := &table{title: "microseconds of CPU for a job"}
	for _, group := range list(d) {
		group = slices.DeleteFunc(group, isLeftOut)
		if len(group) > 0 && group[0].needs == bullMQ {
			if err := r.buildTypeScript(ctx, filepath.Join(d.peers, "node/node_modules")); err != nil {
				return nil, nil, err
			}
		}
		if err := r.measureGroup(ctx, group, loads, env, rates, costs); err != nil {
			return nil, nil, err
		}
		for _, l := range group {
			for _, rival := range l.rivals {
				ratios.addRatios(l.name+" to "+rival, rates, l.name, rival)
			}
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

// measureGroup gives each library a new broker, and its turns at each load.
func (r *run) measureGroup(ctx context.Context, group []library, loads []clientLoad, env []string, rates, costs *table) error {
	var rigs []*rig
	for _, l := range group {
		g := &rig{library: l, run: r, env: env}
		defer g.close()
		if err := g.startBroker(ctx); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		rigs = append(rigs, g)
	}
	for _, load := range loads {
		for round := range 1 + r.rounds {
			for _, g := range rigs {
				length := r.duration
				if round == 0 {
					length = r.warmUp
				}
				t, err := g.turn(ctx, load, length)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", g.name, load.name, err)
				}
				if load != busyLoad {
					t.rate /= 1000
				}
				if round > 0 {
					rates.add(g.name, load.name, t.rate)
					costs.add(g.name+", client", load.name, t.clientMicros)
					costs.add(g.name+", broker", load.name, t.brokerMicros)
				}
			}
		}
		for _, g := range rigs {
			g.endDrivers()
		}
	}
	return nil
}
