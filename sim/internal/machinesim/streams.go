package machinesim

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/wire"
)

func (l *Leader) hasStreams() bool {
	return l.hasWorkflows() && l.Plan.Knob("streams") != 0
}

// actOnStreams sometimes writes chunks for a running job, or trims a queue's
// streams. It runs before each action of a plan.
func (l *Leader) actOnStreams() {
	if !l.hasStreams() || l.rand.Bool(600) {
		return
	}
	j := l.pick(func(j *job) bool { return l.entry(j).State == machine.DeliveryOut })
	switch {
	case j == nil:
	case l.rand.Bool(50):
		l.trim(j.topic, op.StreamsPartition, l.view.LastSeq(j.topic, op.StreamsPartition))
	default:
		l.write(j, l.entry(j).Delivery, oneOf(l.rand, nil, l.stepName("step")))
	}
}

// writeBefore usually writes some chunks to the job's stream, just before the
// worker's change c is applied.
func (l *Leader) writeBefore(j *job, c *op.WorkflowChange) {
	switch {
	case !l.hasStreams() || l.rand.Bool(400):
	case c.Action == op.WorkflowSave || c.Action == op.WorkflowFail:
		l.write(j, c.Delivery, c.Name)
	default:
		l.write(j, c.Delivery, nil)
	}
}

// write applies one or more stream writes for a delivery. Some repeat or skip
// chunks, or claim to come from an earlier or later rerun of the handler.
func (l *Leader) write(j *job, delivery op.DeliveryID, step []byte) {
	r := l.rand
	for range []int{1, 3, 40}[r.Weighted(200, 20, 1)] {
		// A rival action, which overtakes an op, may have written for another
		// delivery in the meantime.
		if j.written.Delivery != delivery {
			j.written = actor.ChunkRun{Delivery: delivery}
		}
		run := j.written
		switch r.Weighted(50, 6, 1, 1, 1) {
		case 1:
			run.Next -= min(run.Next, uint32(r.Range(1, 3)))
		case 2:
			run.Next++
		case 3:
			run.Rerun, run.Next = run.Rerun+1, 0
		case 4:
			run.Rerun -= min(run.Rerun, 1)
		}
		c := op.WorkflowChange{Action: op.WorkflowWrite, Job: j.Origin, Delivery: delivery, Name: step, Index: run.Next, Rerun: run.Rerun}
		for range r.Weighted(1, 20, 5, 5) {
			c.Value = append(c.Value, run.Line()...)
		}
		if c.Value == nil && step != nil { // a write without chunks voids the step's open chunks, and takes one index
			run.Next++
		}
		if l.uses("no room") && r.Bool(100) {
			c.Flags = op.WorkflowNoRoom
		}
		isAhead := run.Rerun > j.written.Rerun || run.Rerun == j.written.Rerun && run.Next > j.written.Next
		if l.change(c, op.Op{}).Code == wire.CodeOK && isAhead {
			j.written = run
		}
	}
}
