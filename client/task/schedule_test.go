//go:build linux || darwin

package task_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// Goal: a schedule that is set at run time has checked arguments and its task's
// options, and a prune keeps it.
func TestScheduleOfTask(t *testing.T) {
	ctx, c := t.Context(), brokertest.Start(t).Client()
	app, _ := newApp(c, task.AppOptions{Name: "shop"})
	yearly := task.ScheduleOptions{Cron: "@yearly", Key: "acme"}
	if set := must(add.Schedule(ctx, app, "acme", sum{A: 8, B: 9}, yearly)); set.Attempts != "1" || set.Key != "acme" {
		t.Errorf("the schedule is %+v", set)
	}
	if err := app.Sync(ctx, task.SyncOptions{Prune: true}); err != nil {
		t.Fatal(err)
	}
	work(t, app)
	wantText(t, must(add.Job(app, must(c.RunSchedule(ctx, "default", "acme")).Job).Result(ctx)), "17")
	_, err := add.Schedule(ctx, app, "wrong", sum{A: -1}, yearly)
	wantText(t, err, "A is negative")
}

// Goal: an application can list, count, find and discard its jobs.
func TestJobPage(t *testing.T) {
	ctx, c := t.Context(), brokertest.Start(t).Client()
	app, _ := newApp(c, task.AppOptions{History: time.Hour})
	fail := task.Define[sum, int]("fail", task.Options{Attempts: 1})
	fail.Handle(app, func(context.Context, sum) (int, error) { return 0, errors.New("no paper") })
	work(t, app)
	var dead [2]string
	for i := range dead {
		job := must(fail.Publish(ctx, app, sum{A: i}, task.PublishOptions{Unique: "may"}))
		_, err := job.Result(ctx)
		wantText(t, err, "no paper")
		dead[i] = job.ID
	}

	if all, failing := must(c.CountDone(ctx, "default", "")), must(c.CountDone(ctx, "default", "fail")); all != 1 || failing != 0 {
		t.Errorf("%d jobs are done, and %d of the failing task", all, failing)
	}
	if may, june := must(c.LastJob(ctx, "default", "may")), must(c.LastJob(ctx, "default", "june")); may != dead[1] || june != "" {
		t.Errorf("the last jobs are %q and %q", may, june)
	}
	if !must(c.DiscardJob(ctx, "default", dead[0])) || must(c.DiscardJob(ctx, "default", dead[0])) {
		t.Error("the job was not discarded exactly once")
	}
	left := must(c.JobDetails(ctx, "default", must(c.Jobs(ctx, "default", client.JobSelection{State: "dead"}, "", 0)).Items))
	if len(left) != 1 || *left[0].Value != `{"A":1,"B":0}` {
		t.Errorf("the dead jobs are %+v", left)
	}
}
