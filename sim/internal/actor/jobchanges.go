package actor

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// retriedStates are the words of the event retry_jobs.
var retriedStates = [...]wire.JobState{wire.JobRetrying, wire.JobDelayed, wire.JobDead}

// changeJobs begins a cancel or a retry, by listing the jobs for it.
func (k *keeper) changeJobs(q *stage.Queue, e *plan.Event) {
	c := &queueChange{queue: q, then: inspect.QueryRetry, every: int(e.Int("every"))}
	state := wire.JobState(e.Int("state"))
	if e.Kind.Name == "cancel_jobs" {
		c.then = inspect.QueryCancel
	} else {
		state = retriedStates[state]
	}
	k.inDoubt = k.inDoubt || state == wire.JobDead // its answer counts no moves
	c.Query = inspect.Query{Kind: inspect.QueryJobs, Topic: q.Name, Group: stage.SharedGroupOf(e), Max: int(e.Int("max")),
		Jobs: &inspect.JobQuery{State: state, Brief: true}}
	k.add(c)
}

// onListed turns a list into its change, and reports whether that names a job.
func (c *queueChange) onListed(a *inspect.Answer) bool {
	listed := c.Jobs.State
	c.Kind, c.Jobs = c.then, &inspect.JobQuery{}
	if c.Kind == inspect.QueryRetry || c.Max > 2 { // other cancels take their jobs in any state
		c.Jobs.State = listed
	}
	for i := c.every - 1; i < len(a.Jobs); i += c.every {
		c.Jobs.IDs = append(c.Jobs.IDs, a.Jobs[i].ID)
	}
	return len(c.Jobs.IDs) > 0
}

// recordCancels adds a cancel that was just sent to the history.
func (k *keeper) recordCancels(c *queueChange) {
	h := &k.w.Rec.Jobs
	c.cancels = len(h.Cancels)
	for _, id := range c.Jobs.IDs {
		h.Cancels = append(h.Cancels, checker.JobCancel{Job: jobOf(&c.Query, id), Call: checker.Time(k.w.Now), Return: checker.Forever})
	}
}

// confirmCancels follows an answer. That only counts the jobs, so nothing is
// known of any unless all have changed.
func (k *keeper) confirmCancels(c *queueChange, a *inspect.Answer) {
	if c.Kind != inspect.QueryCancel || a.Code != wire.CodeOK || int(a.Changed) != len(c.Jobs.IDs) {
		return
	}
	for i := range c.Jobs.IDs {
		k.w.Rec.Jobs.Cancels[c.cancels+i].Return = checker.Time(k.w.Now)
	}
}
