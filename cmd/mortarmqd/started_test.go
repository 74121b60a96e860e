//go:build linux || darwin

package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire/api"
)

// asImportWorker makes the test binary a worker of the tasks below.
const asImportWorker = "TEST_MORTARMQD_RUNS_IMPORT_WORKER"

const imports, importsAtOnce = 50, 2

// numbered is the argument of those tasks.
type numbered struct{ N int }

var (
	importAll  = task.Define[numbered, int]("import_all", task.Options{Queue: "jobs"})
	importFile = task.Define[numbered, int]("import_file", task.Options{Queue: "imports"})
	importPart = task.Define[numbered, int]("import_part", task.Options{Queue: "jobs"})
)

func newImportApp(c *client.Client) *task.App {
	retries := client.Settings{"delivery_max_attempts": "0", "retry_backoff_base_ms": "100", "retry_backoff_max_ms": "100"}
	limited := client.Settings{"max_started": fmt.Sprint(importsAtOnce), "retry_backoff_base_ms": "100", "retry_backoff_max_ms": "100"}
	queues := map[string]client.Settings{"jobs": retries, "imports": limited}
	return task.NewApp(c, task.AppOptions{Queues: queues, Logger: slog.New(slog.DiscardHandler)})
}

// sumOfChildren runs n children of a task, and adds up their results.
func sumOfChildren(ctx context.Context, child *task.Task[numbered, int], n int) (sum int, err error) {
	items := make([]numbered, n)
	for i := range items {
		items[i].N = i
	}
	results, err := child.Map(ctx, "children", items, task.ChildOptions{})
	if err != nil {
		return 0, err
	}
	for result, err := range results {
		if err != nil {
			return 0, err
		}
		sum += result
	}
	return sum, nil
}

// runImportWorker works until it is killed. Each run of an import writes to a
// diary that all workers share.
func runImportWorker(addrs, diary string) error {
	f, err := os.OpenFile(diary, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	c, err := client.Dial(context.Background(), client.Options{Addrs: strings.Split(addrs, ","), DialTimeout: time.Minute})
	if err != nil {
		return err
	}
	app := newImportApp(c)
	importAll.Handle(app, func(ctx context.Context, all numbered) (int, error) { return sumOfChildren(ctx, importFile, all.N) })
	importPart.Handle(app, func(context.Context, numbered) (int, error) {
		time.Sleep(30 * time.Millisecond)
		return 1, nil
	})
	importFile.Handle(app, func(ctx context.Context, file numbered) (int, error) {
		fmt.Fprintln(f, "run", file.N, os.Getpid())
		parts, err := sumOfChildren(ctx, importPart, 3)
		if err == nil {
			fmt.Fprintln(f, "end", file.N, os.Getpid())
		}
		return parts, err
	})
	return app.Work(context.Background(), client.WorkerOptions{Slots: 8, Lease: 2 * time.Second})
}

// Goal: with max_started=2, two of 50 workflows with children are in progress
// and never more, while workers and leaders are killed. All of them finish.
func TestMaxStartedOverFailovers(t *testing.T) {
	testtime.Slow(t, "it kills workers and leaders under load")
	t.Parallel()
	p := newEmptyPlant(t, 0)
	p.workerRole = asImportWorker
	app := newImportApp(newWorkshop(t, p.addrs()...).dial())
	if err := app.Sync(t.Context(), task.SyncOptions{}); err != nil {
		t.Fatal(err)
	}
	all, err := importAll.Publish(t.Context(), app, numbered{imports}, task.PublishOptions{})
	if err != nil {
		t.Fatal(err)
	}
	p.workers = append(p.workers, p.startWorker(), p.startWorker())

	awaitEnds := func(n int) { p.until("more imports end", func() bool { return p.count("end") >= n }) }
	for i, fault := range []func(){p.killWorkers, func() { p.end(syscall.SIGKILL, p.healthy()) }, p.killWorkers, p.heal, p.killWorkers} {
		awaitEnds(7 * (i + 1))
		fault()
	}
	awaitEnds(imports)
	p.until("all jobs are settled", func() bool {
		var q api.Queue
		return p.ask(p.healthy(), http.MethodGet, "/v1/queues/jobs", &q) && q.Backlog == api.Backlog{}
	})
	if parts, err := all.Result(t.Context()); err != nil || parts != 3*imports {
		t.Errorf("the result is %d, %v", parts, err)
	}
	if most := mostInProgress(p.readDiary()); most != importsAtOnce {
		t.Errorf("at most %d imports were in progress, want %d", most, importsAtOnce)
	}
}

// mostInProgress takes an import to be in progress from its first line in the
// diary to its last.
func mostInProgress(diary string) (most int) {
	first, last := map[string]int{}, map[string]int{}
	lines := strings.Split(strings.TrimSpace(diary), "\n")
	for i, line := range lines {
		if words := strings.Fields(line); words[0] != "killed" {
			if _, ok := first[words[1]]; !ok {
				first[words[1]] = i
			}
			last[words[1]] = i
		}
	}
	for i := range lines {
		n := 0
		for file := range first {
			if first[file] <= i && i <= last[file] {
				n++
			}
		}
		most = max(most, n)
	}
	return most
}
