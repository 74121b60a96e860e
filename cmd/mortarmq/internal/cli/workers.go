package cli

import (
	"context"

	"github.com/mortarmq/mortarmq/client/admin"
)

var workerColumns = columnList("worker probation running successes failures last_receive_ms oldest_running_ms next_job_ms")

const workersHelp = "The leader counts since it leads, and forgets a worker that is absent for two minutes.\n" +
	"The worker - stands for all callers of HTTP and SQS without a name."

func groupsWorkers(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Workers(ctx, c.group())
	if err != nil {
		return err
	}
	if len(list.Items) < list.Total {
		c.notef("these are %d of %d workers, those on probation first", len(list.Items), list.Total)
	}
	t := c.table()
	for _, w := range list.Items {
		t.row(groupCell(w.Name), w.Probation, w.Running, w.Successes, w.Failures, w.LastReceiveMs, w.OldestRunningMs, w.NextJobMs)
	}
	return t.print()
}

// topicsWorkers is groups workers --queue.
func topicsWorkers(ctx context.Context, c *call, a *admin.Client) error {
	c.ofQueue = true
	return groupsWorkers(ctx, c, a)
}
