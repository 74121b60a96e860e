//go:build linux || darwin

package task_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/client/task"
)

// BenchmarkHistory runs empty tasks on a broker with a data directory, in turns
// without and with a history. The ratios are the rate with it to the rate
// without: by the clock, and by the CPU time of broker, publishers and worker.
func BenchmarkHistory(b *testing.B) {
	var byClock, byCPU []float64
	var with tasksCost
	for b.Loop() {
		without := costOfTasks(b, "0")
		with = costOfTasks(b, "7d")
		byClock = append(byClock, without.took.Seconds()/with.took.Seconds())
		byCPU = append(byCPU, without.cpu.Seconds()/with.cpu.Seconds())
	}
	for name, ratios := range map[string][]float64{"clock": byClock, "cpu": byCPU} {
		slices.Sort(ratios)
		b.ReportMetric(ratios[0], name+"-min")
		b.ReportMetric(ratios[len(ratios)/2], name+"-median")
		b.ReportMetric(ratios[len(ratios)-1], name+"-max")
	}
	b.ReportMetric(costedTasks/with.took.Seconds(), "jobs/s")
	b.ReportMetric(float64(with.historyBytes)/costedTasks, "bytes/job")
}

const costedTasks, costedAtOnce = 64_000, 128

type tasksCost struct {
	took, cpu    time.Duration
	historyBytes uint64
}

func costOfTasks(b *testing.B, historyTime string) tasksCost {
	type order struct {
		ID   int
		User string
	}
	config := map[string]string{"history_ms": historyTime, "listen_admin": "127.0.0.1:0"}
	server := must(broker.Open(broker.Options{Dir: b.TempDir(), Config: config, Log: slog.New(slog.DiscardHandler)}))
	defer server.Close()
	c := must(server.Client())
	defer c.Close()
	app := task.NewApp(c, task.AppOptions{})
	ship := task.Define[order, task.None]("ship", task.Options{Queue: "orders"})
	working, stop := context.WithCancel(b.Context())
	defer stop()
	var done atomic.Int64
	ship.Handle(app, func(context.Context, order) (task.None, error) {
		if done.Add(1) == costedTasks {
			stop()
		}
		return task.None{}, nil
	})

	began, used := time.Now(), processCPU(b)
	var publishers sync.WaitGroup
	for range costedAtOnce {
		publishers.Go(func() {
			for id := range costedTasks / costedAtOnce {
				must(ship.Publish(b.Context(), app, order{4711 + id, "anna@example.com"}, task.PublishOptions{}))
			}
		})
	}
	if err := app.Work(working, client.WorkerOptions{Name: "worker-1:4242", Slots: costedAtOnce}); working.Err() == nil {
		b.Fatal(err)
	}
	publishers.Wait()
	cost := tasksCost{took: time.Since(began), cpu: processCPU(b) - used}
	operator := must(admin.New(admin.Options{Addrs: []string{server.AdminAddr()}}))
	for _, use := range must(operator.Topic(b.Context(), "orders")).Disk {
		if use.Kind == "history" {
			cost.historyBytes = use.Bytes
		}
	}
	return cost
}

func processCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
