package actor

import (
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// changeJobs begins a cancel or a retry, by listing the jobs for it.
func (k *keeper) changeJobs(q *stage.Queue, e *plan.Event) {
	c := &queueChange{queue: q, then: inspect.QueryRetry, every: int(e.Int("every"))}
	state := wire.JobRetrying
	if e.Kind.Name == "cancel_jobs" {
		c.then, state = inspect.QueryCancel, wire.JobState(e.Int("state"))
	}
	c.Query = inspect.Query{Kind: inspect.QueryJobs, Topic: q.Name, Group: stage.SharedGroupOf(e), Max: int(e.Int("max")),
		Jobs: &inspect.JobQuery{State: state, Brief: true}}
	k.add(c)
}

// onListed turns a list into its change, and reports whether that names a job.
func (c *queueChange) onListed(a *inspect.Answer) bool {
	c.Kind, c.Jobs = c.then, &inspect.JobQuery{}
	if c.Kind == inspect.QueryRetry {
		c.Jobs.State = wire.JobRetrying
	}
	for i := c.every - 1; i < len(a.Jobs); i += c.every {
		c.Jobs.IDs = append(c.Jobs.IDs, a.Jobs[i].ID)
	}
	return len(c.Jobs.IDs) > 0
}
