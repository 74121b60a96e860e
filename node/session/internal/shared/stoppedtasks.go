package shared

// This file holds back the tasks whose workflows cannot go on while the disk is
// full. The other jobs of their queues drain, which is what frees the disk
// (tenants.md, "A full disk").

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

const (
	stoppedTasksMax = 256 // of one group
	// postponedMax bounds the jobs of a partition that wait in the ledger. They
	// enlarge the checkpoint, for which a full disk has little room.
	postponedMax = 1 << 14
)

func taskOf(rec *format.Record) op.KeyHash { return op.HashKey(joboption.Task.In(rec.Headers)) }

// StopTask is called when a run has given up for lack of room. Each further job
// of its task would run one more step, which would have to be stored.
func (gs *Groups) StopTask(delivery op.DeliveryID) {
	j := gs.held.running.find(delivery)
	if j == nil || gs.view.Settings().Version < feature.WorkflowBranches { // an older log cannot postpone
		return
	}
	if gs.stopped == nil {
		gs.stopped = map[op.GroupID][]op.KeyHash{}
	}
	if tasks := gs.stopped[j.key.group]; len(tasks) < stoppedTasksMax && !slices.Contains(tasks, j.task) {
		gs.stopped[j.key.group] = append(tasks, j.task)
	}
}

// HasStoppedTasks reports whether some jobs of a group wait for room.
func (gs *Groups) HasStoppedTasks(g *machine.GroupView) bool {
	return len(gs.stopped[g.ID]) > 0 && gs.host.StepsWait(g.Topic)
}

// isStopped reports whether a job has to wait for room.
func (d *dispatch) isStopped(s *scan, seq op.Sequence, rec *format.Record) bool {
	if !d.gs.HasStoppedTasks(d.state) {
		delete(d.gs.stopped, d.group.id)
		return false
	}
	if len(joboption.Task.In(rec.Headers)) == 0 { // only its own steps tell such a job from a plain one
		w, _ := d.gs.view.Workflow(op.Origin{Group: d.group.id, Partition: s.part, Sequence: seq})
		return w.Steps > 0
	}
	return slices.Contains(d.gs.stopped[d.group.id], taskOf(rec))
}

// passStopped goes on without such a job.
func (d *dispatch) passStopped(s *scan, job machine.PlannedJob) {
	if _, inLedger := s.view.Delivery(job.Sequence); !inLedger && s.view.Handed() >= postponedMax {
		d.retryIn(memoryPause)
		d.plan.HoldPartition()
		return
	}
	d.postpone(job)
}
