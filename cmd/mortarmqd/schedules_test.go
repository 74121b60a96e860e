//go:build linux || darwin

package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

func mustTime(t *testing.T, text string) time.Time {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Error(err)
	}
	return at
}

// lateness collects how long after their nominal times jobs were seen.
type lateness struct {
	mu       sync.Mutex
	byMinute map[time.Time][]time.Duration
}

func (l *lateness) add(nominal, seen time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byMinute == nil {
		l.byMinute = map[time.Time][]time.Duration{}
	}
	l.byMinute[nominal] = append(l.byMinute[nominal], seen.Sub(nominal))
}

// of describes the jobs of some minutes.
func (l *lateness) of(minutes ...time.Time) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []time.Duration
	for _, m := range minutes {
		all = append(all, l.byMinute[m]...)
	}
	if slices.Sort(all); len(all) == 0 {
		return "no jobs"
	}
	return fmt.Sprintf("%d jobs, p50 %v, p99 %v", len(all), all[len(all)/2].Round(time.Millisecond), all[len(all)*99/100].Round(time.Millisecond))
}

// Goal: 10 000 schedules of one minute run for ten minutes on three nodes.
// Leaders are killed while they fire, and all nodes stay down for so long that
// occurrences are missed. Each occurrence is in the log once, or is counted.
func TestTenThousandSchedules(t *testing.T) {
	testtime.Long(t, "ten minutes of the wall clock")
	const queue, schedules, minutes = "reports", 10_000, 10
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := newTestCluster(t, nil)
	c.heal()
	c.healthy()
	cl, err := client.Dial(ctx, client.Options{Addrs: c.addrs(), DialTimeout: time.Minute})
	check(err)
	defer cl.Close()
	check(cl.Call(ctx, "PUT", "/v1/topics/"+queue, map[string]any{"queue": true, "settings": map[string]any{"retention_settled": false}}, nil))

	var wg sync.WaitGroup
	first := make([]time.Time, schedules)
	for from := range 50 {
		wg.Go(func() {
			for i := from; i < schedules; i += 50 {
				s, err := cl.SetSchedule(ctx, queue, fmt.Sprintf("%05d", i), client.Schedule{Cron: "* * * * *", AllowOverlap: i%2 == 0, SkipMissed: i%4 < 2})
				if err != nil {
					t.Error(err)
					return
				}
				first[i] = mustTime(t, s.Next[0])
			}
		})
	}
	if wg.Wait(); t.Failed() {
		return
	}

	var stored, started lateness
	w, err := cl.Worker(ctx, queue, client.WorkerOptions{Slots: 256})
	check(err)
	wg.Go(func() {
		_ = w.Run(ctx, func(_ context.Context, d *client.Delivery) error { // it ends with ctx
			started.add(mustTime(t, d.Header(wire.HeaderScheduleTime)), time.Now())
			return nil
		})
	})
	defer wg.Wait()
	defer cancel()

	begin := time.Now().Add(5 * time.Second).Truncate(time.Minute).UTC()
	minute := func(n int) time.Time { return begin.Add(time.Duration(n) * time.Minute) }
	for _, n := range []int{2, 4, 9} {
		if n == 9 {
			time.Sleep(time.Until(minute(6).Add(-2 * time.Second)))
			c.end(syscall.SIGKILL, 0, 1, 2)
			time.Sleep(time.Until(minute(8).Add(5 * time.Second)))
			c.heal()
		}
		time.Sleep(time.Until(minute(n).Add(-5 * time.Second)))
		leader := c.healthy()
		time.Sleep(time.Until(minute(n).Add(time.Duration(n) * 15 * time.Millisecond)))
		c.end(syscall.SIGKILL, leader)
		time.Sleep(10 * time.Second)
		c.heal()
	}
	time.Sleep(time.Until(minute(minutes).Add(15 * time.Second)))

	var all []api.Schedule
	c.until("the last minute", func() bool {
		all, err = cl.Schedules(ctx, queue)
		check(err)
		return !slices.ContainsFunc(all, func(s api.Schedule) bool { return !mustTime(t, s.Next[0]).After(minute(minutes)) })
	})
	times := map[string][]time.Time{}
	for _, r := range c.nodes[c.healthy()].log(queue)[0] {
		name, nominal := r.Headers[0].Value, mustTime(t, r.Headers[1].Value)
		times[name] = append(times[name], nominal)
		stored.add(nominal, mustTime(t, r.Time))
	}

	var sum api.ScheduleCounts
	for i, s := range all {
		next, n := mustTime(t, s.Next[0]), s.Counts
		jobs := slices.DeleteFunc(times[s.Name], func(at time.Time) bool { return !at.Before(next) })
		rises := slices.IsSortedFunc(jobs, time.Time.Compare) && len(slices.Compact(slices.Clone(jobs))) == len(jobs)
		if occurrences := uint64(next.Sub(first[i]) / time.Minute); !rises || n.Jobs != uint64(len(jobs)) || n.Jobs+n.Skipped+n.Missed != occurrences {
			t.Fatalf("schedule %s has %d occurrences, the counts %+v, and jobs for %v", s.Name, occurrences, n, jobs)
		}
		sum = api.ScheduleCounts{Jobs: sum.Jobs + n.Jobs, Skipped: sum.Skipped + n.Skipped, Missed: sum.Missed + n.Missed}
	}
	if len(all) != schedules || sum.Missed < schedules {
		t.Errorf("%d schedules have the counts %+v", len(all), sum)
	}
	t.Logf("%+v", sum)
	for n := 1; n <= minutes; n++ {
		t.Logf("minute %d: published: %s; started: %s", n, stored.of(minute(n)), started.of(minute(n)))
	}
	calm := []time.Time{minute(1), minute(3), minute(5), minute(10)}
	t.Logf("without a fault: published: %s; started: %s", stored.of(calm...), started.of(calm...))
}
