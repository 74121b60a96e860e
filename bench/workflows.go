package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// workflowLoad is a column of the table, and the last arguments of a driver.
type workflowLoad struct {
	column, mode string
	count        int
}

// engine runs workflows.
type engine struct {
	name   string
	needs  string // a pattern of files that install-peers has made
	rivals []string
	loads  []workflowLoad
	driver []string
	// turn starts a server, and returns the figure of a driver.
	turn func(ctx context.Context, p *processes, env, driver []string) (float64, error)
}

func (r *run) engines(d drivers) []engine {
	node := func(library string) []string {
		return []string{"node", filepath.Join(d.sources, "workflows.mjs"), library}
	}
	module := func(name string) []string { return []string{filepath.Join(d.peers, python), "-m", name} }
	all := []workflowLoad{
		{"three steps, a second", "rate", r.fanIn / 5},
		{"one alone, ms", "alone", r.fanIn / 100},
		{"fan-in, children a second", "fan-in", r.fanIn},
	}
	steps, fanIn := all[:2], all[2:]
	return []engine{
		{"TypeScript", bullMQ, []string{"Restate", "Restate, service", "BullMQ"}, all, node("mortarmq"), r.onMortar},
		{"Restate", restateServer, nil, steps, node("restate"), onRestate},
		{"Restate, service", restateServer, nil, steps, node("restate-service"), onRestate},
		{"BullMQ", bullMQ, nil, fanIn, node("bullmq"), r.onRedis},
		{"Python", python, []string{"DBOS"}, steps, module("with_workflows"), r.onMortar},
		{"DBOS", "venv/bin/dbos", nil, steps, module("with_dbos"), r.onPostgres},
	}
}

// workflows measures our workflows beside those of peers in the same language.
func (r *run) workflows(ctx context.Context) error {
	d, env, err := r.findDrivers()
	if err != nil {
		return err
	}
	engines := slices.DeleteFunc(r.engines(d), func(e engine) bool {
		found, _ := filepath.Glob(filepath.Join(d.peers, e.needs))
		if found == nil {
			log.Printf("%s: %v: it is not installed", e.name, errLeftOut)
		}
		return found == nil || !r.takesPart(e.name)
	})
	if len(engines) > 0 && engines[0].name == "TypeScript" {
		if err := r.buildTypeScript(ctx, filepath.Join(d.peers, "node/node_modules")); err != nil {
			return err
		}
	}

	figures := &table{title: "workflows"}
	for range r.rounds {
		for _, e := range engines {
			if err := r.engineTurns(ctx, e, env, figures); errors.Is(err, errLeftOut) {
				log.Printf("%s: %v", e.name, err)
			} else if err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
		}
	}
	ratios := &table{title: "ours divided by theirs, round by round"}
	for _, e := range engines {
		for _, rival := range e.rivals {
			ratios.addRatios(e.name+" to "+rival, figures, e.name, rival)
		}
	}
	return r.report(figures, ratios)
}

// engineTurns runs each load on a new server.
func (r *run) engineTurns(ctx context.Context, e engine, env []string, figures *table) error {
	for _, l := range e.loads {
		p, err := r.newProcesses()
		if err != nil {
			return err
		}
		value, err := e.turn(ctx, p, env, append(e.driver, l.mode, strconv.Itoa(max(l.count, 1))))
		if err := errors.Join(err, p.Close()); err != nil {
			return err
		}
		figures.add(e.name, l.column, value)
	}
	return nil
}

func (r *run) onMortar(ctx context.Context, p *processes, env, driver []string) (float64, error) {
	m, err := r.startMortar(ctx, p, 1, asQueue)
	if err != nil {
		return 0, err
	}
	defer m.Close()
	return runDriver(ctx, p, append(env, "BENCH_ADDR="+m.http[0]), driver)
}

func (r *run) onRedis(ctx context.Context, p *processes, env, driver []string) (float64, error) {
	s, err := startRedis(r, ctx, p, 1)
	if err != nil {
		return 0, err
	}
	defer s.Close()
	return runDriver(ctx, p, append(env, "BENCH_ADDR="+s.(*redisServer).admin.Options().Addr), driver)
}

func (r *run) onPostgres(ctx context.Context, p *processes, env, driver []string) (float64, error) {
	url, err := r.startPostgres(ctx, p)
	if err != nil {
		return 0, err
	}
	defer stopPostgres(p)
	return runDriver(ctx, p, append(env, "BENCH_ADDR="+url), driver)
}

func runDriver(ctx context.Context, p *processes, env, driver []string) (float64, error) {
	cmd := p.command(env, driver[0], driver[1:]...)
	cmd.SysProcAttr.Credential = nil // only the server runs as another user
	return figureOf(ctx, cmd)
}

// figureOf runs a command that prints one number.
func figureOf(ctx context.Context, cmd *exec.Cmd) (float64, error) {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("%w: %w", errLeftOut, err)
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() }) // it may have ended
	if err := cmd.Wait(); err != nil {
		return 0, errors.Join(err, ctx.Err())
	}
	return strconv.ParseFloat(strings.TrimSpace(out.String()), 64)
}
