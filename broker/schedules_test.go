//go:build linux || darwin

package broker_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a program sets a schedule over its one connection, and its worker gets
// the jobs. While a job runs one more waits for it, and further occurrences are
// skipped.
func TestScheduleFromGo(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, c := t.Context(), brokertest.Start(t).Client()
	w, err := c.Worker(ctx, "q", client.WorkerOptions{Slots: 2})
	check(err)
	set, err := c.SetSchedule(ctx, "q", "s", client.Schedule{Every: time.Second, Value: []byte{0xff}})
	if check(err); !set.Created {
		t.Error("it was not created")
	}

	working, stop := context.WithCancel(ctx)
	defer stop()
	jobs, release, ended := make(chan string), make(chan struct{}), make(chan error)
	go func() {
		ended <- w.Run(working, func(_ context.Context, d *client.Delivery) error {
			if string(d.Value) != "\xff" || d.Header(wire.HeaderScheduleName) != "s" {
				t.Errorf("the job has the value %q and the headers %v", d.Value, d.Headers())
			}
			jobs <- d.JobID()
			<-release
			return nil
		})
	}()
	first := <-jobs
	for set.Counts.Skipped == 0 || set.Counts.Jobs < 2 { // one may be skipped before the first job starts
		time.Sleep(50 * time.Millisecond)
		set.Schedule, err = c.Schedule(ctx, "q", "s")
		check(err)
	}
	run, err := c.RunSchedule(ctx, "q", "s")
	if check(err); !run.Skipped || run.Job == first || set.Counts.Jobs != 2 {
		t.Errorf("while %s runs: %+v, %+v", first, run, set.Counts)
	}
	waiting, err := c.Job(ctx, "q", run.Job, client.JobOptions{})
	if check(err); waiting.State != "blocked" || waiting.Name != "" {
		t.Errorf("the next job is %+v", waiting)
	}

	paused, err := c.PauseSchedule(ctx, "q", "s")
	check(err)
	release <- struct{}{}
	if second := <-jobs; !paused.Paused || paused.LastJob.Job != second || second != run.Job {
		t.Errorf("%+v", paused)
	}
	_, err = c.ResumeSchedule(ctx, "q", "s")
	check(err)
	all, err := c.Schedules(ctx, "q")
	if check(err); len(all) != 1 || all[0].Paused {
		t.Errorf("%+v", all)
	}
	deleted, err := c.DeleteSchedule(ctx, "q", "s")
	check(err)
	_, err = c.Schedule(ctx, "q", "s")
	if code, _ := client.CodeOf(err); !deleted || code != wire.CodeUnknownSchedule {
		t.Errorf("deleted: %t; then %v", deleted, err)
	}
	close(release)
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// Goal: a schedule gives its task and options to its job. A handler that
// declines the job gets it again as if for the first time.
func TestScheduleWithOptions(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	c := brokertest.Start(t).Client()
	w, err := c.Worker(ctx, "q", client.WorkerOptions{})
	_, setErr := c.SetSchedule(ctx, "q", "s", client.Schedule{
		Every: time.Hour, Task: "report", Attempts: client.UnlimitedAttempts, Backoff: client.NoBackoff, BackoffMax: time.Second, Expires: time.Hour,
	})
	_, runErr := c.RunSchedule(ctx, "q", "s")
	if err := errors.Join(err, setErr, runErr); err != nil {
		t.Fatal(err)
	}

	want := api.Options{Task: "report", Attempts: "0", Backoff: "0ms", BackoffMax: "1000ms", Expires: "3600000ms"}
	results := []error{client.Decline(nil), client.Release(nil), errors.New("failed"), nil}
	var got [][2]int
	_ = w.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		if d.Options() != want || d.Task() != want.Task || d.MaxAttempts != 0 {
			t.Errorf("the job has %+v and %d attempts", d.Options(), d.MaxAttempts)
		}
		got = append(got, [2]int{d.Attempt, d.Failures()})
		if len(got) == len(results) {
			stop()
		}
		return results[len(got)-1]
	})
	if !slices.Equal(got, [][2]int{{1, 0}, {1, 0}, {2, 0}, {3, 1}}) {
		t.Errorf("attempts and failures are %v", got)
	}
}
