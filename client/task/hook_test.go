//go:build linux || darwin

package task_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a hook runs although the queue of its ended job is gone. If that had
// steps, the hook is done only when it has asked what is missing.
func TestHookOfDeletedQueue(t *testing.T) {
	for _, c := range []struct {
		isWorkflow, asks bool
		want             string
	}{{false, false, api.JobDone}, {true, true, api.JobDone}, {true, false, api.JobDead}} {
		ctx, conn := t.Context(), brokertest.Start(t).Client()
		app, _ := newApp(conn, task.AppOptions{})
		undo := task.Define[task.Ended, task.None]("undo", task.Options{})
		seen := new(lines)
		undo.Handle(app, func(ctx context.Context, ended task.Ended) (task.None, error) {
			fmt.Fprint(seen, ended.State)
			if c.asks {
				wantText(t, ended.Err(ctx), "no such topic")
			}
			return task.None{}, nil
		})
		must(app.Queue(ctx, "default"))
		job := must(task.Define[task.None, int]("order", task.Options{Queue: "gone", OnCancel: undo}).Publish(ctx, app, task.None{}, task.PublishOptions{}))
		if c.isWorkflow {
			wantText(t, job.Signal(ctx, "early", nil), "<nil>")
		}
		must(job.Cancel(ctx))
		var hooks []api.Hook
		eventually(func() bool {
			hooks = must(job.Info(ctx)).Hooks
			return len(hooks) > 0 && hooks[0].Job != ""
		})
		must(conn.DeleteTopic(ctx, "gone"))

		stop := work(t, app)
		wantText(t, must(conn.WaitJob(ctx, "default", hooks[0].Job, client.JobOptions{})).State, c.want)
		wantText(t, seen, "cancelled")
		stop()
	}
}
