package operator

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A QueryProceed or QueryWake names its jobs as a QueryCancel does. Each gets
// an op of its own.

// concernsHolds reports whether a change of jobs needs format version 8.
func concernsHolds(q *inspect.Query) bool {
	return q.Kind == inspect.QueryProceed || q.Kind == inspect.QueryWake || q.Jobs.State == wire.JobHeld
}

// checkHolds ends a change that concerns holds if the log cannot have any.
func (c *change) checkHolds(q *inspect.Query) {
	if concernsHolds(q) && c.view.Settings().Version < feature.HeldJobs {
		c.end(wire.CodeMetadataReadOnly, format.NeedsVersion("a change of held or sleeping jobs", feature.HeldJobs))
	}
}

// proceedOrWake proposes the op for the next job, unless that has left the
// selection. It returns false if it has to be called again in a later turn.
func (c *change) proceedOrWake(q *waitingQuery, job op.Origin, j *machine.JobView) bool {
	if c.inFlight >= redriveMax {
		return false // an outcome is a turn
	}
	c.jobs.next++
	if !c.jobs.isSingle && !c.view.IsSelected(job, j.State, q.Jobs.State) {
		return true
	}
	action := op.WorkflowWake
	if q.Kind == inspect.QueryProceed {
		action = op.WorkflowProceed
	}
	c.proposeWorkflow(&op.WorkflowChange{Action: action, Job: job})
	return true
}

// onHoldApplied records the result of such an op. One of many jobs that is
// refused does not stop the others.
func (c *change) onHoldApplied(job op.Origin, res *machine.Result) {
	switch {
	case res.Code == wire.CodeOK:
		c.jobs.changed++
	case res.Code == wire.CodeGroupExistsMismatch && !c.jobs.isSingle:
		c.refuseJob(job, res.Message)
	default:
		c.end(res.Code, res.Message)
	}
}
