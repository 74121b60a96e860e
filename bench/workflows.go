package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

const (
	// rateCountMin is the fewest workflows of a turn: four for each caller.
	rateCountMin = 256
	aloneCount   = 21
	// engineTurnMax ends a driver that hangs.
	engineTurnMax = 10 * time.Minute
)

// workflowLoad is a column of the table.
type workflowLoad struct {
	column, mode string
	count        int // 0: as many as fill a turn
}

// engine is a server and a driver that run workflows. The driver reads a mode
// and a count from each line of its input, and prints a figure.
type engine struct {
	name   string
	needs  string // a pattern of files that install-peers has made
	rivals []string
	loads  []workflowLoad
	driver []string
	serve  serveFunc
	polls  bool // so its driver is suspended between its turns
}

// serveFunc starts a server, and points a driver at it. stop may be nil.
type serveFunc func(ctx context.Context, p *processes, driver *exec.Cmd) (stop func(), err error)

func (r *run) engines(d drivers) []engine {
	node := func(library string) []string {
		return []string{"node", filepath.Join(d.sources, "workflows.mjs"), library}
	}
	module := func(name string) []string { return []string{filepath.Join(d.peers, python), "-m", name} }
	all := []workflowLoad{
		{"three steps, a second", "rate", 0},
		{"one alone, ms", "alone", aloneCount},
		{"fan-in, children a second", "fan-in", max(r.fanIn, 1)},
	}
	steps, fanIn := all[:2], all[2:]
	typeScript := engine{name: "TypeScript", needs: bullMQ, loads: all, driver: node("mortarmq"), rivals: []string{"Restate", "Restate, service", "BullMQ"}}
	inPython := engine{name: "Python", needs: python, loads: steps, driver: module("with_workflows"), rivals: []string{"DBOS"}}
	peers := []engine{
		{name: "Restate", needs: restateServer, loads: steps, driver: node("restate"), serve: onRestate},
		{name: "Restate, service", needs: restateServer, loads: steps, driver: node("restate-service"), serve: onRestate},
		{name: "BullMQ", needs: bullMQ, loads: fanIn, driver: node("bullmq"), serve: r.onRedis},
		{name: "DBOS", needs: "venv/bin/dbos", loads: steps, driver: module("with_dbos"), serve: r.onPostgres, polls: true},
	}
	return slices.Concat(r.variantsOf(typeScript, steps, d), r.variantsOf(inPython, steps, d), peers)
}

// variantsOf returns one of our engines with the edition, the same with a hook,
// which makes it record the start of each step, and that of --before-clients.
func (r *run) variantsOf(e engine, steps []workflowLoad, d drivers) []engine {
	e.serve = r.onMortar(asQueue)
	hooked := e
	hooked.name += ", recorded starts"
	hooked.loads, hooked.rivals, hooked.serve = steps, []string{e.name}, r.onMortar(asQueue, "BENCH_VARIANT=hook")
	if d.before == nil {
		return []engine{e, hooked}
	}
	old := e
	old.name += " before"
	old.rivals, old.serve = nil, r.onMortar(asBefore, append([]string{"BENCH_VARIANT=before"}, d.before.env...)...)
	e.rivals = append(e.rivals, old.name)
	return []engine{old, e, hooked}
}

// workflows measures our workflows beside those of peers in the same language.
func (r *run) workflows(ctx context.Context) error {
	d, err := r.findBothDrivers(ctx)
	if err != nil {
		return err
	}
	var started []*startedEngine
	for _, e := range r.engines(d) {
		if !r.takesPart(e.name) {
			continue
		}
		s := &startedEngine{engine: e, run: r}
		defer s.close()
		if err := s.start(ctx, d); errors.Is(err, errLeftOut) {
			log.Printf("%s: %v", e.name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		} else {
			started = append(started, s)
		}
	}

	figures := &table{title: "workflows"}
	for range r.rounds {
		for _, s := range started {
			if err := s.turn(ctx, figures); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	ratios := &table{title: "workflows: ours divided by theirs"}
	for _, s := range started {
		for _, rival := range s.rivals {
			ratios.addRatios(s.name+" to "+rival, figures, s.name, rival)
		}
	}
	return r.report(figures, ratios)
}

// startedEngine is an engine with its processes, which last for all rounds.
type startedEngine struct {
	engine
	run      *run
	server   *processes
	stop     func()
	cmd      *exec.Cmd
	orders   io.Writer
	figures  io.Reader
	lastRate float64
}

// start ends with a turn that only warms up.
func (s *startedEngine) start(ctx context.Context, d drivers) (err error) {
	if !d.has(s.needs) {
		return fmt.Errorf("%w: it is not installed", errLeftOut)
	}
	if s.server, err = s.run.newProcesses(); err != nil {
		return err
	}
	cmd := s.server.command(d.env, s.driver[0], s.driver[1:]...)
	cmd.Stderr = os.Stderr
	if s.stop, err = s.serve(ctx, s.server, cmd); err != nil {
		return err
	}
	if s.orders, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if s.figures, err = cmd.StdoutPipe(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("%w: %w", errLeftOut, err)
	}
	s.cmd = cmd
	return s.turn(ctx, &table{})
}

// turn runs each load once.
func (s *startedEngine) turn(ctx context.Context, figures *table) error {
	ctx, cancel := context.WithTimeout(ctx, engineTurnMax)
	defer cancel()
	defer context.AfterFunc(ctx, func() { s.signal(syscall.SIGKILL) })()
	if s.polls {
		s.signal(syscall.SIGCONT)
		defer s.signal(syscall.SIGSTOP)
	}
	for _, l := range s.loads {
		count := l.count
		if l.count == 0 {
			count = max(int(s.lastRate*s.run.duration.Seconds()), rateCountMin)
		}
		var value float64
		fmt.Fprintln(s.orders, l.mode, count) // if this fails, so does the read
		if _, err := fmt.Fscanln(s.figures, &value); err != nil {
			return fmt.Errorf("the driver gave no figure: %w", errors.Join(err, ctx.Err()))
		}
		if l.count == 0 {
			s.lastRate = value
		}
		figures.add(s.name, l.column, value)
	}
	return nil
}

func (s *startedEngine) signal(signal syscall.Signal) {
	_ = s.cmd.Process.Signal(signal) // it may have ended
}

func (s *startedEngine) close() {
	if s.cmd != nil {
		s.signal(syscall.SIGKILL)
		_ = s.cmd.Wait() // it reports the kill
	}
	if s.stop != nil {
		s.stop()
	}
	if s.server != nil {
		s.server.Close()
	}
}

// onMortar also adds env to the driver's environment.
func (r *run) onMortar(u use, env ...string) serveFunc {
	return func(ctx context.Context, p *processes, driver *exec.Cmd) (func(), error) {
		m, err := r.startMortar(ctx, p, 1, u)
		if err != nil {
			return nil, err
		}
		driver.Env = slices.Concat(driver.Env, env, []string{"BENCH_ADDR=" + m.http[0]})
		return func() { m.Close() }, nil
	}
}

func (r *run) onRedis(ctx context.Context, p *processes, driver *exec.Cmd) (func(), error) {
	s, err := startRedis(r, ctx, p, 1)
	if err != nil {
		return nil, err
	}
	driver.Env = append(driver.Env, "BENCH_ADDR="+s.(*redisServer).admin.Options().Addr)
	return func() { s.Close() }, nil
}

func (r *run) onPostgres(ctx context.Context, p *processes, driver *exec.Cmd) (func(), error) {
	url, err := r.startPostgres(ctx, p)
	if err != nil {
		return nil, err
	}
	driver.Env = append(driver.Env, "BENCH_ADDR="+url)
	return func() { stopPostgres(p) }, nil
}
