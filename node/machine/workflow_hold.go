package machine

// This file has the workflows that are held because a run has diverged, and
// what operators do about them (workflows.md, "Holds"). Since version 8.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Refusals of an operator's ops.
const (
	textNotHeld      = "only a held job can proceed: if it sleeps, wake it first, so that a worker checks it"
	textNotSuspended = "only a job that sleeps or is held can be woken"
	textProceedRows  = "the workflow has given up too many waits: cancel it, and publish a new job"
)

// workflowHold is what a workflow has beside its row while it is held.
type workflowHold struct {
	record  op.Sequence // with the worker's version as its key and the error as its value, or 0
	version WorkerVersion
	since   retryTime
	count   uint32 // of the runs that have diverged in a row
}

func (h workflowHold) append(b []byte) []byte {
	b = putU64(putU64(b, uint64(h.record)), uint64(h.version))
	return putU32(putU64(b, uint64(h.since)), h.count)
}

func (workflowHold) read(r *reader) workflowHold {
	return workflowHold{op.Sequence(r.u64()), WorkerVersion(r.u64()), retryTime(r.u64()), r.u32()}
}

// diverge holds the job. It is suspended like a job that waits, so it loses no
// attempt, and counts for no limit of its queue.
func (x *workflowOp) diverge() {
	if !x.checkReceipt() {
		return
	}
	// Only a job without steps needs room.
	if x.noteStepBegan(); x.res.Code != wire.CodeOK {
		return
	}
	delay := min(op.LogMillis(x.Millis), DelayMillisMax)
	if x.w.replay.has(replayProceedsIfHeld) {
		x.giveUpWaits()
		delay = 0
	} else {
		x.addHold()
	}
	x.endDelivery(x.m.retryTime().add(delay))
}

func (x *workflowOp) addHold() {
	job := x.w.job()
	h, wasHeld := x.t.holds.Get(job.key())
	if !wasHeld {
		h.since = x.m.retryTime()
		x.t.heldIn[job.lane]++
	}
	h.count++
	h.version = WorkerVersion(hashName(x.Name))
	// On a full disk the job is held all the same, with its earlier error.
	if !x.has(op.WorkflowDiskFull) {
		x.t.releaseValue(job.lane, h.record)
		h.record = x.m.appendValue(job.lane, x.Timestamp, x.Value, x.res)
	}
	x.t.holds.Set(job.key(), h)
}

func (t *workflowTable) holdOf(job jobRef) (workflowHold, bool) {
	if t.holds.Len() == 0 {
		return workflowHold{}, false
	}
	return t.holds.Get(job.key())
}

// endHold ends the hold of a workflow, if it has one. The caller stores the
// workflow.
func (t *workflowTable) endHold(w *workflow) {
	h, ok := t.holdOf(w.job())
	if !ok {
		return
	}
	w.replay.marks &^= replayProceedsIfHeld
	t.releaseValue(w.id.lane, h.record)
	t.holds.Delete(w.job().key())
	t.heldIn[w.id.lane]--
	if t.heldIn[w.id.lane] == 0 {
		delete(t.heldIn, w.id.lane)
	}
}

// endHoldByFailure follows a failed attempt. The job has another error now.
func (t *workflowTable) endHoldByFailure(g *group, e *ledgerEntry) {
	job := jobRef{t.laneOf(g, e.partition), e.seq}
	if _, ok := t.holdOf(job); ok {
		w, _ := t.find(job)
		t.endHold(&w)
		t.put(&w)
	}
}

// proceed lets a held job go on under whatever code gets it next.
func (x *workflowOp) proceed() {
	w := &x.w
	if _, isHeld := x.t.holdOf(w.job()); !isHeld {
		x.res.refuse(wire.CodeGroupExistsMismatch, textNotHeld)
		return
	}
	if w.steps > forgetRowsMax {
		x.res.refuse(wire.CodeGroupExistsMismatch, textProceedRows)
		return
	}
	e := x.m.ledger.At(x.m.ledger.find(x.g.cursors.Find(x.Job.Partition), w.current))
	// A run that is under way may still heal the job, and then needs its waits.
	if e.state == DeliveryOut || e.hasExpired() {
		w.replay.marks |= replayProceedsIfHeld
		x.t.put(w)
		return
	}
	x.giveUpWaits()
	x.offerNow()
}

// giveUpWaits ends a hold, so that the next run goes its own way. Open waits
// are forgotten, or they would take the signals that the new code waits for.
func (x *workflowOp) giveUpWaits() {
	w := &x.w
	for _, s := range x.m.stepsWhere(w, func(s step) bool { return s.isOpenWait() || s.isPatch() }) {
		if s.isPatch() {
			s.marks |= stepWaived
		} else {
			x.discard(&s.step)
			w.taken++
		}
		x.t.putStep(w, s.index, s.step)
	}
	w.forgetPlace()
	w.replay.marks |= replayProceeds
	x.t.endHold(w)
	x.t.put(w)
}

func (s step) isOpenWait() bool {
	return s.state == StepWaiting && (s.kind == StepTime || s.kind == StepWait || s.kind == StepFirst)
}

// wakeEarly has a suspended job replayed now. Its waits go on as they were.
func (x *workflowOp) wakeEarly() {
	n := x.m.ledger.find(x.g.cursors.Find(x.Job.Partition), x.w.current)
	if n == 0 || !x.m.ledger.At(n).wasSuspended() || x.t.isRestarting(&x.w) {
		x.res.refuse(wire.CodeGroupExistsMismatch, textNotSuspended)
		return
	}
	x.offerNow()
}

// offerNow makes the op's job due, if it is suspended and not due yet.
func (x *workflowOp) offerNow() {
	if e := x.m.suspendedEntry(&x.w); e != nil {
		x.m.makeDue(x.g, e.partition, e.seq)
		x.m.noteAffected(x.w.job(), EffectWoken)
	}
}

// HoldView is the hold of a job.
type HoldView struct {
	_       struct{}
	Count   uint32        // of the runs that have diverged in a row
	Age     op.LogMillis  // since the first of them, at the applied log time
	Record  op.Sequence   // in op.StepsPartition, or 0; its key is the worker's version, and its value the error
	Version WorkerVersion // that has diverged last
}

// WorkerVersion is a hash of the version of a worker's code.
type WorkerVersion uint64

// Is reports whether v stands for a version.
func (v WorkerVersion) Is(version string) bool { return v == WorkerVersion(hashName([]byte(version))) }

// Hold returns the hold of a workflow's current job.
func (v View) Hold(job op.Origin) (HoldView, bool) {
	t := workflowsOf(v.m)
	if t.holds.Len() == 0 {
		return HoldView{}, false
	}
	h, ok := t.holdOf(v.jobRef(job))
	if !ok {
		return HoldView{}, false
	}
	return HoldView{Count: h.count, Age: op.LogMillis(v.m.retryTime() - h.since), Record: h.record, Version: h.version}, true
}

// HeldJobs counts the held jobs of a group.
func (v View) HeldJobs(id op.GroupID) (held int) {
	t, g := workflowsOf(v.m), v.m.groups.find(id)
	if g == nil || t.holds.Len() == 0 {
		return 0
	}
	v.m.work.Visit(int(g.partitions) / entriesPerVisit)
	for p := range op.PartitionID(g.partitions) {
		held += t.heldIn[t.laneOf(g, p)]
	}
	return held
}

// HeldIn counts the held jobs of a partition.
func (v View) HeldIn(id op.GroupID, p op.PartitionID) int {
	t := workflowsOf(v.m)
	if t.holds.Len() == 0 {
		return 0
	}
	return t.heldIn[v.jobRef(op.Origin{Group: id, Partition: p}).lane]
}

// NextHeld returns the first held job of a partition from a sequence on, or 0.
func (v View) NextHeld(id op.GroupID, p op.PartitionID, from op.Sequence) op.Sequence {
	return workflowsOf(v.m).holds.nextJob(v.jobRef(op.Origin{Group: id, Partition: p, Sequence: from}))
}

// OpenWaits counts the waits that a job gives up if it proceeds.
func (v View) OpenWaits(job op.Origin) int {
	w, _ := v.workflow(job)
	return len(v.m.stepsWhere(&w, step.isOpenWait))
}

// hold returns what is wrong with the hold of a workflow, or "".
func (c *workflowCheck) hold(w *workflow) string {
	h, isHeld := c.t.holdOf(w.job())
	switch {
	case !isHeld && w.replay.has(replayProceedsIfHeld):
		return "it is to proceed, and is not held"
	case !isHeld:
		return ""
	case w.state != WorkflowLiving || !c.keeps(w, h.record):
		return "it is held, and has ended or lost its error"
	}
	c.found.holds++
	return ""
}
