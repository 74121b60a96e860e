package workflows

// This file has the state of workflows (workflows.md), and their life from the
// first step to the sweep that frees them. Since version 6.

import (
	"crypto/sha256"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

type (
	pairSet  = container.PairSet
	keyValue = container.Pair
)

// A sequence has 48 bits where it shares a key.
const (
	sequenceBits = 48
	sequenceMask = 1<<sequenceBits - 1
)

// These weigh the work on rows for the meter, as the machine weighs its own.
const (
	entriesPerVisit = 32 // consecutive rows that are only read
	pairsPerVisit   = 3  // rows that are looked up or changed
	jobVisits       = 4  // for one job that is cancelled
)

// HashName stands for the name of a step or a job in a row. It is
// cryptographic, so that no client can make many names collide.
func HashName(name []byte) uint64 {
	sum := sha256.Sum256(name)
	return be.Uint64(sum[:])
}

// lowest returns the lower of two sequences, of which 0 stands for none.
func lowest(a, b op.Sequence) op.Sequence { return min(a-1, b-1) + 1 }

// assert panics with the number of the invariant that is broken.
func assert(ok bool, invariant string) {
	if !ok {
		panic("machine: invariant " + invariant + " is broken")
	}
}

// tables has the workflows of all queues. It is no part of a group,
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
type tables struct {
	front *Table
	host  Host
	work  *work.Meter

	lanes     table.Table[lane]        // by laneID.key
	workflows table.Table[workflowRow] // by the first job
	firstJobs table.Table[sequenceRow] // by the current job of a workflow that was redriven
	steps     table.Table[step]        // by stepRef
	sets      table.Table[childSet]    // likewise, for the steps that are sets
	children  table.Table[child]       // by childRef
	links     table.Table[link]        // by the last job of a range
	values    table.Table[sequenceRow] // by valuesKey and the last record of a range: its first
	stamps    table.Table[stamp]       // one row, from the first step on
	eras      table.Table[era]         // by the last job of a lane before a restore
	salts     table.Table[saltRow]     // of closed lanes, by the last job with each

	// The agendas have the workflows that a sweep must come to, by agendaKey.
	urgent table.Table[progress] // cancelling, or being freed
	dead   table.Table[progress]
	ended  table.Table[progress]

	expiring table.Table[progress] // the sealed sets with children that expire, by expiryKey

	// These are of version 7.
	replans table.Table[sequenceRow]  // by laneID.key: where its walk goes on (workflow_keep.go)
	notes   table.Table[workflowNote] // by the first job
	toldIDs table.Table[toldID]       // by childRef

	hooks      hookTable
	stopping   table.Table[progress]   // an agenda
	kept       table.Table[progress]   // likewise, but no sweep comes to it
	restarts   table.Table[restartRow] // by the first job
	restarting table.Table[progress]   // likewise: those that still have children from before

	holds table.Table[workflowHold] // by the current job; since version 8

	// These are for history_steps (history_steps.go).
	inHistory    table.Table[progress]  // an agenda, with the rows of ended
	outcomeBytes table.Table[byteCount] // by the first job: of its children's outcomes

	// The rest is derived from the tables.

	closed pairSet           // laneID.key
	bytes  [2]uint64         // of those that can go on, and of the others
	shares map[uint32]uint64 // bytes[0] by user

	withSteps    map[laneID]int // how many that can go on have steps
	byFormerName pairSet        // formerNameKey, current job

	checked int            // how many that can go on are checked
	heldIn  map[laneID]int // the rows of holds

	bytesInHistory uint64 // the rows and the values of those in inHistory
}

func newTables(front *Table) *tables {
	return &tables{front: front, shares: map[uint32]uint64{}, withSteps: map[laneID]int{}, heldIn: map[laneID]int{}}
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

// nextJob returns the first job of a lane, from one on, that is a key, or 0.
func nextJob[T table.Row[T]](t *table.Table[T], from jobRef) op.Sequence {
	if r, ok := t.Ceiling(from.key()); ok && refOf(r.Key).lane == from.lane {
		return refOf(r.Key).seq
	}
	return 0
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

// workflow is a copy of a row. tables.put stores it.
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

func (t *tables) lane(id laneID) lane {
	l, _ := t.lanes.Get(id.key())
	return l
}

// jobRef names a job by its lane, which is 0 if its partition has no open one.
func (t *tables) jobRef(job op.Origin) jobRef {
	if job.Sequence > sequenceMask { // a client may have made it up
		return jobRef{}
	}
	return jobRef{t.front.laneOf(job.Group, job.Partition), job.Sequence}
}

// origin is the inverse of jobRef. It returns false unless the lane is open.
func (t *tables) origin(job jobRef) (op.Origin, bool) {
	l, exists := t.lanes.Get(job.lane.key())
	if !exists || l.closed {
		return op.Origin{}, false
	}
	return op.Origin{Group: l.group, Partition: l.partition, Sequence: job.seq}, true
}

// ensureLane is jobRef for a job that is about to get a row.
func (t *tables) ensureLane(job op.Origin) jobRef {
	id := t.front.laneOf(job.Group, job.Partition)
	if id == 0 {
		topic := t.host.GroupInfo(job.Group).Topic
		id = laneID(t.lanes.LastKey().Key + 1)
		t.lanes.Set(id.key(), lane{group: job.Group, topic: topic, partition: job.Partition, serial: t.host.TopicInfo(topic).Serial})
		t.front.open[partitionKey(job.Group, job.Partition)] = id
	}
	return jobRef{id, job.Sequence}
}

// CloseLane follows the reset or the deletion of a partition's group. It takes
// constant time, and leaves the lane's rows to sweeps.
func (t *tables) CloseLane(g op.GroupID, p op.PartitionID) {
	if id := t.front.laneOf(g, p); id != 0 {
		t.keepLaneSalts(id)
		l := t.lane(id)
		l.closed = true
		t.lanes.Set(id.key(), l)
		t.closed.Add(id.key())
		delete(t.front.open, partitionKey(g, p))
	}
}

// find returns the workflow whose first or current job is given.
func (t *tables) find(job jobRef) (workflow, bool) {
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
func (t *tables) workflowOfAnyJob(job op.Origin) (workflow, bool) {
	if !t.front.HasLane(job.Group, job.Partition) {
		return workflow{}, false
	}
	for i := 0; i <= successorsMax && job.Sequence != 0; i++ {
		if w, ok := t.find(t.jobRef(job)); ok {
			return w, w.state != workflowFreeing
		}
		job.Sequence = t.host.Successor(job)
	}
	return workflow{}, false
}

// IsWorkflowID reports whether a job is the first of a workflow.
func (t *tables) IsWorkflowID(job op.Origin) bool {
	_, ok := t.workflows.Get(t.jobRef(job).key())
	return ok
}

// findOrNew is find, or else a workflow without steps that is not stored yet.
func (t *tables) findOrNew(job jobRef) workflow {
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

func (t *tables) put(w *workflow) {
	if old, ok := t.workflows.Get(w.id.key()); ok {
		t.count(&workflow{w.id, old}, -1)
	}
	t.workflows.Set(w.id.key(), w.workflowRow)
	t.count(w, 1)
}

// remove removes a stored workflow that has no steps left.
func (t *tables) remove(w *workflow) {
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
func (t *tables) count(w *workflow, times int) {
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
func (t *tables) agenda(state WorkflowState) *table.Table[progress] {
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

func (t *tables) leaveAgenda(w *workflow) {
	if w.state != WorkflowLiving {
		t.agenda(w.state).Delete(w.agendaKey())
	}
}

// deadCheckMillis is how often a sweep checks that a dead workflow still has
// its dead letter. Letters go in too many ways for each of them to tell.
const deadCheckMillis = 300_000

// sweepTime returns the first whole second of retry time after a wait.
func (t *tables) sweepTime(wait op.LogMillis) uint32 {
	return uint32(t.host.Now().add(wait)/1000 + 1)
}

// setWorkflowState stores a workflow with a state, and plans its next sweep.
func (t *tables) setWorkflowState(w *workflow, state WorkflowState) {
	t.leaveAgenda(w)
	w.state, w.sweepAt = state, 0
	if job, isOpen := t.origin(w.id); isOpen && (state == WorkflowDead || state == WorkflowEnded) {
		wait := t.host.KeepFinished(job.Group)
		if state == WorkflowDead {
			wait = min(wait, deadCheckMillis)
		}
		w.sweepAt = t.sweepTime(wait)
	}
	if state == WorkflowEnded {
		t.ended.Set(w.agendaKey(), t.endedNow())
	} else if state != WorkflowLiving {
		t.agenda(state).Set(w.agendaKey(), progress{})
	}
	t.put(w)
}

// NextInWorkflow returns the first job from a sequence on that is a workflow, a
// child or a hook, or 0. An op that ends a range of jobs must stop there.
func (t *tables) NextInWorkflow(from op.Origin) op.Sequence {
	job := t.jobRef(from)
	if job.lane == 0 {
		return 0
	}
	return lowest(lowest(t.nextChild(job), t.hooks.nextJob(job)), lowest(nextJob(&t.workflows, job), nextJob(&t.firstJobs, job)))
}

// EndJob follows the end of a job that may be a workflow or a child.
func (t *tables) EndJob(ended op.Origin, state wire.JobState, reason wire.JobReason) {
	job := t.jobRef(ended)
	t.work.Visit(1)
	t.endHookJob(job, state)
	if as, ok := t.childOf(job); ok {
		t.endChild(as, state, reason)
	}
	if w, ok := t.find(job); ok {
		t.endWorkflow(&w, state)
	}
}

// endWorkflow follows the end of a workflow's job.
func (t *tables) endWorkflow(w *workflow, how wire.JobState) {
	t.restarting.Delete(w.id.key())
	t.endHold(w)
	cancelled := how == wire.JobCancelled || t.hasFlag(w, flagInCancelledTree)
	switch {
	case how == wire.JobDead:
		t.setWorkflowState(w, WorkflowDead)
	case !t.hasBegun(w):
		t.remove(w)
	case cancelled && w.children > 0:
		t.setWorkflowState(w, WorkflowCancelling)
	default:
		t.setWorkflowState(w, WorkflowEnded)
		t.flagUnfinished(w)
	}
}

// redrivenMax bounds the redriven jobs beyond which one without steps gets a
// new workflow id. Apply depends on it.
const redrivenMax = 1 << 17

// Redrive makes the successor of a dead job take its place, as a
// workflow and as a child. A job that failed in its first step has saved
// nothing, but must keep its id too: that is the step's idempotency key.
func (t *tables) Redrive(dead op.Origin, successor op.Sequence, name uint64) {
	job := t.ensureLane(dead)
	w := t.findOrNew(job)
	// A cancel finds a child by its row, and the quota has bounded children.
	hasRoom := t.firstJobs.Len() < redrivenMax || w.depth > 0 && t.cancelsWholeTrees()
	if w.state == WorkflowDead || w.state == WorkflowLiving && hasRoom {
		t.firstJobs.Delete(job.key())
		w.current, w.waitsFor = successor, noStep
		t.firstJobs.Set(w.job().key(), sequenceRow{w.id.seq})
		t.setWorkflowState(&w, WorkflowLiving)
		t.resetStepFailures(&w)
	}
	t.noteFormerName(jobRef{job.lane, successor}, name)
	if !t.reviveChild(job, successor) && t.cancelsWholeTrees() {
		t.linkFirstJob(job, w.id)
	}
}

// sweepRowsMax bounds the rows that one sweep handles. Apply depends on it.
const sweepRowsMax = 512

// sweep applies a WorkflowSweep, and returns how many rows it has handled.
func (t *tables) sweep(early bool) (rows uint64) {
	for rows < sweepRowsMax && t.sweepRow(early) {
		rows++
	}
	t.work.Visit(jobVisits * int(rows))
	return rows
}

// sweepRow does the most urgent piece of work, and reports whether there was
// one.
func (t *tables) sweepRow(early bool) bool {
	switch {
	case t.urgent.Len() > 0:
		if w, at := t.firstOn(&t.urgent); w.state == WorkflowCancelling {
			t.cancelNextChild(&w, at)
		} else {
			t.freeRow(&w)
		}
	case t.closed.Len() > 0:
		t.sweepLane(laneID(t.closed.First().Key))
	case t.restarting.Len() > 0:
		r, _ := t.restarting.Ceiling(keyValue{})
		w, _ := t.find(refOf(r.Key).jobRef)
		t.continueRestart(&w)
	case firstDue(&t.stopping) <= t.host.Now():
		w, at := t.firstOn(&t.stopping)
		t.watchNextChild(&w, at)
	case firstDue(&t.expiring) <= t.host.Now():
		t.expireNextChild()
	case firstDue(&t.dead) <= t.host.Now():
		w, _ := t.firstOn(&t.dead)
		job, _ := t.origin(w.job())
		if t.host.JobInfo(job).LetterLive {
			t.setWorkflowState(&w, WorkflowDead)
		} else {
			t.endWorkflow(&w, wire.JobForgotten)
		}
	case t.replans.Len() > 0:
		t.replanNext()
	case t.historyIsDue() <= t.host.Now() || early && t.inHistory.Len() > 0: // these give way before any other
		w, _ := t.firstOn(&t.inHistory)
		t.setWorkflowState(&w, workflowFreeing)
	case firstDue(&t.ended) <= t.host.Now() || early && t.ended.Len() > 0:
		w, ended := t.firstOn(&t.ended)
		if t.hooks.byWorkflow[w.id] > 0 {
			t.setWorkflowState(&w, workflowKept)
		} else if !early && t.isNeededForCancel(&w) {
			t.setWorkflowState(&w, WorkflowEnded)
		} else if early {
			t.setWorkflowState(&w, workflowFreeing)
		} else {
			t.moveToHistory(&w, ended)
		}
	default:
		return false
	}
	return true
}

// firstDue returns when the first workflow of an agenda is due, or never.
func firstDue(agenda *table.Table[progress]) Time {
	if r, ok := agenda.Ceiling(keyValue{}); ok {
		return Time(r.Key.Key>>32) * 1000
	}
	return never
}

// firstOn returns the first workflow of an agenda that is not empty.
func (t *tables) firstOn(agenda *table.Table[progress]) (workflow, progress) {
	r, _ := agenda.Ceiling(keyValue{})
	w, _ := t.find(jobRef{laneID(r.Key.Key), op.Sequence(r.Key.Value)})
	return w, r.Value
}

// sweepLane ends one child or workflow of a closed lane, or removes the lane.
func (t *tables) sweepLane(id laneID) {
	if t.removeHookOfLane(id) {
		return
	}
	if seq := t.nextChild(jobRef{lane: id}); seq != 0 {
		t.loseChild(jobRef{id, seq})
		return
	}
	if seq := nextJob(&t.eras, jobRef{lane: id}); seq != 0 {
		t.eras.Delete(jobRef{id, seq}.key())
		return
	}
	if seq := nextJob(&t.salts, jobRef{lane: id}); seq != 0 {
		t.salts.Delete(jobRef{id, seq}.key())
		return
	}
	switch w, ok := t.find(jobRef{id, nextJob(&t.workflows, jobRef{lane: id})}); {
	case !ok:
		t.lanes.Delete(id.key())
		t.closed.Remove(id.key())
		delete(t.withSteps, id)
	case w.canGoOn():
		t.endWorkflow(&w, wire.JobCancelled)
	default:
		t.setWorkflowState(&w, workflowFreeing)
	}
}

// freeRow frees a child of a workflow, or else a step, or else the workflow.
func (t *tables) freeRow(w *workflow) {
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

func (t *tables) freeChild(key keyValue, c child) {
	t.unlink(c.job())
	t.releaseValue(refOf(key).lane, c.record)
	t.toldIDs.Delete(key)
	t.children.Delete(key)
}

// freeStep frees a step that has no children left.
func (t *tables) freeStep(key keyValue, s step) {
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
func (t *tables) appendValue(id laneID, timestamp uint64, value []byte) op.Sequence {
	l := t.lane(id)
	seq := t.host.AppendValue(l.topic, timestamp, value)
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
func (t *tables) releaseValue(id laneID, seq op.Sequence) {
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
