package workflows

// This file has the children of workflows.

import (
	"iter"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// childSet is the second row of a step that is a set of children.
type childSet struct {
	markRecord   op.Sequence // the parent's note on the first marked children; 0 if the step's record has it
	spawned      uint32
	marked       uint32
	done, failed uint32
	expiresAt    uint32 // when the last of its children expires, as a sweepTime; or 0
	skipsFailed  bool

	// These are of version 8. The step has the order of its wait.
	startOrder, cancelOrder uint32
}

func (s childSet) living() uint32 { return s.spawned - s.done - s.failed }

func (s childSet) expiryKey(ref stepRef) keyValue {
	return keyValue{uint64(s.expiresAt)<<32 | uint64(ref.lane), uint64(ref.seq)<<16 | uint64(ref.step)}
}

// child is the job of a child, and its outcome.
type child struct {
	seq     op.Sequence
	record  op.Sequence // its result or its error, or 0
	lane    laneID      // 0 once that is gone
	state   wire.JobState
	reason  wire.JobReason
	expires bool

	sharesStream bool // it writes to its parent's stream; since version 8
}

// childLiving is the state of a child that has no outcome.
const childLiving = wire.JobAny

func (c child) job() jobRef { return jobRef{c.lane, c.seq} }

// toldID returns the job id in a child's outcome. It is zero until the outcome
// is final.
type toldID wire.JobID

// link leads from consecutive jobs to consecutive children of one set.
type link struct {
	first      op.Sequence
	firstChild keyValue // childRef.key
}

// at returns the child that a job of the range is.
func (l link) at(seq op.Sequence) childRef {
	as := refOf(l.firstChild)
	as.index += uint32(seq - l.first)
	return as
}

// Refusals of the ops about sets.
const (
	textChildNeedsQueue = "a child needs a queue, and the topic is no queue: make it one (mortarmq topics create NAME --queue)"
	textChildByKey      = "a child cannot go to a queue with order=key, where it could wait for its parent: publish the job in a step"
	textChildUnique     = "a child can have no name and no id: publish the job in a step"
	textChildNumber     = "the set has another number of children than this request expects: read the set, and go on from there"
	textNotOneChild     = "only a sealed set of one child can be cancelled"
	textSetNotSealed    = "the workflow has no sealed set with this name: spawn its children and seal it first"
)

// linkFrom returns the first range of a lane that ends at a job or above. last
// is 0 if there is none.
func (t *tables) linkFrom(job jobRef) (_ link, last op.Sequence) {
	if r, ok := t.links.Ceiling(job.key()); ok && refOf(r.Key).lane == job.lane {
		return r.Value, refOf(r.Key).seq
	}
	return link{}, 0
}

// nextChild returns the first child in a lane from a job on, or 0.
func (t *tables) nextChild(from jobRef) op.Sequence {
	l, last := t.linkFrom(from)
	return min(last, max(l.first, from.seq))
}

// childOf returns which child a job is.
func (t *tables) childOf(job jobRef) (childRef, bool) {
	l, last := t.linkFrom(job)
	return l.at(job.seq), last != 0 && l.first <= job.seq
}

// ancestors returns the workflows above a job, from its parent up.
func (t *tables) ancestors(job jobRef) iter.Seq[workflow] {
	return func(yield func(workflow) bool) {
		for w := t.findOrNew(job); ; {
			as, ok := t.childOf(w.job())
			if !ok {
				as, ok = t.childOf(w.id) // see linkFirstJob
			}
			if !ok {
				return
			}
			w, _ = t.find(as.jobRef)
			if !yield(w) {
				return
			}
		}
	}
}

// addChild makes the newest job of a lane a living child. c has its options.
func (t *tables) addChild(job jobRef, as childRef, c child) {
	assert(t.nextChild(job) == 0, "M33.3")
	c.seq, c.lane = job.seq, job.lane
	t.children.Set(as.key(), c)
	// Children that are spawned in a row share one link.
	before := jobRef{job.lane, job.seq - 1}.key()
	if l, ok := t.links.Get(before); ok && l.at(job.seq) == as {
		t.links.Set(job.key(), l)
		t.links.Delete(before)
		return
	}
	t.links.Set(job.key(), link{job.seq, as.key()})
}

// unlink cuts the job of a child out of its range.
func (t *tables) unlink(job jobRef) {
	l, last := t.linkFrom(job)
	if last == 0 { // its lane is gone
		return
	}
	assert(l.first <= job.seq, "M33.3")
	if l.first < job.seq {
		t.links.Set(jobRef{job.lane, job.seq - 1}.key(), l)
	}
	if job.seq < last {
		t.links.Set(jobRef{job.lane, last}.key(), link{job.seq + 1, l.at(job.seq + 1).key()})
	} else {
		t.links.Delete(job.key())
	}
}

// stateOf returns the state of a step for a caller. A set's failure is derived
// and not stored, because a redrive of a child can take it back.
func (t *tables) stateOf(ref stepRef, s *step) StepState {
	if s.kind == StepSet && s.state == StepWaiting {
		if set, _ := t.sets.Get(ref.key()); set.living() == 0 && set.failed > 0 && !set.skipsFailed {
			return StepFailed
		}
	}
	return s.state
}

// spawn publishes the next child of a set.
func (x *workflowOp) spawn(o *op.Op) {
	if !x.begin(StepSet) {
		return
	}
	set, _ := x.t.sets.Get(x.ref().key())
	if x.Index < set.spawned || x.step.state != StepSpawning {
		x.res.Deduplicated = true
		return
	}
	g := x.admitChild(o, &set)
	if g == 0 {
		return
	}
	seq, isStored := x.t.host.Publish(o)
	if !isStored {
		return
	}

	x.w.children++
	x.movePlace(placeStart, x.index)
	if x.exists {
		x.t.put(&x.w)
		x.resetFailures()
	} else {
		x.addStep(StepSpawning)
	}
	set.spawned++
	if x.Millis != 0 {
		set.expiresAt = max(set.expiresAt, x.t.sweepTime(op.LogMillis(x.Millis)))
	}
	x.t.sets.Set(x.ref().key(), set)
	job := x.t.ensureLane(op.Origin{Group: g, Partition: o.Partition, Sequence: seq})
	x.t.addChild(job, childRef{x.ref(), x.Index}, child{expires: x.Millis != 0, sharesStream: x.SharesStream})
	x.t.exemptAncestors(job)
}

// admitChild returns the group of a new child, or refuses.
func (x *workflowOp) admitChild(o *op.Op, set *childSet) op.GroupID {
	if !x.t.host.TopicInfo(o.Topic).Exists {
		x.res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return 0
	}
	steps := 1
	if x.exists {
		steps = 0
	}
	queue := x.t.host.QueueOf(o.Topic)
	switch deadlock := x.whyChildDeadlocks(queue); {
	case queue == 0:
		x.res.refuse(wire.CodeMalformedPayload, textChildNeedsQueue)
	case x.t.host.GroupInfo(queue).IsByKey:
		x.res.refuse(wire.CodeMalformedPayload, textChildByKey)
	case len(o.Name)+len(o.Schedule) > 0 || o.ProducerID != 0 || o.Flags&op.FlagID != 0:
		x.res.refuse(wire.CodeMalformedPayload, textChildUnique)
	case x.Index > set.spawned:
		x.res.refuse(wire.CodeMalformedPayload, textChildNumber)
	case deadlock != "":
		x.res.refuse(wire.CodeMalformedPayload, deadlock)
	case x.w.depth >= wire.MaxWorkflowDepth:
		x.refuse(WorkflowAtLimit, TextWorkflowDepth)
	case int(x.w.children) >= x.t.limits.Children:
		x.refuse(WorkflowAtLimit, TextWorkflowChildren)
	case x.admits(steps, 0):
		return queue
	}
	return 0
}

// mark stores how far a parent has spawned, so that its next run can go on from
// there. With WorkflowSeal it closes the set instead.
//
// Each mark replaces the last one, so it needs no room. A mark may describe the
// children that follow it, so it can be rewritten only until one of them is
// stored.
func (x *workflowOp) mark() {
	if !x.begin(StepSet) {
		return
	}
	set, _ := x.t.sets.Get(x.ref().key())
	seals := x.has(op.WorkflowSeal)
	switch {
	case x.step.state != StepSpawning, !seals && x.Index <= set.marked && x.Index < set.spawned:
		x.res.Deduplicated = true
		return
	case x.Index > set.spawned, seals && x.Index < set.spawned:
		x.res.refuse(wire.CodeMalformedPayload, textChildNumber)
		return
	case !x.exists && !x.admits(1, 0):
		return
	}

	x.t.releaseValue(x.w.id.lane, set.markRecord)
	set.marked, set.markRecord = x.Index, 0
	if seals {
		set.startOrder = x.endCall(placeStart)
	} else if !x.exists {
		x.movePlace(placeStart, x.index)
	}
	if !x.exists {
		x.addStep(StepSpawning)
	} else if len(x.Value) > 0 && !seals {
		set.markRecord = x.t.appendValue(x.w.id.lane, x.Timestamp, x.Value)
		if x.hasRule(feature.MarkedFacts) {
			x.t.put(&x.w) // an older worker may have opened the set, and must not get this record
		}
	}
	x.t.sets.Set(x.ref().key(), set)
	if seals {
		assert(x.step.state == StepSpawning && set.marked == set.spawned, "M33.2")
		x.step.state = StepWaiting
		x.t.steps.Set(x.ref().key(), x.step)
		x.t.put(&x.w)
	}
	if seals && set.expiresAt != 0 {
		x.t.expiring.Set(set.expiryKey(x.ref()), progress{})
	}
}

// waitForSet suspends the job while children of the set live. Once all have
// ended it makes their outcomes final, because the handler is about to build on
// them.
func (x *workflowOp) waitForSet() {
	if !x.begin(StepSet) {
		return
	}
	switch set, _ := x.t.sets.Get(x.ref().key()); {
	case x.step.state == StepSpawning:
		x.res.refuse(wire.CodeMalformedPayload, textSetNotSealed)
	case x.step.state >= StepDone: // a replay
	case set.living() > 0:
		x.suspend()
	case set.failed == 0 || set.skipsFailed || x.has(op.WorkflowAllowFailures):
		x.finishStep(x.index, &x.step, StepDone)
		x.noteEnded()
	default: // it has failed, but stays open: a redrive may still replace an outcome
		x.noteFoundEnded()
	}
}

// cancelChild cancels the only child of a set, with its tree, unless it is
// done.
func (x *workflowOp) cancelChild() {
	if !x.begin(StepSet) {
		return
	}
	set, _ := x.t.sets.Get(x.ref().key())
	if x.step.state == StepSpawning || set.spawned != 1 {
		x.res.refuse(wire.CodeMalformedPayload, textNotOneChild)
		return
	}
	if x.step.has(stepCancelled) {
		x.res.Deduplicated = true
		return
	}
	x.step.marks |= stepCancelled
	x.t.putStep(&x.w, x.index, x.step)
	set.cancelOrder = x.endCall(placeCancel)
	x.t.sets.Set(x.ref().key(), set)
	x.t.put(&x.w)
	c, _ := x.t.children.Get(x.ref().key())
	if _, isOpen := x.t.origin(c.job()); isOpen && c.state != wire.JobDone {
		x.t.cancelMember(c.job())
	}
}

// skipFailed lets a workflow go on past the sets that have failed. Result.Count
// is their number.
func (x *workflowOp) skipFailed() {
	x.t.work.Visit(int(x.w.steps) / pairsPerVisit)
	for i := range x.w.steps {
		ref := stepRef{x.w.id, i}
		if s, _ := x.t.steps.Get(ref.key()); s.kind == StepSet && x.t.stateOf(ref, &s) == StepFailed {
			set, _ := x.t.sets.Get(ref.key())
			set.skipsFailed = true
			x.t.sets.Set(ref.key(), set)
			x.res.Count++
		}
	}
}

// endChild records the outcome of a living child, and wakes its parent if it
// was the last one.
func (t *tables) endChild(as childRef, state wire.JobState, reason wire.JobReason) {
	c, ok := t.children.Get(as.key())
	assert(ok && c.state == childLiving && state != childLiving, "M33.3")
	c.state, c.reason = state, reason
	t.children.Set(as.key(), c)

	set, _ := t.sets.Get(as.stepRef.key())
	assert(set.living() > 0, "M33.2")
	if state == wire.JobDone {
		set.done++
	} else {
		set.failed++
	}
	t.sets.Set(as.stepRef.key(), set)
	if set.living() == 0 {
		parent, _ := t.find(as.jobRef)
		t.wake(&parent, as.step)
		t.noteSetEnded(&parent, as.step)
	}
}

// noteSetEnded stores when the last child of a set has ended. A race needs that
// time, even one that begins later.
func (t *tables) noteSetEnded(w *workflow, index uint16) {
	if t.host.Version() < feature.WorkflowBranches || !w.canGoOn() {
		return
	}
	s, _ := t.steps.Get(stepRef{w.id, index}.key())
	s.setChildrenEndedAt(t.host.Now())
	t.putStep(w, index, s)
	if t.hasFlag(w, flagNeedsNewerWorker) { // only such a workflow can have a StepFirst
		t.notify(w, t.listeners(w, &s))
	}
}

func (t *tables) hasSetEnded(w *workflow, index uint16) bool {
	set, _ := t.sets.Get(stepRef{w.id, index}.key())
	return set.living() == 0
}

// awaitedChild returns which child a job is, if its outcome can still change
// and its parent's state is upTo or an earlier one.
func (t *tables) awaitedChild(job jobRef, upTo WorkflowState) (childRef, bool) {
	as, ok := t.childOf(job)
	if !ok {
		return as, false
	}
	parent, _ := t.find(as.jobRef)
	s, _ := t.steps.Get(as.stepRef.key())
	return as, parent.state <= upTo && s.state < StepDone
}

// KeepOutcome copies the result or the error of a child into its parent's
// topic. The child's own topic may be deleted before the parent reads it.
func (t *tables) KeepOutcome(job op.Origin, timestamp uint64, result []byte) {
	if as, ok := t.awaitedChild(t.jobRef(job), WorkflowDead); ok && !t.lane(as.lane).closed {
		c, _ := t.children.Get(as.key())
		assert(c.state != childLiving, "M33.3")
		c.record = t.appendValue(as.lane, timestamp, result)
		t.countOutcome(as.jobRef, len(result))
		t.children.Set(as.key(), c)
	}
}

// reviveChild takes back the outcome of a dead job that was redriven, and
// reports whether it could. In version 6 that happens during a cancel too,
// which would otherwise miss the new job.
func (t *tables) reviveChild(job jobRef, successor op.Sequence) bool {
	as, ok := t.awaitedChild(job, WorkflowCancelling)
	if !ok {
		return false
	}
	c, _ := t.children.Get(as.key())
	assert(c.job() == job && c.state != childLiving, "M33.3")
	t.releaseValue(as.lane, c.record)
	t.unlink(job)
	t.addChild(jobRef{job.lane, successor}, as, child{sharesStream: c.sharesStream})

	set, _ := t.sets.Get(as.stepRef.key())
	set.failed--
	t.sets.Set(as.stepRef.key(), set)
	if t.host.Version() >= feature.WorkflowBranches {
		s, _ := t.steps.Get(as.stepRef.key())
		s.raiseRevision()
		s.order = 0 // its wait is open again
		t.steps.Set(as.stepRef.key(), s)
	}
	return true
}

// linkFirstJob keeps a redriven child in its tree when its outcome is final
// already, so that a cancel still reaches it. The link goes to the child's
// first job. That job never ends again, so the outcome stays, and it leads to
// each later job.
func (t *tables) linkFirstJob(dead, first jobRef) {
	as, ok := t.childOf(dead)
	if !ok || dead == first {
		return
	}
	c, _ := t.children.Get(as.key())
	t.keepToldID(as, c)
	assert(c.job() == dead && c.state != childLiving, "M33.3")
	c.seq = first.seq
	t.children.Set(as.key(), c)
	t.unlink(dead)
	t.links.Set(first.key(), link{first.seq, as.key()})
}

// toldID returns the id in a child's outcome. It is zero until that is final.
func (t *tables) toldID(as childRef, c child) wire.JobID {
	if id, ok := t.toldIDs.Get(as.key()); ok {
		return wire.JobID(id)
	}
	if s, _ := t.steps.Get(as.stepRef.key()); s.state < StepDone || c.lane == 0 {
		return wire.JobID{}
	}
	return t.idInLane(t.firstTag(c.job()), c.job())
}

// keepToldID saves the id that a parent was told. Call it before changing the
// job in a child's row.
func (t *tables) keepToldID(as childRef, c child) {
	if id := t.toldID(as, c); id.Sequence != 0 {
		t.toldIDs.Set(as.key(), toldID(id))
	}
}

// loseChild unlinks a child whose queue was reset or deleted. If it was living,
// it ends as cancelled.
func (t *tables) loseChild(job jobRef) {
	as, _ := t.childOf(job)
	c, _ := t.children.Get(as.key())
	if t.host.Version() >= feature.JobSalts {
		t.keepToldID(as, c)
	}
	assert(c.job() == job && t.lane(job.lane).closed, "M33.3")
	c.lane, c.seq = 0, 0
	t.children.Set(as.key(), c)
	t.unlink(job)
	if c.state == childLiving {
		t.endChild(as, wire.JobCancelled, wire.JobReasonPurged)
	}
}

// expireNextChild checks the next child of the set that expires first, and
// cancels it if it never started. Other jobs expire when a worker comes to
// them, but a parent must not wait for that. A parent waits for all its
// children, so one timer for the set is enough.
func (t *tables) expireNextChild() {
	r, _ := t.expiring.Ceiling(keyValue{})
	ref := stepRef{jobRef{laneID(r.Key.Key), op.Sequence(r.Key.Value >> 16)}, uint16(r.Key.Value)}
	c, ok := t.children.Get(childRef{ref, r.Value.index}.key())
	if set, _ := t.sets.Get(ref.key()); !ok || set.living() == 0 {
		t.expiring.Delete(r.Key)
		return
	}
	t.expiring.Set(r.Key, progress{index: r.Value.index + 1})

	job, isOpen := t.origin(c.job())
	if isOpen && c.state == childLiving && c.expires && t.host.Entry(job).Attempts == 0 {
		t.host.CancelAffected(job, wire.JobReasonTooLate)
	}
}
