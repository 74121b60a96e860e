package eraser

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/hidden"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/node/work"
)

// stage is a part of a round. Removing a job can make others match, so the
// first two stages, which are one pass, repeat until they find nothing.
type stage uint8

const (
	stageMarks     stage = iota // remove the marked records
	stageRecords                // read all records, and the labels of workflows
	stageLeftovers              // remove what nothing refers to, because nothing tells whose it is
	stageOutcomes               // take the outcomes of erased children from their finished parents
)

// round removes what the erasures up to the number upTo match.
type round struct {
	upTo     uint32
	erasures []uint32 // those that are removing
	stage    stage

	// skipsLogs says that the topics without jobs are finished.
	skipsLogs   bool
	hasFound    bool // this pass has found something
	hasReleased bool // it has taken an outcome from a parent, so another round must follow
	hasFailed   bool // an op of this pass was rejected
	awaitsInput bool // it waits for a read or for an op

	delays
	// overlaps has, by erasure, the earlier ones with which it has shared a
	// match in this pass.
	overlaps map[uint32][]uint32

	// The position in the stage. In a partition it visits the rows of each
	// reader, and then the records from seq to end.
	isBegun bool
	mark    machine.Mark
	child   workflows.ChildPlace
	topic   machine.TopicView
	part    op.PartitionID
	reader  op.GroupID // the last one that is finished
	row     op.Sequence
	seq     op.Sequence
	end     op.Sequence
	trimmed op.Sequence // when the visit began

	batches batches
}

// recordsPerVisit is how many records in memory count as one visit.
const recordsPerVisit = 4

// scan begins or continues a round, within the turn's budget.
func (e *Eraser) scan() {
	if e.round == nil && !e.beginRound() {
		return
	}
	meter, r := e.view.Work(), e.round
	for r.awaitsInput = false; e.round == r && !r.awaitsInput && e.scanAt <= e.host.Now() && !meter.Full(work.Queries); {
		meter.Step(work.Queries, "erasure")
		meter.Visit(1)
		switch {
		case e.pending >= pendingMax || !r.isBegun && e.pending > 0:
			r.awaitsInput = true
		case !r.isBegun:
			e.beginStage()
		case r.stage == stageMarks:
			e.nextMark()
		case r.stage == stageOutcomes:
			e.nextOutcome()
		default:
			e.visitPartition()
		}
	}
}

// beginRound returns false if the round must wait, or would achieve nothing.
func (e *Eraser) beginRound() bool {
	if at := min(e.quietAt, e.gatherEnd); at > e.host.Now() {
		e.scanAt = at
		return false
	}
	r := &round{upTo: e.newest, erasures: e.view.Erasures().RemovingUpTo(e.newest), delays: delays{map[uint32]hold{}, map[uint32]obstacle{}}}
	mayFinish := func(number uint32) bool { return !e.isStillDelayed(number) }
	if !e.mustRepeat && !slices.ContainsFunc(r.erasures, mayFinish) {
		e.pause(pollPause)
		return false
	}
	e.round, e.gatherEnd = r, 0
	return true
}

// beginStage runs once all earlier ops are applied.
func (e *Eraser) beginStage() {
	r := e.round
	if at, ok := e.view.Workflows().NextSweep(); ok && at == 0 {
		e.pause(pollPause) // freeing a workflow marks its children, and releases its steps
		return
	}
	// The last round's ops may have ended some erasures since this one began.
	r.erasures = e.view.Erasures().RemovingUpTo(r.upTo)
	if len(r.erasures) == 0 {
		e.round = nil
		return
	}
	r.isBegun, r.mark, r.topic = true, machine.Mark{}, machine.TopicView{}
	if r.stage == stageMarks {
		r.overlaps = map[uint32][]uint32{}
	}
}

func (e *Eraser) pause(d clock.Duration) { e.scanAt = e.host.Now().Add(d) }

// endStage decides what follows a stage (invariant 1).
func (e *Eraser) endStage() {
	r := e.round
	if !e.flush() || e.pending > 0 {
		r.awaitsInput = true
		return
	}
	r.isBegun = false
	switch {
	case r.stage == stageMarks && r.hasFound && !r.hasFailed:
		r.hasFound, e.searched = false, 0
	case r.stage == stageMarks && r.upTo == e.searched:
		r.stage = stageLeftovers
	case r.stage == stageMarks:
		r.stage = stageRecords
	case r.hasFailed:
		e.round, e.mustRepeat = nil, true
		e.pause(roundPause)
	case r.stage == stageRecords && r.hasFound:
		// The last pass must see what an obstacle has left in a log, to learn
		// which erasures overlap there.
		r.stage, r.hasFound, r.skipsLogs = stageMarks, false, len(r.obstacles) == 0
	case r.stage == stageRecords && len(r.obstacles) == 0:
		r.stage, e.searched = stageLeftovers, r.upTo
	case r.stage == stageRecords && len(r.obstacles) < len(r.erasures):
		r.stage = stageLeftovers
	case r.stage == stageLeftovers && len(r.holds) > 0:
		r.stage = stageOutcomes
	default:
		e.endRound()
	}
}

// endRound proposes that the erasures which nothing delays are removed.
func (e *Eraser) endRound() {
	r := e.round
	r.shareDelays()
	e.round, e.delays, e.mustRepeat = nil, r.delays, r.hasReleased
	e.pause(roundPause)
	for _, number := range r.erasures {
		if !r.has(number) {
			e.propose(&op.Op{Kind: op.KindErase, Erasure: &op.ErasureChange{Action: op.EraseRemoved, Number: number}})
		}
	}
}

func (e *Eraser) nextMark() {
	r := e.round
	next, ok := e.view.Erasures().NextMark(r.mark)
	if !ok || next.Number > r.upTo {
		e.endStage()
		return
	}
	if next.IsOpen {
		if next.Topic != r.topic.ID || next.Partition != r.part {
			if !e.flush() {
				return
			}
			r.topic, _ = e.view.Topic(next.Topic)
			r.part, r.batches.segment = next.Partition, op.Gap{}
		}
		if !e.remove(next.Number, op.ErasedRecord{Sequence: next.Sequence}) {
			return
		}
	}
	if next.Topic != 0 && next.Sequence != 0 {
		e.doomed(next.Topic, next.Partition, next.Sequence) // notes the overlaps
	}
	r.mark = next
}

// nextOutcome examines the next child of any workflow. If that is erased, it
// has the parent release the outcome, which the next round then removes.
func (e *Eraser) nextOutcome() {
	r := e.round
	o, ok := e.view.Workflows().NextOutcome(r.child)
	if !ok {
		e.endStage()
		return
	}
	r.child = o.Next
	if !o.IsKept() {
		return
	}
	parent, _ := e.view.Group(o.Parent.Group)
	number := e.doomed(parent.Topic, op.StepsPartition, o.Record)
	if child, ok := e.view.Group(o.Child.Group); ok && number == 0 {
		number = e.doomed(child.Topic, o.Child.Partition, o.Child.Sequence)
	}
	switch h, isHeld := r.holds[number]; {
	case !isHeld:
	case o.Need == workflows.NeedNone:
		t, _ := e.view.Topic(parent.Topic)
		child := op.ErasedRecord{Sequence: op.Sequence(o.Index), Previous: op.Sequence(o.Step)}
		c := &op.ErasureChange{Action: op.EraseOutcome, Number: number, Serial: t.Serial, Records: []op.ErasedRecord{child}}
		e.propose(&op.Op{Kind: op.KindErase, Topic: t.ID, Group: parent.ID, Partition: o.Parent.Partition, Sequence: o.Parent.Sequence, Erasure: c})
		r.hasReleased = true
	case h.needed.Need == workflows.NeedNone:
		h.needed, h.text = o, e.matcher.DescribeNeed(&o)
		r.holds[number] = h
	}
}

// visitPartition takes one step in the visited partition, or goes to the next.
func (e *Eraser) visitPartition() {
	r := e.round
	t, ok := e.view.Topic(r.topic.ID)
	switch isThere := ok && t.Serial == r.topic.Serial; {
	case isThere && e.visitRow():
	case isThere && r.seq == 0:
		if r.stage == stageRecords || e.removeTrimmed() {
			r.seq = 1
		}
	case isThere && e.view.Retention().NextKept(t.ID, r.part, r.seq) <= r.end:
		for i := 0; i < recordsPerVisit && e.visitRecord(); i++ {
		}
	case !e.flush():
	case isThere && r.stage == stageLeftovers && r.trimmed < min(r.end, e.view.FirstSeq(t.ID, r.part)-1):
		// Retention has trimmed records before the visit could remove them.
		r.seq, r.trimmed = 0, e.view.FirstSeq(t.ID, r.part)-1
	default:
		e.nextPartition(isThere)
	}
}

func (e *Eraser) nextPartition(hasTopic bool) {
	r := e.round
	switch r.part++; {
	case !hasTopic || r.part > op.StreamsPartition:
		next, ok := e.view.NextTopic(r.topic.ID)
		if !ok {
			r.part = op.StreamsPartition
			r.seq, r.end = 1, 0
			e.endStage()
			return
		}
		r.topic, r.part = next, 0
	case uint16(r.part) == r.topic.Partitions:
		r.part = op.ResultsPartition
	}
	r.reader, r.row, r.seq, r.end, r.batches.segment = 0, 1, 0, e.view.LastSeq(r.topic.ID, r.part), op.Gap{}
	r.trimmed = e.view.FirstSeq(r.topic.ID, r.part) - 1
	if isPinned := r.part == op.StepsPartition || r.part == op.StreamsPartition; isPinned != (r.stage == stageLeftovers) || r.skipsLogs && e.visitsLog() {
		r.end = 0
	}
}

// visitsLog reports whether the visited partition has only events, and no jobs.
func (e *Eraser) visitsLog() bool {
	r := e.round
	return !e.view.HasSharedReader(r.topic.ID.Source()) && r.part < op.ResultsPartition && !r.topic.ID.IsTwin()
}

// visitRow examines the next workflow or dead job of the visited partition. It
// returns false if there is none left.
func (e *Eraser) visitRow() bool {
	r := e.round
	if r.seq != 0 || r.part >= op.ResultsPartition {
		return false
	}
	job := op.Origin{Group: e.view.Erasures().NextReader(r.topic.ID, r.reader), Partition: r.part, Sequence: r.row}
	if job.Group == 0 {
		return false
	}
	seq, isStray := e.view.Erasures().NextDeadJob(job)
	if r.stage == stageRecords {
		seq, isStray = e.view.Workflows().NextLabelled(job).Sequence, false
	}
	switch job.Sequence, r.row = seq, seq+1; {
	case seq == 0:
		r.reader = job.Group
	case isStray:
		c := &op.ErasureChange{Action: op.EraseNames, Number: e.anyErasure(), Serial: r.topic.Serial, Records: []op.ErasedRecord{{Sequence: seq}}}
		e.propose(&op.Op{Kind: op.KindErase, Topic: r.topic.ID, Partition: r.part, Group: job.Group, Erasure: c})
	case r.stage == stageRecords:
		label := e.view.Workflows().Label(job)
		e.adopt(e.doomed(r.topic.ID, r.part, seq, label.Own, label.Root), r.part, seq)
	}
	return true
}

// anyErasure returns an erasure of this round, for what belongs to none.
func (e *Eraser) anyErasure() uint32 { return e.round.erasures[0] }

// doomed is machine.ErasureView.Doomed for the erasures of this round. It also
// notes which later ones match too.
func (e *Eraser) doomed(t op.TopicID, p op.PartitionID, seq op.Sequence, tags ...op.OwnerTag) uint32 {
	r, first := e.round, e.view.Erasures().Doomed(t, p, seq, tags...)
	if first == 0 || first > r.upTo {
		return 0
	}
	erasures := e.view.Erasures()
	for later := erasures.NextDoomed(first, t, p, seq, tags...); later != 0 && later <= r.upTo; later = erasures.NextDoomed(later, t, p, seq, tags...) {
		e.view.Work().Visit(1)
		r.noteOverlap(first, later)
	}
	return first
}

// adopt marks a job of the visited topic, unless number is 0 or it is marked.
func (e *Eraser) adopt(number uint32, p op.PartitionID, seq op.Sequence) {
	if r := e.round; number != 0 && e.doomed(r.topic.ID, p, seq) == 0 {
		r.hasFound = true
		c := &op.ErasureChange{Action: op.EraseMark, Number: number, Serial: r.topic.Serial, Records: []op.ErasedRecord{{Sequence: seq}}}
		e.propose(&op.Op{Kind: op.KindErase, Topic: r.topic.ID, Partition: p, Erasure: c})
	}
}

// pinned returns the first record from seq on that a workflow needs, or 0.
func (e *Eraser) pinned(t op.TopicID, p op.PartitionID, seq op.Sequence) op.Sequence {
	if live, ok := hidden.Find(p).Pin(e.view.Workflows(), t, seq); ok {
		return max(live.First, seq)
	}
	return 0
}

// visitRecord examines the next record, and reports whether another may follow
// at once.
func (e *Eraser) visitRecord() bool {
	r := e.round
	if r.seq = e.view.Retention().NextKept(r.topic.ID, r.part, r.seq); r.seq > r.end {
		return false
	}
	number, erased := uint32(0), op.ErasedRecord{Sequence: r.seq}
	if r.stage == stageLeftovers && e.pinned(r.topic.ID, r.part, r.seq) != r.seq {
		number = e.anyErasure()
	} else if rec, ok := e.read(r.seq); ok {
		number, erased.Previous = e.match(&rec)
	} else if !r.awaitsInput {
		e.blockAll(r.seq, causeDamage)
	}
	if r.awaitsInput || number != 0 && !e.remove(number, erased) {
		return false
	}
	r.seq++
	return true
}

// read returns a record of the visited partition, or false if that is damaged
// or is being read. In the second case it sets awaitsInput.
func (e *Eraser) read(seq op.Sequence) (format.Record, bool) {
	r := e.round
	rec, status := e.host.Store().ReadFor(segment.ForChange, r.topic.ID, r.part, seq)
	r.awaitsInput = status == segment.Pending
	e.view.Work().Copy(len(rec.Key) + len(rec.Headers))
	return rec, status == segment.Hit
}

// match returns the erasure that must remove a record, or 0, and the record's
// link. It marks a job that only the record connects to an erased one.
func (e *Eraser) match(rec *format.Record) (number uint32, previous op.Sequence) {
	r := e.round
	m := e.matcher.Match(r.topic.ID, r.part, rec)
	switch {
	case r.stage != stageLeftovers:
		e.adopt(m.Adopter, m.Job.Partition, m.Job.Sequence)
		if m.Number != 0 && r.part == op.ResultsPartition {
			e.noteResult(m.Number, rec)
		}
		return m.Number, m.Previous
	case m.Number == 0:
		return 0, 0
	case r.part == op.StepsPartition:
		e.adopt(m.Number, r.part, r.seq) // so that nextOutcome need not read it again
	}
	if _, isKnown := r.holds[m.Number]; !isKnown {
		text := fmt.Sprintf("a job in the queue %s has content of an erased child, and keeps it until keep_finished_ms after its end", r.topic.Name)
		r.holds[m.Number] = hold{topic: r.topic.ID, part: r.part, seq: r.seq, text: text}
	}
	return 0, 0
}

// noteResult makes sure that a job whose result is about to be removed does not
// look like one that never had any.
func (e *Eraser) noteResult(number uint32, rec *format.Record) {
	t := &e.round.topic
	key, _ := format.ResultKeyOf(rec)
	if g, ok := e.view.Group(key.Group); ok && g.Topic == t.ID && !e.view.Results().Had(key.Group, key.Partition, key.Sequence) {
		c := &op.ErasureChange{Action: op.EraseNoteResults, Number: number, Serial: t.Serial, Records: []op.ErasedRecord{{Sequence: key.Sequence}}}
		e.propose(&op.Op{Kind: op.KindErase, Topic: t.ID, Partition: key.Partition, Group: key.Group, Erasure: c})
	}
}
