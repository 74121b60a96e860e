package machine

// This file begins a workflow anew in its own job (workflows.md, "Restarts").
// Since version 7.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// restartRow is what a workflow has beside its row once it uses restarts.
type restartRow struct {
	arguments  op.Sequence // the record that replaces the job's value, or 0
	at         retryTime   // of its last restart
	count      uint32
	idMillis   uint32 // how long the ids of taken signals outlast a restart; 0: as retry ids do
	forSignals bool   // an ack restarts it if signals wait
}

func (r restartRow) append(b []byte) []byte {
	b = putU64(putU64(b, uint64(r.arguments)), uint64(r.at))
	return putBool(putU32(putU32(b, r.count), r.idMillis), r.forSignals)
}

func (restartRow) read(r *reader) restartRow {
	return restartRow{op.Sequence(r.u64()), retryTime(r.u64()), r.u32(), r.u32(), r.u8() == 1}
}

// prepareRestart applies a WorkflowRestart or a WorkflowRestartForSignals.
func (x *workflowOp) prepareRestart() {
	w := &x.w
	// A cancelled job keeps its steps, because its hook needs them.
	if !x.checkReceipt() || x.res.Cancelled || !x.mayRequireNewerWorker() {
		return
	}
	// A restart frees memory, so only a new workflow and a record need room.
	needsRoom := !x.t.hasBegun(w) || len(x.Value) > 0 && x.has(op.WorkflowDiskFull)
	if needsRoom && !x.hasRoom() {
		return
	}
	x.noteStepBegan()
	x.requireNewerWorker()

	r, _ := x.t.restarts.Get(w.id.key())
	r.idMillis, r.forSignals = x.Index, x.Action == op.WorkflowRestartForSignals
	if len(x.Value) > 0 {
		x.t.releaseValue(w.id.lane, r.arguments)
		r.arguments = x.m.appendValue(w.id.lane, x.Timestamp, x.Value, x.res)
	}
	x.t.restarts.Set(w.id.key(), r)
	if !r.forSignals {
		x.restart(r)
	}
}

// restartsForSignals reports whether an ack must not end its job. res is then
// the answer.
func (m *Machine) restartsForSignals(g *group, e *ledgerEntry, res *Result) bool {
	t := workflowsOf(m)
	w, _ := t.find(jobRef{t.laneOf(g, e.partition), e.seq})
	r, _ := t.restarts.Get(w.id.key())
	if !r.forSignals || e.marks&markCancelled != 0 || !m.leavesSignals(&w, r.count > 0) {
		return false
	}
	if e.state != DeliveryOut && !e.hasExpired() { // it runs again, or dies with its signals
		res.refuse(wire.CodeUnknownDelivery, textReceiptEnded)
		return true
	}
	x := workflowOp{m: m, t: t, res: res, g: g, entry: e, w: w}
	x.restart(r)
	return true
}

// leavesSignals reports whether a workflow has untaken signals that are worth a
// restart. It must have taken one since the last restart, or else one must have
// just missed a wait. So signals that it never takes do not keep it alive.
func (m *Machine) leavesSignals(w *workflow, wasRestarted bool) bool {
	untaken := m.stepsWhere(w, func(s step) bool { return s.isUntakenSignal() })
	if len(untaken) == 0 {
		return false
	}
	newest := untaken[len(untaken)-1]
	for index, s := range workflowsOf(m).stepsOf(w) {
		wasMissed := wasRestarted && s.state == StepTimedOut && index < newest.index
		if wasMissed || s.kind == StepSignal && s.state == StepDone {
			return true
		}
	}
	return false
}

// restart ends the delivery. The job is due again once its steps are gone, for
// which a workflow with many children needs sweeps.
func (x *workflowOp) restart(r restartRow) {
	m, t, w := x.m, x.t, &x.w
	r.count++
	r.at, r.forSignals = m.retryTime(), false
	t.restarts.Set(w.id.key(), r)
	t.addFlag(w, flagStepBegan)
	t.removeFlag(w, flagGaveUp|flagStepFailed)
	x.resetFailures()
	x.suspendUntil(noStep, forever)
	x.entry.attempts = 1
	// An open wait must take no signal meanwhile.
	for _, s := range m.stepsWhere(w, func(s step) bool { return s.kind == StepWait && s.state == StepWaiting }) {
		x.finishStep(s.index, &s.step, StepTimedOut)
	}

	t.restarting.Set(w.id.key(), progress{})
	m.work.Visit(jobVisits * int(min(w.children, sweepRowsMax)))
	for i := 0; i <= sweepRowsMax && t.isRestarting(w); i++ {
		m.continueRestart(w)
	}
}

func (t *workflowTable) isRestarting(w *workflow) bool {
	_, ok := t.restarting.Get(w.id.key())
	return ok
}

// continueRestart parts a workflow from one child, or else completes its
// restart.
func (m *Machine) continueRestart(w *workflow) {
	t := workflowsOf(m)
	if w.children > 0 {
		t.dropChild(w)
		return
	}
	t.restarting.Delete(w.id.key())
	m.dropSteps(w)
	if e := m.suspendedEntry(w); e != nil {
		m.makeDue(m.groups.find(e.group), e.partition, e.seq)
		m.noteAffected(w.job(), EffectWoken)
	}
}

// dropChild removes the last child of a set, so that the others keep M33. Its
// job goes on alone.
func (t *workflowTable) dropChild(w *workflow) {
	first, _ := t.children.Ceiling(w.id.key())
	ref := refOf(first.Key).stepRef
	set, _ := t.sets.Get(ref.key())
	set.spawned--
	key := childRef{ref, set.spawned}.key()
	c, _ := t.children.Get(key)
	if c.state == wire.JobDone {
		set.done--
	} else if c.state != childLiving {
		set.failed--
	}
	t.sets.Set(ref.key(), set)
	t.freeChild(key, c)
	w.children--
	t.put(w)
}

// dropSteps leaves a workflow its untaken signals and its status, in their
// order.
func (m *Machine) dropSteps(w *workflow) {
	t, steps := workflowsOf(m), w.steps
	r, _ := t.restarts.Get(w.id.key())
	m.work.Visit(int(steps) / pairsPerVisit)
	w.steps, w.taken, w.valueBytes = 0, 0, 0
	w.replay = replayState{marks: w.replay.marks & replayChecked}
	for i := range steps {
		key := stepRef{w.id, i}.key()
		s, _ := t.steps.Get(key)
		switch {
		case s.kind == StepStatus:
			s.detail = 0 // its version
			w.taken++
		case s.isUntakenSignal():
			w.valueBytes += s.bytes()
		default:
			if s.kind == StepSignal && s.detail != 0 {
				id := op.Op{ID: t.signalID(w, s.name, s.detail), WindowMillis: r.idMillis, IDUser: w.user}
				m.ids.remember(&id, &Append{Sequence: w.id.seq}, m.logTime)
			}
			t.freeStep(key, s)
			continue
		}
		t.steps.Delete(key)
		t.putStep(w, w.steps, s)
		w.steps++
	}
	t.put(w)
}

// signalID is the message id that stands in for the row of a signal, which a
// restart has removed.
func (t *workflowTable) signalID(w *workflow, name, id uint64) op.MessageID {
	l := t.lane(w.id.lane)
	text := putU64(putU16([]byte("\x00signal"), uint16(l.partition)), uint64(w.id.seq))
	return op.HashMessageID(l.topic, l.serial, true, putU64(putU64(text, name), id))
}

// cameBeforeRestart reports whether the op repeats such a signal.
func (x *workflowOp) cameBeforeRestart(name uint64) bool {
	if r, _ := x.t.restarts.Get(x.w.id.key()); r.count == 0 || x.ID == 0 {
		return false
	}
	_, known := x.m.ids.find(x.t.signalID(&x.w, name, x.ID), x.m.logTime)
	return known
}

// Restarts returns how often the workflow of a job has begun anew, and the
// record in op.StepsPartition that has its arguments since, or 0.
func (v View) Restarts(job op.Origin) (count uint32, arguments op.Sequence) {
	w, _ := v.workflow(job)
	r, _ := workflowsOf(v.m).restarts.Get(w.id.key())
	return r.count, r.arguments
}

// UntakenSignals counts the signals of a job that no wait has taken.
func (v View) UntakenSignals(job op.Origin) int {
	w, _ := v.workflow(job)
	return len(v.m.stepsWhere(&w, func(s step) bool { return s.isUntakenSignal() }))
}
