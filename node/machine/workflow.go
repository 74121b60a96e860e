package machine

// This file has the state of workflows (workflows.md), and their life from the
// first step to the sweep that frees them. Since version 6.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// workflowTable has the workflows of all queues. It is no part of a group,
// because parents and children outlive each other's queues.
//
// Invariants (M33):
//
//  1. A workflow in an open lane is living exactly if its current job is
//     unsettled. Any other is in the one agenda of its state.
//  2. The steps of a workflow and the children of a set are numbered from 0
//     without a hole, and the counts of a set are those of its children. This
//     ends when the workflow is being freed.
//  3. A child and its job name each other, unless its lane is gone. In an open
//     lane it is living exactly if that job is unsettled.
//  4. A suspended job waits for a step whose condition does not hold, or for a
//     newer worker, or is held.
//  5. values has exactly the records that steps, sets and children name, and
//     retention has taken none of them.
//  6. Each note belongs to a workflow, and each told id to a child.
//  7. Each hold belongs to the current job of a living workflow.
//  8. A place names steps that are not forgotten. No order is given twice.
type workflowTable struct {
	lanes     table[lane]        // by laneID.key
	workflows table[workflowRow] // by the first job
	firstJobs table[sequenceRow] // by the current job of a workflow that was redriven
	steps     table[step]        // by stepRef
	sets      table[childSet]    // likewise, for the steps that are sets
	children  table[child]       // by childRef
	links     table[link]        // by the last job of a range
	values    table[sequenceRow] // by valuesKey and the last record of a range: its first
	stamps    table[stamp]       // one row, from the first step on
	eras      table[era]         // by the last job of a lane before a restore
	salts     table[saltRow]     // of closed lanes, by the last job with each

	// The agendas have the workflows that a sweep must come to, by agendaKey.
	urgent table[progress] // cancelling, or being freed
	dead   table[progress]
	ended  table[progress]

	expiring table[progress] // the sealed sets with children that expire, by expiryKey

	// These are of version 7.
	replans table[sequenceRow]  // by laneID.key: where its walk goes on (workflow_keep.go)
	notes   table[workflowNote] // by the first job
	toldIDs table[toldID]       // by childRef

	hooks      hookTable
	stopping   table[progress]   // an agenda
	kept       table[progress]   // likewise, but no sweep comes to it
	restarts   table[restartRow] // by the first job
	restarting table[progress]   // likewise: those that still have children from before

	holds table[workflowHold] // by the current job; since version 8

	// These are for history_steps (history_steps.go).
	inHistory    table[progress]  // an agenda, with the rows of ended
	outcomeBytes table[byteCount] // by the first job: of its children's outcomes

	// The rest is derived from the tables.

	open     map[uint64]laneID // by endsKey
	closed   pairSet           // laneID.key
	bytes    [2]uint64         // of those that can go on, and of the others
	shares   map[uint32]uint64 // bytes[0] by user
	affected []AffectedJob     // by the op that was applied last

	withSteps    map[laneID]int // how many that can go on have steps
	byFormerName pairSet        // formerNameKey, current job

	checked int            // how many that can go on are checked
	heldIn  map[laneID]int // the rows of holds

	bytesInHistory uint64 // the rows and the values of those in inHistory
}

func newWorkflowTable() *workflowTable {
	return &workflowTable{open: map[uint64]laneID{}, shares: map[uint32]uint64{}, withSteps: map[laneID]int{}, heldIn: map[laneID]int{}}
}

// lane is a partition of a default group, from its first workflow or child
// until a reset or its deletion closes it. Sequences and ids are used again
// after that, so rows name jobs by lane. Sweeps empty a closed lane.
type lane struct {
	group     op.GroupID
	topic     op.TopicID
	partition op.PartitionID
	closed    bool
	serial    uint64 // of the topic
}

// laneID names a lane. 0 is none.
type laneID uint32

func (id laneID) key() keyValue { return keyValue{Key: uint64(id)} }

// jobRef names a job. The first job of a workflow also names the workflow.
type jobRef struct {
	lane laneID
	seq  op.Sequence
}

// stepRef names a step of a workflow.
type stepRef struct {
	jobRef
	step uint16
}

// childRef names a child in a set.
type childRef struct {
	stepRef
	index uint32
}

// key packs lane, sequence, step and index into 32, 48, 16 and 32 bits.
func (r childRef) key() keyValue {
	return keyValue{uint64(r.lane)<<32 | uint64(r.seq)>>16, uint64(r.seq)<<48 | uint64(r.step)<<32 | uint64(r.index)}
}

func (r stepRef) key() keyValue { return childRef{stepRef: r}.key() }

func (r jobRef) key() keyValue { return stepRef{jobRef: r}.key() }

// refOf is the inverse of the three methods key.
func refOf(k keyValue) childRef {
	job := jobRef{laneID(k.Key >> 32), op.Sequence(k.Key<<16|k.Value>>48) & sequenceMask}
	return childRef{stepRef{job, uint16(k.Value >> 32)}, uint32(k.Value)}
}

// WorkflowState says how far a workflow is in its life.
type WorkflowState uint8

// The states. Their numbers are in checkpoints.
const (
	WorkflowLiving     WorkflowState = iota // its current job is unsettled
	WorkflowDead                            // it goes on if its dead letter is redriven
	WorkflowCancelling                      // sweeps are cancelling its children
	WorkflowEnded                           // it is kept for keep_finished_ms
	workflowFreeing
	workflowStopping  // after WorkflowCancelling: a hook waits for its running children
	workflowKept      // after WorkflowEnded: a hook may still read its steps
	workflowInHistory // after WorkflowEnded: history_steps keeps it; since version 8
)

// workflowRow is what is stored of a workflow.
type workflowRow struct {
	current    op.Sequence // its job, after any redrives
	valueBytes uint32
	children   uint32 // in all its sets
	user       uint32
	sweepAt    uint32 // in its agenda: seconds of retry time
	steps      uint16
	taken      uint16 // of steps, those outside their limit: taken signals, status, patches and forgotten ones
	waitsFor   uint16 // the step at which it was suspended last, or noStep
	depth      uint8
	state      WorkflowState
	replay     replayState
}

// noStep is the waitsFor of a job that was never suspended.
const noStep = 1<<16 - 1

// The bytes that are counted for the parts of a workflow.
const (
	workflowSize = 184 // with the entry of its job, while that is suspended
	stepSize     = 80
	childSize    = 64
)

func (w workflowRow) canGoOn() bool { return w.state <= WorkflowDead }

// workflow is a copy of a row. workflowTable.put stores it.
type workflow struct {
	id jobRef
	workflowRow
}

func (w *workflow) job() jobRef { return jobRef{w.id.lane, w.current} }

func (w *workflow) agendaKey() keyValue {
	return keyValue{uint64(w.sweepAt)<<32 | uint64(w.id.lane), uint64(w.id.seq)}
}

// progress is the child with which the cancel of a workflow, or the expiry of
// a set, goes on. For an ended workflow, see endedNow.
type progress struct {
	index uint32
	step  uint16
}

type sequenceRow struct{ seq op.Sequence }

// hasWorkflows reports whether the jobs of a group can be workflows or
// children. g may be nil.
func (m *Machine) hasWorkflows(g *group) bool {
	return g != nil && m.settings.Version >= op.VersionSixth && wire.IsDefaultGroup(g.name) && !g.topic.IsTwin()
}

// laneOf returns the open lane of a partition, or 0.
func (t *workflowTable) laneOf(g *group, p op.PartitionID) laneID {
	if len(t.open) == 0 {
		return 0
	}
	return t.open[endsKey(g, p)]
}

func (t *workflowTable) lane(id laneID) lane {
	l, _ := t.lanes.Get(id.key())
	return l
}

// ensureLane is laneOf for a partition that is about to get a row.
func (m *Machine) ensureLane(g *group, p op.PartitionID) laneID {
	t := workflowsOf(m)
	id := t.laneOf(g, p)
	if id == 0 {
		topic, _ := m.topics.find(g.topic)
		id = laneID(t.lanes.LastKey().Key + 1)
		t.lanes.Set(id.key(), lane{group: g.id, topic: g.topic, partition: p, serial: topic.serial})
		t.open[endsKey(g, p)] = id
	}
	return id
}

func (t *workflowTable) closeLane(g *group, p op.PartitionID) {
	if id := t.laneOf(g, p); id != 0 {
		l := t.lane(id)
		l.closed = true
		t.lanes.Set(id.key(), l)
		t.closed.Add(id.key())
		delete(t.open, endsKey(g, p))
	}
}

// partitionOfLane returns the partition of an open lane. For any other the
// group is nil.
func (m *Machine) partitionOfLane(id laneID) (*group, op.PartitionID) {
	if l := workflowsOf(m).lane(id); !l.closed {
		return m.groups.find(l.group), l.partition
	}
	return nil, 0
}

// find returns the workflow whose first or current job is given.
func (t *workflowTable) find(job jobRef) (workflow, bool) {
	if first, ok := t.firstJobs.Get(job.key()); ok {
		job.seq = first.seq
	}
	row, ok := t.workflows.Get(job.key())
	return workflow{job, row}, ok
}

// successorsMax bounds the retries across which a job is followed that is
// neither the first nor the current one of its workflow. Apply depends on it.
const successorsMax = 16

// workflowOfAnyJob is find, also for the jobs between the first and the current
// one while their ends are known.
func (m *Machine) workflowOfAnyJob(g *group, p op.PartitionID, seq op.Sequence) (workflow, bool) {
	t := workflowsOf(m)
	job := jobRef{t.laneOf(g, p), seq}
	if job.lane == 0 || g.ends(p) == nil {
		return workflow{}, false
	}
	for i := 0; i <= successorsMax && job.seq != 0; i++ {
		if w, ok := t.find(job); ok {
			return w, w.state != workflowFreeing
		}
		job.seq = op.Sequence(g.ends(p).detail(detailSuccessor, job.seq))
	}
	return workflow{}, false
}

// isWorkflowID reports whether a job is the first of a workflow.
func (m *Machine) isWorkflowID(g *group, p op.PartitionID, seq op.Sequence) bool {
	t := workflowsOf(m)
	_, ok := t.workflows.Get(jobRef{t.laneOf(g, p), seq}.key())
	return ok
}

// findOrNew is find, or else a workflow without steps that is not stored yet.
func (t *workflowTable) findOrNew(job jobRef) workflow {
	w, ok := t.find(job)
	if !ok {
		w.current, w.waitsFor = job.seq, noStep
		if as, isChild := t.childOf(job); isChild {
			parent, _ := t.find(as.jobRef)
			w.depth = parent.depth + 1
		}
	}
	return w
}

func (t *workflowTable) put(w *workflow) {
	if old, ok := t.workflows.Get(w.id.key()); ok {
		t.count(&workflow{w.id, old}, -1)
	}
	t.workflows.Set(w.id.key(), w.workflowRow)
	t.count(w, 1)
}

// remove removes a stored workflow that has no steps left.
func (t *workflowTable) remove(w *workflow) {
	t.leaveAgenda(w)
	t.count(w, -1)
	t.notes.Delete(w.id.key())
	t.outcomeBytes.Delete(w.id.key())
	if r, ok := t.restarts.Get(w.id.key()); ok {
		t.releaseValue(w.id.lane, r.arguments)
		t.restarts.Delete(w.id.key())
	}
	t.firstJobs.Delete(w.job().key())
	t.workflows.Delete(w.id.key())
}

// count adds a workflow to what is derived, or with times -1 subtracts it.
func (t *workflowTable) count(w *workflow, times int) {
	bytes := uint64(times * (workflowSize + int(w.steps)*stepSize + int(w.children)*childSize))
	if w.state == workflowInHistory {
		outcomes, _ := t.outcomeBytes.Get(w.id.key())
		t.bytesInHistory += bytes + uint64(times)*(uint64(w.valueBytes)+outcomes.bytes)
	}
	if !w.canGoOn() {
		t.bytes[1] += bytes
		return
	}
	t.bytes[0] += bytes
	t.shares[w.user] += bytes
	if t.shares[w.user] == 0 {
		delete(t.shares, w.user)
	}
	if w.steps > 0 {
		t.withSteps[w.id.lane] += times
	}
	if w.replay.has(replayChecked) {
		t.checked += times
	}
	t.indexName(w, times)
}

// agenda returns that of a state other than WorkflowLiving.
func (t *workflowTable) agenda(state WorkflowState) *table[progress] {
	switch state {
	case WorkflowDead:
		return &t.dead
	case WorkflowEnded:
		return &t.ended
	case workflowStopping:
		return &t.stopping
	case workflowKept:
		return &t.kept
	case workflowInHistory:
		return &t.inHistory
	}
	return &t.urgent
}

func (t *workflowTable) leaveAgenda(w *workflow) {
	if w.state != WorkflowLiving {
		t.agenda(w.state).Delete(w.agendaKey())
	}
}

// deadCheckMillis is how often a sweep checks that a dead workflow still has
// its dead letter. Letters go in too many ways for each of them to tell.
const deadCheckMillis = 300_000

// sweepTime returns the first whole second of retry time after a wait.
func (m *Machine) sweepTime(wait op.LogMillis) uint32 {
	return uint32(m.retryTime().add(wait)/1000 + 1)
}

// setWorkflowState stores a workflow with a state, and plans its next sweep.
func (m *Machine) setWorkflowState(w *workflow, state WorkflowState) {
	t := workflowsOf(m)
	t.leaveAgenda(w)
	w.state, w.sweepAt = state, 0
	if g, _ := m.partitionOfLane(w.id.lane); g != nil && (state == WorkflowDead || state == WorkflowEnded) {
		wait := m.keepFinished(g)
		if state == WorkflowDead {
			wait = min(wait, deadCheckMillis)
		}
		w.sweepAt = m.sweepTime(wait)
	}
	if state == WorkflowEnded {
		t.ended.Set(w.agendaKey(), m.endedNow())
	} else if state != WorkflowLiving {
		t.agenda(state).Set(w.agendaKey(), progress{})
	}
	t.put(w)
}

// nextInWorkflow returns the first job from a sequence on that is a workflow, a
// child or a hook, or 0. An op that ends a range of jobs must stop there.
func (m *Machine) nextInWorkflow(g *group, p op.PartitionID, from op.Sequence) op.Sequence {
	t := workflowsOf(m)
	job := jobRef{t.laneOf(g, p), from}
	if job.lane == 0 {
		return 0
	}
	return lowest(lowest(t.nextChild(job), t.hooks.nextJob(job)), lowest(t.workflows.nextJob(job), t.firstJobs.nextJob(job)))
}

// endInWorkflow follows the end of a job that may be a workflow or a child.
func (m *Machine) endInWorkflow(job jobRef, kind endSet, reason wire.JobReason) {
	state := wire.JobCancelled
	switch kind {
	case endDone:
		state = wire.JobDone
	case endDead:
		state = wire.JobDead
	}
	m.work.Visit(1)
	m.endHookJob(job, state)
	if as, ok := workflowsOf(m).childOf(job); ok {
		m.endChild(as, state, reason)
	}
	if w, ok := workflowsOf(m).find(job); ok {
		m.endWorkflow(&w, state)
	}
}

// endWorkflow follows the end of a workflow's job.
func (m *Machine) endWorkflow(w *workflow, how wire.JobState) {
	workflowsOf(m).restarting.Delete(w.id.key())
	workflowsOf(m).endHold(w)
	cancelled := how == wire.JobCancelled || workflowsOf(m).hasFlag(w, flagInCancelledTree)
	switch {
	case how == wire.JobDead:
		m.setWorkflowState(w, WorkflowDead)
	case !workflowsOf(m).hasBegun(w):
		workflowsOf(m).remove(w)
	case cancelled && w.children > 0:
		m.setWorkflowState(w, WorkflowCancelling)
	default:
		m.setWorkflowState(w, WorkflowEnded)
		m.flagUnfinished(w)
	}
}

// redrivenMax bounds the redriven jobs beyond which one without steps gets a
// new workflow id. Apply depends on it.
const redrivenMax = 1 << 17

// continueWorkflow makes the successor of a dead job take its place, as a
// workflow and as a child. A job that failed in its first step has saved
// nothing, but must keep its id too: that is the step's idempotency key.
func (m *Machine) continueWorkflow(g *group, dead JobPlace, successor op.Sequence) {
	if !m.hasWorkflows(g) {
		return
	}
	t, job := workflowsOf(m), jobRef{m.ensureLane(g, dead.Partition), dead.Sequence}
	w := t.findOrNew(job)
	// A cancel finds a child by its row, and the quota has bounded children.
	hasRoom := t.firstJobs.Len() < redrivenMax || w.depth > 0 && m.cancelsWholeTrees()
	if w.state == WorkflowDead || w.state == WorkflowLiving && hasRoom {
		t.firstJobs.Delete(job.key())
		w.current, w.waitsFor = successor, noStep
		t.firstJobs.Set(w.job().key(), sequenceRow{w.id.seq})
		m.setWorkflowState(&w, WorkflowLiving)
		m.resetStepFailures(&w)
	}
	var name nameBuffer
	m.noteFormerName(g, JobPlace{dead.Partition, successor}, g.ends(dead.Partition).deadName(dead.Sequence, &name))
	if !m.reviveChild(job, successor) && m.cancelsWholeTrees() {
		m.linkFirstJob(job, w.id)
	}
}

// sweepRowsMax bounds the rows that one sweep handles. Apply depends on it.
const sweepRowsMax = 512

// sweepWorkflows applies a WorkflowSweep.
func (m *Machine) sweepWorkflows(early bool, res *Result) {
	for res.Count < sweepRowsMax && m.sweepRow(early) {
		res.Count++
	}
	m.work.Visit(jobVisits * int(res.Count))
}

// sweepRow does the most urgent piece of work, and reports whether there was
// one.
func (m *Machine) sweepRow(early bool) bool {
	t := workflowsOf(m)
	switch {
	case t.urgent.Len() > 0:
		if w, at := t.firstOn(&t.urgent); w.state == WorkflowCancelling {
			m.cancelNextChild(&w, at)
		} else {
			t.freeRow(&w)
		}
	case t.closed.Len() > 0:
		m.sweepLane(laneID(t.closed.First().Key))
	case t.restarting.Len() > 0:
		r, _ := t.restarting.Ceiling(keyValue{})
		w, _ := t.find(refOf(r.Key).jobRef)
		m.continueRestart(&w)
	case firstDue(&t.stopping) <= m.retryTime():
		w, at := t.firstOn(&t.stopping)
		m.watchNextChild(&w, at)
	case firstDue(&t.expiring) <= m.retryTime():
		m.expireNextChild()
	case firstDue(&t.dead) <= m.retryTime():
		w, _ := t.firstOn(&t.dead)
		g, p := m.partitionOfLane(w.id.lane)
		if m.endedJob(g, p, w.current, m.delayTime()).LetterLive {
			m.setWorkflowState(&w, WorkflowDead)
		} else {
			m.endWorkflow(&w, wire.JobForgotten)
		}
	case t.replans.Len() > 0:
		m.replanNext()
	case m.historyIsDue() <= m.retryTime() || early && t.inHistory.Len() > 0: // these give way before any other
		w, _ := t.firstOn(&t.inHistory)
		m.setWorkflowState(&w, workflowFreeing)
	case firstDue(&t.ended) <= m.retryTime() || early && t.ended.Len() > 0:
		w, ended := t.firstOn(&t.ended)
		if t.hooks.byWorkflow[w.id] > 0 {
			m.setWorkflowState(&w, workflowKept)
		} else if !early && t.isNeededForCancel(&w) {
			m.setWorkflowState(&w, WorkflowEnded)
		} else if early {
			m.setWorkflowState(&w, workflowFreeing)
		} else {
			m.moveToHistory(&w, ended)
		}
	default:
		return false
	}
	return true
}

// firstDue returns when the first workflow of an agenda is due, or never.
func firstDue(agenda *table[progress]) retryTime {
	if r, ok := agenda.Ceiling(keyValue{}); ok {
		return retryTime(r.Key.Key>>32) * 1000
	}
	return never
}

// firstOn returns the first workflow of an agenda that is not empty.
func (t *workflowTable) firstOn(agenda *table[progress]) (workflow, progress) {
	r, _ := agenda.Ceiling(keyValue{})
	w, _ := t.find(jobRef{laneID(r.Key.Key), op.Sequence(r.Key.Value)})
	return w, r.Value
}

// sweepLane ends one child or workflow of a closed lane, or removes the lane.
func (m *Machine) sweepLane(id laneID) {
	t := workflowsOf(m)
	if m.removeHookOfLane(id) {
		return
	}
	if seq := t.nextChild(jobRef{lane: id}); seq != 0 {
		m.loseChild(jobRef{id, seq})
		return
	}
	if seq := t.eras.nextJob(jobRef{lane: id}); seq != 0 {
		t.eras.Delete(jobRef{id, seq}.key())
		return
	}
	if seq := t.salts.nextJob(jobRef{lane: id}); seq != 0 {
		t.salts.Delete(jobRef{id, seq}.key())
		return
	}
	switch w, ok := t.find(jobRef{id, t.workflows.nextJob(jobRef{lane: id})}); {
	case !ok:
		t.lanes.Delete(id.key())
		t.closed.Remove(id.key())
		delete(t.withSteps, id)
	case w.canGoOn():
		m.endWorkflow(&w, wire.JobCancelled)
	default:
		m.setWorkflowState(&w, workflowFreeing)
	}
}

// freeRow frees a child of a workflow, or else a step, or else the workflow.
func (t *workflowTable) freeRow(w *workflow) {
	if r, ok := t.children.Ceiling(w.id.key()); ok && refOf(r.Key).jobRef == w.id {
		t.freeChild(r.Key, r.Value)
		return
	}
	if r, ok := t.steps.Ceiling(w.id.key()); ok && refOf(r.Key).jobRef == w.id {
		t.freeStep(r.Key, r.Value)
		return
	}
	t.remove(w)
}

func (t *workflowTable) freeChild(key keyValue, c child) {
	t.unlink(c.job())
	t.releaseValue(refOf(key).lane, c.record)
	t.toldIDs.Delete(key)
	t.children.Delete(key)
}

// freeStep frees a step that has no children left.
func (t *workflowTable) freeStep(key keyValue, s step) {
	ref := refOf(key).stepRef
	set, _ := t.sets.Get(key)
	t.releaseValue(ref.lane, set.markRecord)
	t.releaseValue(ref.lane, s.record)
	t.expiring.Delete(set.expiryKey(ref))
	t.sets.Delete(key)
	t.steps.Delete(key)
}

// This section tracks which records of op.StepsPartition are still needed.

// valuesKey tells a topic from a deleted one with its id.
func valuesKey(id op.TopicID, serial uint64) uint64 { return serial<<16 | uint64(id) }

// appendValue gives the op a record in the topic of an open lane.
func (m *Machine) appendValue(id laneID, timestamp uint64, value []byte, res *Result) op.Sequence {
	t, l := workflowsOf(m), workflowsOf(m).lane(id)
	topic, _ := m.topics.find(l.topic)
	key := partitionKey{l.topic, op.StepsPartition}
	var appended Result
	m.appendRecord(m.partitionForAppend(topic, 0, key), &op.Op{Timestamp: timestamp, Value: value}, key, &appended)
	res.StepRecord = appended.Append

	seq := appended.Sequence
	before := keyValue{valuesKey(l.topic, l.serial), uint64(seq - 1)}
	first, ok := t.values.Get(before)
	if !ok {
		first.seq = seq
	}
	t.values.Set(keyValue{before.Key, uint64(seq)}, first)
	t.values.Delete(before)
	return seq
}

// releaseValue leaves a record to retention. seq may be 0.
func (t *workflowTable) releaseValue(id laneID, seq op.Sequence) {
	if seq == 0 {
		return
	}
	l := t.lane(id)
	r, _ := t.values.Ceiling(keyValue{valuesKey(l.topic, l.serial), uint64(seq)})
	if r.Value.seq < seq {
		t.values.Set(keyValue{r.Key.Key, uint64(seq - 1)}, r.Value)
	}
	if uint64(seq) < r.Key.Value {
		t.values.Set(r.Key, sequenceRow{seq + 1})
	} else {
		t.values.Delete(r.Key)
	}
}

// trimmedBy returns the records that a Trim would remove.
func (m *Machine) trimmedBy(o *op.Op) op.Gaps {
	gaps := op.Gaps("").With(op.Gap{First: 1, Last: o.Sequence})
	if o.Cause == op.CauseGap {
		gaps = op.Gaps("").With(o.Gap())
	} else if o.HasHoles() {
		gaps = o.Holes()
	}
	m.work.Visit(gaps.Len() / holesPerVisit)
	return gaps
}

// holdValues is holdTrim for op.StepsPartition.
func (m *Machine) holdValues(o *op.Op) {
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		x := gaps.At(i)
		if live, ok := m.View().NextLiveValues(o.Topic, x.First); ok && live.First <= x.Last {
			m.trimHeld = x.Last + 1 - live.First
		}
	}
}
