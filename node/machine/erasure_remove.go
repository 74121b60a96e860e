package machine

// This file removes what an erasure matches, and keeps that from spreading
// until it is removed.

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// removeErased applies an EraseRemove. It settles and removes in one op, so
// that no group that is created or reset in between gets the records. It sets
// res as a Trim does, and erasureTable.holes.
func (m *Machine) removeErased(e *Erasure, key partitionKey, c *op.ErasureChange, res *Result) {
	t, v, x := &m.erasures, m.View(), c.Segment
	p := m.topics.partition(key)
	if p == nil || p.last == 0 || x.Last != 0 && (x.First == 0 || x.First > x.Last || !m.mayEndGap(key, x.Last)) {
		res.refuse(wire.CodeMutationFenced, "these records are not a sealed segment")
		return
	}
	t.holes = ""
	for _, r := range c.Records {
		seq := r.Sequence
		isKept := v.Erasures().IsKept(key.topic, key.partition, seq)
		if seq == 0 || seq > p.last || isKept && (seq < x.First || seq > x.Last) {
			continue
		}
		m.work.Visit(1)
		if key.partition < op.ResultsPartition {
			m.eraseMessage(e, key, seq, isKept)
		}
		if !isKept || t.holes.Has(seq) {
			continue
		}
		t.holes = t.holes.With(op.Gap{First: seq, Last: seq})
		e.Counts.AddRecord(key.topic, key.partition)
		if r.Previous != 0 && r.Previous < seq {
			t.bridges.Set(placeKey(0, key, seq), placeRow{c.Serial, uint64(r.Previous)})
		}
	}

	gaps := m.topics.gapsOf(key).Union(t.holes)
	m.work.Copy(gaps.ChangeBytes())
	m.checkpoint.savePartition(&m.topics, key, p)
	m.topics.setGaps(key, gaps)
	m.purgeRemoved(key, p, t.holes)
	for _, id := range m.topics.readers(key.topic) {
		g := m.groups.byID[id]
		m.work.Visit(1)
		if key.partition == op.ResultsPartition {
			m.trimResults(g, gaps.Skip(v.FirstSeq(key.topic, key.partition))-1)
		}
		if uint16(key.partition) < g.partitions && gaps.Has(g.cursor(key.partition).next) { // M16
			cursor := m.changeCursor(g, key.partition)
			m.moveTo(g, key.partition, cursor, cursor.next)
		}
	}
	trimmed := m.raiseFront(key, p, 0, false)
	res.Sequence = trimmed
	switch {
	case x.Last == 0:
	case trimmed >= x.Last:
		t.holes, res.Cut = "", x.Last
	case gaps.Skip(x.First) > x.Last:
		t.holes, res.Gap = "", x
	case trimmed >= x.First:
		t.holes, res.Cut = t.holes.With(op.Gap{First: x.First, Last: trimmed}), x.First-1
	}
	if trimmed == p.last {
		res.Cut = p.last
	}
}

// eraseMessage settles a message in all groups, and erases it as a job.
func (m *Machine) eraseMessage(e *Erasure, key partitionKey, seq op.Sequence, isKept bool) {
	for _, id := range m.topics.readers(key.topic) {
		if g := m.groups.byID[id]; uint16(key.partition) < g.partitions {
			m.eraseIn(e, g, key.partition, seq)
		}
	}
	if isKept {
		m.removeDelay(key, seq)
	}
	// Only a job has other records, which its mark makes match.
	if m.View().HasSharedReader(key.topic) || m.isMarked(e.Number, key, seq) {
		m.markErased(e.Number, key, seq, true)
	}
}

// stoppedMax limits erasureTable.stopped. A worker that is not told learns of
// the erasure when it extends its lease.
const stoppedMax = 4096

// eraseIn settles a message in one group. If it is a job, eraseIn also frees
// its name and its workflow, and marks the jobs that have copies of it.
func (m *Machine) eraseIn(e *Erasure, g *group, p op.PartitionID, seq op.Sequence) {
	t, v, job := &m.erasures, m.View(), g.job(p, seq)
	m.work.Visit(jobVisits)
	isUnsettled := !v.Settled(g.id, p, seq) && v.Erasures().IsKept(g.topic, p, seq)
	if g.shared == nil {
		// A cursor that has not reached the message skips its hole.
		if isUnsettled && seq < g.cursor(p).next {
			m.settleAnywhere(g, p, seq).dropped++
		}
		return
	}

	cause := causeOf(wire.JobReasonErased)
	if isUnsettled {
		if entry := (host{v}).entryOf(job); entry != nil && entry.state == DeliveryOut {
			if t.stopped.Len() >= stoppedMax {
				t.stopped.Remove(t.stopped.First())
			}
			t.stopped.Add(entry.cancelPair())
		}
		// A hole alone would raise the watermark, and so make the group forget
		// that other jobs are done.
		m.settleAnywhere(g, p, seq).dropped++
		g.ends(p).cancelled++
		m.endJobs(g, p, endCancelled, seq, seq, cause)
		m.workflows.NoteAffected(workflows.AffectedJob{Job: job, Effect: workflows.EffectCancelled})
	}

	mark := func(topic op.TopicID, p op.PartitionID, seq op.Sequence) {
		m.markErased(e.Number, partitionKey{topic, p}, seq, p >= op.ResultsPartition)
	}
	mark(g.topic, p, seq)
	v.Erasures().CopiesOf(job, mark)
	if m.workflows.Erase(job, mark) {
		e.Counts[ErasedWorkflows]++
	}
	if g.ends(p) == nil {
		return
	}
	if kind, r, found := g.ends(p).find(seq); found && kind == endDead {
		m.changeEnds(g, p, func(ends *ends) { ends.remove(endDead, r) })
		m.recordEnd(g, p, endCancelled, seq, seq, cause)
	}
}

// CopiesOf calls mark with the records that are erased with a job, apart from
// its children: its retries, its hooks and its dead letter. The sequence may be
// 0. The job's group must exist.
func (v ErasureView) CopiesOf(job op.Origin, mark func(op.TopicID, op.PartitionID, op.Sequence)) {
	v.m.workflows.Relatives(job, func(other op.Origin) { mark(v.m.groups.byID[other.Group].topic, other.Partition, other.Sequence) })
	g := v.m.groups.byID[job.Group]
	if e := g.ends(job.Partition); e != nil {
		mark(g.topic, job.Partition, op.Sequence(e.detail(detailSuccessor, job.Sequence)))
		if l := e.letter(job.Sequence); v.m.isStored(l) {
			mark(l.Topic, l.Partition, l.Sequence)
		}
	}
}

// NoteFreedChild adds the child of a marked workflow to that erasure.
func (h host) NoteFreedChild(parent, child op.Origin) {
	if h.Erasures().Removing() == 0 || h.groupOf(parent) == nil || h.groupOf(child) == nil {
		return
	}
	if number := h.Erasures().Doomed(h.groupOf(parent).topic, parent.Partition, parent.Sequence); number != 0 {
		h.m.markErased(number, partitionKey{h.groupOf(child).topic, child.Partition}, child.Sequence, false)
	}
}

// eraseInGroup applies an EraseNames, an EraseNoteResults or an EraseOutcome.
func (m *Machine) eraseInGroup(e *Erasure, o *op.Op) {
	g := m.groups.find(o.Group)
	if g == nil || g.topic != o.Topic || g.ends(o.Partition) == nil {
		return
	}
	m.work.Visit(len(o.Erasure.Records))
	for _, r := range o.Erasure.Records {
		switch o.Erasure.Action {
		case op.EraseNames:
			m.changeEnds(g, o.Partition, func(e *ends) { e.forgetName(r.Sequence) })
		case op.EraseNoteResults:
			m.changeEnds(g, o.Partition, func(e *ends) { e.noteResult(r.Sequence, m.keepFinished(g), m.delayTime()) })
		default:
			if m.workflows.EraseOutcome(g.job(o.Partition, o.Sequence), uint16(r.Previous), uint32(r.Sequence)) {
				e.Counts[ErasedResults]++
			}
		}
	}
}

// NextDeadJob returns the first dead job of a partition at or after from, or 0.
// isStray says that it still has a name, but no dead letter that would tell
// whose name that is. The group must exist.
func (v ErasureView) NextDeadJob(from op.Origin) (_ op.Sequence, isStray bool) {
	e := v.m.groups.find(from.Group).ends(from.Partition)
	if e == nil {
		return 0, false
	}
	var name nameBuffer
	r, ok := e.runFrom(endDead, from.Sequence)
	return r.last, ok && len(e.deadName(r.last, &name)) > 0 && !v.m.isStored(e.letter(r.last))
}

// doomedJob is ErasureView.Doomed for a job of a shared group, with the tags
// that its lease has brought, and any others.
func (m *Machine) doomedJob(job op.Origin, more op.OwnerTags) uint32 {
	g := m.groups.find(job.Group)
	if g == nil || g.shared == nil || uint16(job.Partition) >= g.partitions {
		return 0
	}
	label := m.View().Label(job)
	return m.View().Erasures().Doomed(g.topic, job.Partition, job.Sequence, label.Own, label.Root, more.Own, more.Root)
}

// NameIsDoomed reports whether a publish with this name could be answered with
// a job that an erasure is about to remove. Only the record has the tags of a
// job that has not started. tagsOf returns them, or false if it cannot yet.
func (v ErasureView) NameIsDoomed(topic op.TopicID, name []byte, tagsOf func(JobPlace) (op.OwnerTags, bool)) bool {
	t, _ := v.m.topics.find(topic)
	if v.Removing() == 0 || t == nil || v.m.defaultGroup(t) == nil {
		return false
	}
	g := v.m.defaultGroup(t)
	for _, place := range v.m.jobsOfName(g, name) {
		job, tags, isKnown := g.job(place.Partition, place.Sequence), op.OwnerTags{}, true
		if v.m.View().Label(job) == (op.Label{}) && v.IsKept(topic, place.Partition, place.Sequence) {
			tags, isKnown = tagsOf(place)
		}
		if !isKnown || v.m.doomedJob(job, tags) != 0 {
			return true
		}
	}
	return false
}

// isFenced applies o itself, and returns true, if o would run or copy something
// that an erasure is about to remove.
func (m *Machine) isFenced(o *op.Op, res *Result) bool {
	job := op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}
	inherited, _ := op.CutLabel(o.Headers)
	switch c := o.WorkflowChange(); {
	case o.Kind == op.KindDeadLetter, o.Kind == op.KindRedrive, o.Kind == op.KindMove:
		own := op.LabelOf(m.View().TopicDigest(o.Topic), o.Key, o.Headers).Own
		number := m.View().Erasures().Doomed(o.Topic, o.Partition, o.Sequence, own, inherited.Own, inherited.Root)
		if number == 0 {
			return false
		}
		if o.Kind != op.KindDeadLetter {
			res.Deduplicated = true
		} else if g := m.groups.find(o.Group); g != nil && g.topic == o.Topic && uint16(o.Partition) < g.partitions {
			m.eraseNow(number, job)
			res.Cancelled = true
		}
		return true
	case c.Action == op.WorkflowHook:
		if o.Kind != op.KindPublish || m.doomedJob(c.Job, inherited.OwnerTags) == 0 {
			return false
		}
		m.changeWorkflow(&op.Op{Kind: op.KindWorkflow, Workflow: o.Workflow}, res) // as if the job had no hook
		res.Deduplicated = true
		return true
	case c.Delivery != 0:
		job = c.Job
	case o.Kind != op.KindAck && o.Kind != op.KindNack && o.Kind != op.KindExtend:
		return false
	}
	if m.doomedJob(job, op.OwnerTags{}) == 0 {
		return false
	}
	res.refuse(wire.CodeUnknownDelivery, "the job is being erased: stop working on it")
	return true
}

// eraseNow erases a job in its group before the leader's scan has found it.
func (m *Machine) eraseNow(number uint32, job op.Origin) {
	e, _ := m.erasures.all.Get(keyValue{Key: uint64(number)})
	m.eraseIn(&e, m.groups.byID[job.Group], job.Partition, job.Sequence)
	m.erasures.put(e)
}

// eraseLeased erases the matching jobs that the Deal o has just leased, so that
// they are not sent. Only a lease tells Apply a job's tags.
func (m *Machine) eraseLeased(o *op.Op, res *Result) {
	for i := range o.Steps() {
		s := o.Step(i)
		job := op.Origin{Group: o.Group, Partition: s.Partition, Sequence: s.Sequence}
		if entry := (host{m.View()}).entryOf(job); entry == nil || entry.state != DeliveryOut {
			continue
		}
		if number := m.doomedJob(job, op.OwnerTags{}); number != 0 {
			m.eraseNow(number, job)
			res.Count -= min(res.Count, 1)
		}
	}
}

// sweepBridges frees the bridges that the front of a partition has passed. It
// also looks at a few later partitions, whose topics may be deleted.
func (m *Machine) sweepBridges(key partitionKey) {
	t, from := m.erasures.bridges, placeKey(0, key, 0)
	for rows, partitions := 0, 0; rows < erasureSweepRows && partitions < 4 && t.Len() > 0; rows++ {
		r, ok := t.Ceiling(from)
		switch at := placeIn(r.Key); {
		case !ok:
			from, partitions = keyValue{}, partitions+1
		case m.isOfTopic(r.Value, at.topic) && op.Sequence(r.Key.Value) > m.topics.front(at).trimmed:
			from, partitions = keyValue{Key: r.Key.Key + 1}, partitions+1
		default:
			m.work.Visit(1)
			t.Delete(r.Key)
		}
	}
}

// Bridge returns seq, a link in a chain of results or history events. If that
// record is erased, it returns the next older one of its chain instead, or 0.
func (v ErasureView) Bridge(topic op.TopicID, p op.PartitionID, seq op.Sequence) op.Sequence {
	for gaps := v.m.View().Retention().GapSet(topic, p); gaps.Has(seq); {
		row, _ := v.m.erasures.bridges.Get(placeKey(0, partitionKey{topic, p}, seq))
		if seq = op.Sequence(row.value); !v.m.isOfTopic(row, topic) {
			return 0
		}
	}
	return seq
}

// IsKept reports whether a record has not been removed.
func (v ErasureView) IsKept(t op.TopicID, p op.PartitionID, seq op.Sequence) bool {
	return v.m.View().Retention().NextKept(t, p, seq) == seq
}

// ErasedHoles returns the holes that the last EraseRemove has made.
func (v ErasureView) ErasedHoles() op.Gaps { return v.m.erasures.holes }

// checkErasures verifies the invariants of erasureTable (M37).
func (m *Machine) checkErasures() error {
	t := &m.erasures
	for r, ok := t.places.Ceiling(keyValue{}); ok; r, ok = t.places.Ceiling(keyValue{Key: (r.Key.Key>>32 + 1) << 32}) {
		if e, isKnown := t.all.Get(keyValue{Key: r.Key.Key >> 32}); !isKnown || e.State == ErasureComplete {
			return fmt.Errorf("machine: M37: erasure %d has ended, but has rows", r.Key.Key>>32)
		}
	}
	indexed := 0
	for r, ok := t.places.Ceiling(keyValue{}); ok; r, ok = t.places.Ceiling(keyValue{r.Key.Key, r.Key.Value + 1}) {
		if r.Key.Value == 0 {
			continue
		}
		if indexed++; !t.byPlace.Has(indexKey(r.Key)) {
			return fmt.Errorf("machine: M37: the index lacks a row of erasure %d", r.Key.Key>>32)
		}
	}
	if indexed != t.byPlace.Len() || len(t.byID) != t.all.Len() {
		return fmt.Errorf("machine: M37: the indexes have %d rows and %d erasures, not %d and %d", t.byPlace.Len(), len(t.byID), indexed, t.all.Len())
	}
	for r, ok := t.bridges.Ceiling(keyValue{}); ok; r, ok = t.bridges.Ceiling(keyValue{r.Key.Key, r.Key.Value + 1}) {
		at := placeIn(r.Key)
		if r.Value.value >= r.Key.Value || m.isOfTopic(r.Value, at.topic) && m.View().Erasures().IsKept(at.topic, at.partition, op.Sequence(r.Key.Value)) {
			return fmt.Errorf("machine: M37: a bridge at record %d of %v", r.Key.Value, at)
		}
	}
	return nil
}
