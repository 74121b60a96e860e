//go:build linux || darwin || windows

package brokertest_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// queueWith makes a queue with a job for each letter of keys, which is its key.
// The jobs of the key h have a high priority.
func queueWith(t *testing.T, c *client.Client, name string, o client.QueueOptions, settings client.Settings, keys string) {
	t.Helper()
	ctx := t.Context()
	_, err := c.DeclareQueue(ctx, name, o)
	check(t, err)
	check(t, c.SetTopic(ctx, name, settings))
	p, err := c.Producer(ctx, name, client.ProducerOptions{})
	check(t, err)
	for _, key := range keys {
		m := client.Message{Key: []byte{byte(key)}}
		if key == 'h' {
			m.Priority = client.PriorityHigh
		}
		_, err := p.Publish(ctx, m)
		check(t, err)
	}
}

func metrics(t *testing.T, b *brokertest.Broker) string {
	t.Helper()
	resp, err := http.Get("http://" + b.AdminAddr() + "/metrics")
	check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	return string(text)
}

// Goal: the counts, explain and the metrics name the pause or limit that holds
// a queue back, and none while a job could start.
func TestHeld(t *testing.T) {
	b := brokertest.Start(t, "listen_admin=127.0.0.1:0")
	c, ctx := b.Client(), t.Context()
	for i, x := range []struct{ setting, value, held, why string }{
		{"paused", "true", "paused", "the topic is paused"},
		{"max_running", "2", "running_limit", "2 jobs in flight use up max_running=2"},
		{"max_started", "2", "started_limit", "max_started=2 is reached, with 2 jobs in progress"},
		{"max_rate", "1/h", "rate_limit", "max_rate=1/h allows the next start in"},
		{"max_running_per_key", "1", "key_running_limit", `has reached max_running_per_key=1; the key is "a"`},
		{"max_rate_per_key", "1/h", "key_rate_limit", "has reached max_rate_per_key=1/h"},
	} {
		name := fmt.Sprint("q", i)
		queueWith(t, c, name, client.QueueOptions{}, client.Settings{x.setting: x.value}, "aaab")
		if q, err := c.Queue(ctx, name); err != nil || q.Held != "" && !q.Paused || q.Priorities != nil {
			t.Errorf("%s, before a start: %+v, %v", x.setting, q, err)
		}
		_, err := c.Receive(ctx, name, client.ReceiveOptions{Max: 10})
		check(t, err)

		q, err := c.Queue(ctx, name)
		check(t, err)
		all, err := admin.Through(c).Explain(ctx, name, 0, "")
		check(t, err)
		series := fmt.Sprintf(`mortarmq_group_held{group="",reason=%q,topic=%q} 1`, x.held, name)
		if q.Held != x.held || all[0].Holds != x.held || !strings.Contains(all[0].Why, x.why) || !strings.Contains(metrics(t, b), series) {
			t.Errorf("%s: held %q, explained as %s: %s; or no series %s", x.setting, q.Held, all[0].Holds, all[0].Why, series)
		}
	}
}

// Goal: under max_started, explain lists the jobs in progress, and autoscalers
// count only the jobs that can run.
func TestExplainMaxStarted(t *testing.T) {
	c, ctx := brokertest.Start(t).Client(), t.Context()
	queueWith(t, c, "q", client.QueueOptions{}, client.Settings{"max_started": "2", "retry_backoff_base_ms": "1h", "retry_backoff_max_ms": "1h"}, "aaaaa")
	wantRunnable := func(want uint64) {
		t.Helper()
		if q, err := c.Queue(ctx, "q"); err != nil || q.Runnable != want {
			t.Errorf("%d jobs are runnable, want %d: %v", q.Runnable, want, err)
		}
	}
	wantRunnable(2)
	jobs, err := c.Receive(ctx, "q", client.ReceiveOptions{Max: 10})
	check(t, err)
	check(t, c.Nack(ctx, jobs[0].Receipt, client.NackOptions{}))
	wantRunnable(1)

	all, err := admin.Through(c).Explain(ctx, "q", 0, "")
	check(t, err)
	p := all[0].InProgress
	if p.Limit != 2 || p.Count != 2 || len(p.Jobs) != 2 || p.Jobs[0].State != "retrying" || p.Jobs[1].State != "running" {
		t.Fatalf("in progress: %+v", p)
	}
	_, err = c.CancelJob(ctx, "q", p.Jobs[0].Job, client.JobOptions{})
	check(t, err)
	wantRunnable(2)
}

// Goal: explain names the cost that a bucket saves up for, its debt, and the
// limits that a key has of its own.
func TestCostIsExplained(t *testing.T) {
	c, ctx := brokertest.Start(t).Client(), t.Context()
	for name, x := range map[string]struct{ setting, key, held, why string }{
		"queue": {"max_rate", "", "rate_limit", "max_rate=1/h allows"},
		"keys":  {"max_rate_per_key", "a", "key_rate_limit", "max_rate_per_key=1/h"},
		"own":   {"", "a", "key_limit", "its own, max_rate=1/h max_burst=100"},
	} {
		queueWith(t, c, name, client.QueueOptions{}, client.Settings{"max_burst": "100"}, "")
		if x.setting != "" {
			check(t, c.SetTopic(ctx, name, client.Settings{x.setting: "1/h"}))
		} else {
			_, err := c.SetLimit(ctx, name, "a", client.Settings{"max_rate": "1/h"})
			check(t, err)
		}
		p, err := c.Producer(ctx, name, client.ProducerOptions{})
		check(t, err)
		for range 2 {
			_, err := p.Publish(ctx, client.Message{Key: []byte("a"), Cost: 70})
			check(t, err)
		}
		wantWhy := func(text string) {
			t.Helper()
			all, err := admin.Through(c).Explain(ctx, name, 0, "")
			check(t, err)
			if got := all[0]; got.Holds != x.held || !strings.Contains(got.Why, x.why) || !strings.Contains(got.Why, text) {
				t.Errorf("%s is explained as %s: %s; want %q", name, got.Holds, got.Why, text)
			}
		}

		jobs, err := c.Receive(ctx, name, client.ReceiveOptions{Max: 10})
		check(t, err)
		wantWhy("a cost of 70, and the bucket holds 30 of max_burst=100")
		check(t, c.ReportCost(ctx, jobs[0].Receipt, 500))
		wantWhy("a debt of 400")
		_, err = c.ClearDebt(ctx, name, x.key)
		check(t, err)
		wantWhy("the bucket holds 0 of")
	}
}

// Goal: waiting jobs are counted by priority and by key, over all partitions,
// and explain names the failed job that blocks a key.
func TestWaitingJobs(t *testing.T) {
	b := brokertest.Start(t, "listen_admin=127.0.0.1:0")
	c, ctx := b.Client(), t.Context()
	queueWith(t, c, "fair", client.QueueOptions{Partitions: 4}, client.Settings{"fair": "true"}, "abbbhhcccc")
	q, err := c.Queue(ctx, "fair")
	if p := q.Priorities; err != nil || len(p) != 2 || p[0].Priority != "high" || p[0].Waiting != 2 || p[1].Waiting != 8 {
		t.Errorf("priorities: %+v, %v", p, err)
	}
	if keys, err := c.Keys(ctx, "fair", "", 3); err != nil || fmt.Sprint(keys) != "{[{c  4 0} {b  3 0} {h  2 0}] false}" {
		t.Errorf("keys: %v, %v", keys, err)
	}

	queueWith(t, c, "ordered", client.QueueOptions{OrderByKey: true}, client.Settings{"retry_backoff_base_ms": "1h", "retry_backoff_max_ms": "1h"}, "aaa")
	jobs, err := c.Receive(ctx, "ordered", client.ReceiveOptions{})
	check(t, err)
	check(t, c.Nack(ctx, jobs[0].Receipt, client.NackOptions{}))
	all, err := admin.Through(c).Explain(ctx, "ordered", 0, "")
	if x := all[0]; err != nil || x.BlockedBy != 1 || x.BlockingJob == "" || x.Retrying != 1 || !strings.Contains(x.Why, "behind message 1, which is retried in") {
		t.Errorf("explained as %+v, %v", x, err)
	}

	text := metrics(t, b)
	for _, series := range []string{
		`mortarmq_group_waiting{group="",priority="high",topic="fair"} 2`, `mortarmq_group_retrying{group="",topic="ordered"} 1`,
		`mortarmq_group_oldest_waiting_seconds{group="",priority="high",topic="fair"}`,
	} {
		if !strings.Contains(text, series) {
			t.Errorf("no series %s", series)
		}
	}
	queueWith(t, c, "plain", client.QueueOptions{}, client.Settings{"fair": "false"}, "a")
	if _, err := c.Keys(ctx, "plain", "", 0); err == nil || !strings.Contains(err.Error(), "fair=true") {
		t.Errorf("the keys of a plain queue: %v", err)
	}
}

// Goal: a worker is idle only when no job is held back any more.
func TestIdleNotWhileHeld(t *testing.T) {
	testtime.Waits(t)
	for setting, value := range map[string]string{"paused": "true", "max_rate": "1/h", "max_rate_per_key": "1/h"} {
		c := brokertest.Start(t).Client()
		ctx, stop := context.WithCancel(t.Context())
		queueWith(t, c, "q", client.QueueOptions{}, client.Settings{setting: value}, "aaa")
		var done atomic.Int32
		idle := make(chan int32, 8)
		w, err := c.Worker(ctx, "q", client.WorkerOptions{OnIdle: func() { idle <- done.Load() }})
		check(t, err)
		ended := make(chan error)
		go func() {
			ended <- w.Run(ctx, func(context.Context, *client.Delivery) error { done.Add(1); return nil })
		}()

		// Only after an empty receive that did not wait does one wait.
		for held := false; !held; {
			q, err := c.Queue(ctx, "q")
			check(t, err)
			held = q.Held != "" && q.InFlight == 0 && q.Receives > 0
		}
		check(t, c.SetTopic(ctx, "q", client.Settings{setting: "default"}))
		if n := <-idle; n != 3 {
			t.Errorf("%s: idle after %d of 3 jobs", setting, n)
		}
		stop()
		<-ended
	}
}
