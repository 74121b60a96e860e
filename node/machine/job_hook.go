package machine

// This file follows the hook of an ended job until the hook's own job has ended
// (workflows.md, "Hooks"). Since version 7.

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// hooksMax bounds the hooks beyond which a cancel of many jobs is refused, and
// so is a new job with a hook. Apply depends on it.
const hooksMax = 1 << 20

// TextHooksMax is that refusal.
const TextHooksMax = "1048576 hooks have not ended: create their queues and let workers run them, or purge the queues of their ended jobs"

// hookTable is the part of the workflowTable that has the hooks. A living job
// has its hooks only in its record, so a backlog of them takes no memory.
//
// Invariants (M34):
//
//  1. The job of a row has ended. The job of a stored hook has not.
//  2. A hook waits for children only while sweeps cancel or watch them.
type hookTable struct {
	rows table[hook] // by HookID
	// lastOnCancel has the newest record with on_cancel, by partitionRow. Only
	// the leader can tell whether an earlier one has it.
	lastOnCancel table[sequenceRow]

	// The rest is derived from rows.

	unstored   pairSet
	byJob      container.Table[HookID] // by the job of a stored hook
	pins       container.Table[int]    // by pinKey
	byWorkflow map[jobRef]int
	byName     map[hookedName]int
	waiting    map[laneID]int // the unstored ones
	due        []HookID       // made due by the op that was applied last
}

// HookID names a hook by its ended job. The zero value is below all others.
type HookID struct {
	job jobRef
	on  wire.JobState // JobDead or JobCancelled
}

func (id HookID) key() keyValue { return stepRef{id.job, uint16(id.on)}.key() }

func hookIDOf(key keyValue) HookID { return HookID{refOf(key).jobRef, wire.JobState(refOf(key).step)} }

// HookPhase says how far a hook is.
type HookPhase uint8

// The phases. Their numbers are in checkpoints.
const (
	HookAwaitsChildren HookPhase = iota // children of the cancelled job still run
	HookDue                             // the leader is to store its job
	HookStored
)

// hook is a row of hookTable.rows.
type hook struct {
	job      jobRef      // once it is stored
	workflow op.Sequence // the id of the ended job's workflow, or 0
	name     uint64      // hashName of the name of a cancelled job, or 0
	letter   Letter      // of a job that has died
	reason   wire.JobReason
	phase    HookPhase
}

func (h hook) append(b []byte) []byte {
	b = putU64(putU32(b, uint32(h.job.lane)), uint64(h.job.seq))
	b = putU64(putU64(b, uint64(h.workflow)), h.name)
	b = putU16(putU16(b, uint16(h.letter.Topic)), uint16(h.letter.Partition))
	b = putU64(putU64(b, uint64(h.letter.Sequence)), h.letter.serial)
	return append(b, byte(h.reason), byte(h.phase))
}

func (hook) read(r *reader) hook {
	return hook{
		job: jobRef{laneID(r.u32()), op.Sequence(r.u64())}, workflow: op.Sequence(r.u64()), name: r.u64(),
		letter: Letter{op.TopicID(r.u16()), op.PartitionID(r.u16()), op.Sequence(r.u64()), r.u64()},
		reason: wire.JobReason(r.u8()), phase: HookPhase(r.u8()),
	}
}

type hookedName struct {
	group op.GroupID
	hash  uint64
}

func partitionRow(key partitionKey) keyValue {
	return keyValue{uint64(key.topic), uint64(key.partition)}
}

// pinKey names a record that retention must leave to a hook.
func pinKey(l Letter) keyValue {
	return keyValue{valuesKey(l.Topic, l.serial), uint64(l.Partition)<<sequenceBits | uint64(l.Sequence)}
}

func (t *workflowTable) putHook(id HookID, h hook) {
	if old, ok := t.hooks.rows.Get(id.key()); ok {
		t.countHook(id, old, -1)
	}
	t.hooks.rows.Set(id.key(), h)
	t.countHook(id, h, 1)
	if h.phase == HookDue {
		t.hooks.due = append(t.hooks.due, id)
	}
}

// countHook adds a hook to what is derived, or with times -1 subtracts it.
func (t *workflowTable) countHook(id HookID, h hook, times int) {
	x, l := &t.hooks, t.lane(id.job.lane)
	if h.workflow != 0 {
		addCount(&x.byWorkflow, jobRef{id.job.lane, h.workflow}, times)
	}
	if h.name != 0 {
		addCount(&x.byName, hookedName{l.group, h.name}, times)
	}
	if h.letter.Sequence != 0 { // it has the error
		x.pin(h.letter, times)
	}
	if h.phase != HookStored {
		x.pin(Letter{l.topic, l.partition, id.job.seq, l.serial}, times)
		addCount(&x.waiting, id.job.lane, times)
	}
	switch {
	case h.phase == HookStored && times > 0:
		x.byJob.Set(h.job.key(), id)
	case h.phase == HookStored:
		x.byJob.Delete(h.job.key())
	case times > 0:
		x.unstored.Add(id.key())
	default:
		x.unstored.Remove(id.key())
	}
}

// addCount changes a count. A map keeps its memory, so an empty one goes.
func addCount[K comparable](counts *map[K]int, key K, n int) {
	if *counts == nil {
		*counts = map[K]int{}
	}
	(*counts)[key] += n
	if (*counts)[key] == 0 {
		delete(*counts, key)
	}
	if len(*counts) == 0 {
		*counts = nil
	}
}

func (x *hookTable) pin(record Letter, times int) {
	if n, _ := x.pins.Get(pinKey(record)); n+times > 0 {
		x.pins.Set(pinKey(record), n+times)
	} else {
		x.pins.Delete(pinKey(record))
	}
}

// nextJob returns the first job of a lane, from one on, that is a hook's, or 0.
func (x *hookTable) nextJob(from jobRef) op.Sequence {
	if r, ok := x.byJob.Ceiling(from.key()); ok && refOf(r.Key).lane == from.lane {
		return refOf(r.Key).seq
	}
	return 0
}

// noteOnCancel follows an op that has appended a record with headers.
func (m *Machine) noteOnCancel(o *op.Op, a *Append) {
	if o.Kind != op.KindDeadLetter && joboption.OnCancel.In(o.Headers) != nil {
		workflowsOf(m).hooks.lastOnCancel.Set(partitionRow(partitionKey{a.Topic, a.Partition}), sequenceRow{a.Sequence})
	}
}

// mayHaveOnCancel reports whether the cancel of a job needs a row.
func (m *Machine) mayHaveOnCancel(g *group, p op.PartitionID, seq op.Sequence) bool {
	last, _ := workflowsOf(m).hooks.lastOnCancel.Get(partitionRow(partitionKey{g.topic, p}))
	return seq <= last.seq && m.hasWorkflows(g)
}

// hookCancel comes before a cancel ends a job, which has a letter if it is
// dead.
func (m *Machine) hookCancel(g *group, p op.PartitionID, seq op.Sequence, why wire.JobReason, letter Letter) {
	if why == wire.JobReasonReplaced || !m.mayHaveOnCancel(g, p, seq) {
		return
	}
	t, job := workflowsOf(m), jobRef{m.ensureLane(g, p), seq}
	w := t.findOrNew(job)
	d, _ := m.View().Delivery(g.id, p, seq)
	hasStarted := d.Attempts > 0 || letter.Sequence != 0 || w.id != job
	if as, isChild := t.childOf(job); isChild && !hasStarted {
		if parent, _ := t.find(as.jobRef); parent.state == WorkflowCancelling {
			return
		}
	}

	h := hook{letter: letter, reason: why, phase: HookDue}
	if w.canGoOn() && w.children > 0 {
		h.phase = HookAwaitsChildren
	}
	var buf nameBuffer
	if name := g.names(p).nameOf(seq, &buf); len(name) > 0 {
		h.name = hashName(name)
	}
	m.addHook(HookID{job, wire.JobCancelled}, h)
}

// hookDeath follows a DeadLetter that has ended a job.
func (m *Machine) hookDeath(g *group, o *op.Op, why wire.JobReason) {
	if m.hasWorkflows(g) && joboption.OnDead.In(o.Headers) != nil {
		id := HookID{jobRef{m.ensureLane(g, o.Partition), o.Sequence}, wire.JobDead}
		m.addHook(id, hook{letter: g.ends(o.Partition).letter(o.Sequence), reason: why, phase: HookDue})
	}
}

func (m *Machine) addHook(id HookID, h hook) {
	t := workflowsOf(m)
	m.work.Visit(1)
	for above := range t.ancestors(id.job) {
		if _, isHook := t.hooks.byJob.Get(above.job().key()); isHook || t.hasFlag(&above, flagHook) {
			return
		}
	}
	if w, ok := t.find(id.job); ok && t.hasBegun(&w) {
		h.workflow = w.id.seq
	}
	t.putHook(id, h)
}

// startHook applies a WorkflowHook. With a Publish it stores the hook's job.
// Alone it says that the ended job has no hook after all.
func (m *Machine) startHook(o *op.Op, c *op.WorkflowChange, res *Result) {
	t, id := workflowsOf(m), HookID{m.View().jobRef(c.Job), wire.JobState(c.Index)}
	h, ok := t.hooks.rows.Get(id.key())
	if !ok || h.phase != HookDue {
		res.Deduplicated = true
		return
	}
	if o.Kind != op.KindPublish {
		m.removeHook(id)
		return
	}
	topic, _ := m.topics.find(o.Topic)
	if topic == nil || topic.serial != c.ID || m.defaultGroup(topic) == nil {
		res.refuse(wire.CodeUnknownTopic, "the hook's queue was deleted")
		return
	}
	m.publish(o, res)
	if !res.Append.Present {
		return
	}
	h.phase, h.job = HookStored, jobRef{m.ensureLane(m.defaultGroup(topic), o.Partition), res.Sequence}
	t.putHook(id, h)
	// The hook's record has the id of the ended job, which must outlast a
	// restore even if no job has ever saved a step.
	if m.settings.Version >= op.VersionEighth {
		m.setStamp(c)
	}
}

// endHookJob follows the end of a job that may be a hook's.
func (m *Machine) endHookJob(job jobRef, state wire.JobState) {
	t := workflowsOf(m)
	id, ok := t.hooks.byJob.Get(job.key())
	if !ok {
		return
	}
	// Children that outlive it, and those of its retry, have no hooks either.
	if w := t.findOrNew(job); w.children > 0 || state == wire.JobDead {
		t.put(&w)
		t.addFlag(&w, flagHook)
	}
	m.removeHook(id)
}

// removeHook removes a hook, and releases what has waited for it.
func (m *Machine) removeHook(id HookID) {
	t := workflowsOf(m)
	h, _ := t.hooks.rows.Get(id.key())
	t.countHook(id, h, -1)
	t.hooks.rows.Delete(id.key())
	if w, ok := t.find(jobRef{id.job.lane, h.workflow}); ok && w.state == workflowKept {
		m.setWorkflowState(&w, WorkflowEnded)
	}
	if g := m.groups.find(t.lane(id.job.lane).group); h.name != 0 && m.hasWorkflows(g) {
		m.releaseAfterHook(g, h.name)
	}
}

// removeHookOfLane removes a hook whose ended job or own job is in a closed
// lane, and reports whether there was one.
func (m *Machine) removeHookOfLane(id laneID) bool {
	x, start := &workflowsOf(m).hooks, jobRef{lane: id}
	if seq := x.nextJob(start); seq != 0 {
		m.endHookJob(jobRef{id, seq}, wire.JobCancelled)
		return true
	}
	r, ok := x.rows.Ceiling(start.key())
	if !ok || refOf(r.Key).lane != id {
		return false
	}
	m.removeHook(hookIDOf(r.Key))
	return true
}

// firstUnstoredHook returns such a hook of a partition's jobs up to last.
func (m *Machine) firstUnstoredHook(g *group, p op.PartitionID, last op.Sequence) (HookID, bool) {
	start := jobRef{lane: workflowsOf(m).laneOf(g, p)}
	key, ok := workflowsOf(m).hooks.unstored.Ceiling(start.key())
	id := hookIDOf(key)
	return id, ok && id.job.lane == start.lane && id.job.seq <= last
}

// purgeHooks drops up to DropMax of those.
func (m *Machine) purgeHooks(g *group, p op.PartitionID, last op.Sequence) {
	for range DropMax {
		id, ok := m.firstUnstoredHook(g, p, last)
		if !ok {
			return
		}
		m.work.Visit(1)
		m.removeHook(id)
	}
}

// hasHooks reports whether a job of a run has a hook, which may look it up.
func (m *Machine) hasHooks(g *group, p op.PartitionID, r endRun) bool {
	t := workflowsOf(m)
	seq := t.hooks.rows.nextJob(jobRef{t.laneOf(g, p), r.first})
	return seq != 0 && seq <= r.last
}

// holdPins is holdTrim for the records that hooks need.
func (m *Machine) holdPins(o *op.Op) {
	if workflowsOf(m).hooks.pins.Len() == 0 {
		return
	}
	gaps := m.trimmedBy(o)
	for i := range gaps.Len() {
		if seq := m.View().PinnedIn(o.Topic, o.Partition, gaps.At(i)); seq != 0 {
			m.trimHeld = max(m.trimHeld, gaps.At(i).Last+1-seq)
		}
	}
}

// hooks verifies M34.
func (c *workflowCheck) hooks() error {
	x := &c.t.hooks
	for key, h := range x.rows.From(keyValue{}) {
		id := hookIDOf(key)
		w, _ := c.t.find(id.job)
		isWatched := w.state == WorkflowCancelling || w.state == workflowStopping
		if !c.fitsJob(id.job, false) || h.phase == HookStored && !c.fitsJob(h.job, true) || h.phase == HookAwaitsChildren && !isWatched {
			return fmt.Errorf("machine: M34: hook %+v of %+v does not fit its jobs", h, id)
		}
	}
	if x.unstored.Len()+x.byJob.Len() != x.rows.Len() {
		return fmt.Errorf("machine: M34: of %d hooks, %d are stored and %d are not", x.rows.Len(), x.byJob.Len(), x.unstored.Len())
	}
	return nil
}
