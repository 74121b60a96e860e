package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// HookView is the hook of an ended job. Until the leader has read that job's
// record, it may turn out to have none.
type HookView struct {
	Ended      op.Origin
	On         wire.JobState // JobDead or JobCancelled
	Reason     wire.JobReason
	IsWorkflow bool
	Letter     Letter // of a job that has died, while it is stored
	Phase      HookPhase
	Job        op.Origin // once it is stored
}

// Hook returns a hook, unless the queue of its ended job was reset or deleted.
func (v View) Hook(id HookID) (HookView, bool) {
	h, ok := workflowsOf(v.m).hooks.rows.Get(id.key())
	if !ok {
		return HookView{}, false
	}
	view := HookView{Ended: v.origin(id.job), On: id.on, Reason: h.reason, IsWorkflow: h.workflow != 0, Phase: h.phase, Job: v.origin(h.job)}
	if v.m.isStored(h.letter) {
		view.Letter = h.letter
	}
	return view, view.Ended.Sequence != 0
}

// HooksOf returns the hooks of an ended job.
func (v View) HooksOf(job op.Origin) (hooks []HookView) {
	for _, on := range [...]wire.JobState{wire.JobDead, wire.JobCancelled} {
		if h, ok := v.Hook(HookID{v.jobRef(job), on}); ok {
			hooks = append(hooks, h)
		}
	}
	return hooks
}

// DueHooks returns the hooks that the last op has made due, borrowed.
func (v View) DueHooks() []HookID { return workflowsOf(v.m).hooks.due }

// NextWaitingHook returns the next hook whose job is not stored yet.
func (v View) NextWaitingHook(after HookID) (HookID, bool) {
	after.on++
	key, ok := workflowsOf(v.m).hooks.unstored.Ceiling(after.key())
	return hookIDOf(key), ok
}

// WaitingHooks counts those of a partition's jobs, and tells the first of these
// jobs. The group exists.
func (v View) WaitingHooks(id op.GroupID, p op.PartitionID) (count int, first op.Sequence) {
	hook, ok := v.m.firstUnstoredHook(v.m.groups.find(id), p, sequenceMask)
	if !ok {
		return 0, 0
	}
	return workflowsOf(v.m).hooks.waiting[hook.job.lane], hook.job.seq
}

// MayHaveOnCancel reports whether a job, or a later one of its partition, has
// on_cancel. The group exists.
func (v View) MayHaveOnCancel(job op.Origin) bool {
	return v.m.mayHaveOnCancel(v.m.groups.find(job.Group), job.Partition, job.Sequence)
}

// HooksAreFull reports whether the limit of TextHooksMax is reached.
func (v View) HooksAreFull() bool { return workflowsOf(v.m).hooks.rows.Len() >= hooksMax }

// PinnedIn returns the first record of x that a hook needs, or 0.
func (v View) PinnedIn(id op.TopicID, p op.PartitionID, x op.Gap) op.Sequence {
	pins := &workflowsOf(v.m).hooks.pins
	if pins.Len() == 0 {
		return 0
	}
	t, _ := v.m.topics.find(id)
	if t == nil {
		return 0
	}
	// The record of a workflow that was cancelled long after its death is gone.
	from := pinKey(Letter{id, p, max(x.First, v.FirstSeq(id, p)), t.serial})
	r, ok := pins.Ceiling(from)
	if !ok || r.Key.Key != from.Key || r.Key.Value > pinKey(Letter{id, p, min(x.Last, sequenceMask), t.serial}).Value {
		return 0
	}
	return op.Sequence(r.Key.Value) & sequenceMask
}
