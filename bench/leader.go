package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// The shape of the loads of tasks and workflows.
const (
	taskApps       = 4   // each publishes and works on its own connection
	taskPublishers = 128 // of one app
	taskSlots      = 512 // likewise
	tasksMax       = 2 * taskApps * taskSlots
)

// leaderLoads are the rows of leader's tables.
var leaderLoads = []struct {
	name  string
	flags []string
	start startFunc
}{
	{name: "jobs in one queue", start: jobsIn(1)},
	{name: "jobs in 1000 queues", start: jobsIn(1000)},
	{name: "tasks with a result and a history", flags: []string{"--history-ms", "7d"}, start: tasksOf(double)},
	{name: "workflows of three steps", start: tasksOf(threeSteps)},
	{name: "workflows that call a child", start: tasksOf(callChild)},
}

// startFunc starts a load. Call stop after an error too.
type startFunc func(context.Context, *mortar) (*flow, error)

// leader measures how much of the leader's turns a job or a workflow takes
// under full load. Each turn has new servers.
func (r *run) leader(ctx context.Context) error { return r.onEachSize(ctx, r.leaderOn) }

func (r *run) leaderOn(ctx context.Context, nodes int) error {
	t := &table{title: nodesText(nodes) + ", full load"}
	for range r.rounds {
		for _, load := range leaderLoads {
			if !r.takesPart(load.name) {
				continue
			}
			rate, busy, err := r.leaderTurn(ctx, nodes, load.flags, load.start)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", load.name, nodesText(nodes), err)
			}
			t.add(load.name, "thousand a second", rate/1000)
			t.add(load.name, "leader busy", busy)
			t.add(load.name, "µs of turns for each", busy/rate*1e6)
		}
	}
	return r.report(t)
}

// leaderTurn returns the jobs done a second, and the share of the time that the
// leader has spent in turns.
func (r *run) leaderTurn(ctx context.Context, nodes int, flags []string, start startFunc) (rate, busy float64, err error) {
	p, err := r.newProcesses()
	if err != nil {
		return 0, 0, err
	}
	defer p.Close()
	m, err := r.startMortar(ctx, p, nodes, asQueue, flags...)
	if err != nil {
		return 0, 0, err
	}
	defer m.Close()
	f, err := start(ctx, m)
	defer f.stop()
	if err != nil {
		return 0, 0, err
	}
	leader, err := m.leaderAdmin(ctx)
	if err != nil {
		return 0, 0, err
	}
	time.Sleep(r.warmUp)

	before, err := scrape(ctx, leader)
	if err != nil {
		return 0, 0, err
	}
	began, doneBefore := time.Now(), f.done.Load()
	time.Sleep(r.duration)
	rate = float64(f.done.Load()-doneBefore) / time.Since(began).Seconds()
	after, err := scrape(ctx, leader)

	// A busy node answers late, so the share is taken by its own clock.
	const turns, uptime = "mortarmq_turn_seconds_total", "mortarmq_broker_uptime_seconds"
	busy = (after[turns] - before[turns]) / (after[uptime] - before[uptime])
	return rate, busy, errors.Join(err, f.failed.err())
}

// scrape returns the metrics of an admin port.
func scrape(ctx context.Context, addr string) (map[string]float64, error) {
	var page strings.Builder
	if _, err := download(ctx, "http://"+addr+"/metrics", &page); err != nil {
		return nil, err
	}
	metrics := map[string]float64{}
	for line := range strings.Lines(page.String()) {
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if value, err := strconv.ParseFloat(text, 64); err == nil { // others are comments
			metrics[series] = value
		}
	}
	return metrics, nil
}

func jobsIn(queues int) startFunc {
	return func(ctx context.Context, m *mortar) (*flow, error) { return startFlow(ctx, m, queues, true) }
}

// operand is the arguments and the result of each task and step.
type operand struct{ Value int }

var (
	measuredTask = task.Define[operand, operand]("measured", task.Options{})
	childTask    = task.Define[operand, operand]("child", task.Options{})
)

func double(_ context.Context, n operand) (operand, error) { return operand{2 * n.Value}, nil }

func threeSteps(ctx context.Context, n operand) (_ operand, err error) {
	for _, name := range []string{"first", "second", "third"} {
		n, err = task.Step(ctx, name, func(ctx context.Context) (operand, error) { return double(ctx, n) })
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

func callChild(ctx context.Context, n operand) (operand, error) {
	return childTask.Call(ctx, "child", n, task.ChildOptions{})
}

// tasksOf keeps tasksMax jobs of a function under way. One counts when the
// function has returned its result.
func tasksOf(function func(context.Context, operand) (operand, error)) startFunc {
	return func(ctx context.Context, m *mortar) (*flow, error) {
		f := &flow{room: make(chan struct{}, tasksMax)}
		ctx, f.cancel = context.WithCancel(ctx)
		for range taskApps {
			c, err := m.connect(ctx)
			if err != nil {
				return f, err
			}
			f.clients = append(f.clients, c)
			app := task.NewApp(c, task.AppOptions{})
			childTask.Handle(app, double)
			measuredTask.Handle(app, func(ctx context.Context, n operand) (operand, error) {
				result, err := function(ctx, n)
				if err == nil {
					f.finish()
				}
				return result, err
			})
			f.running.Go(func() { f.failed.note(app.Work(ctx, client.WorkerOptions{Slots: taskSlots})) })
			for range taskPublishers {
				f.running.Go(func() { publishTasks(ctx, f, app) })
			}
		}
		return f, nil
	}
}

func publishTasks(ctx context.Context, f *flow, app *task.App) {
	for n := 0; f.awaitRoom(ctx); n++ {
		_, err := measuredTask.Publish(ctx, app, operand{n}, task.PublishOptions{})
		f.failed.note(err)
	}
}
