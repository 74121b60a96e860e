package retention

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// gapStore is the part of store.Store that a Planner needs to remove records
// from the middle of a partition. If the Store does not implement it, the
// Planner proposes no gaps.
type gapStore interface {
	SegmentAbove(op.TopicID, op.PartitionID, op.Sequence) (op.Gap, bool)
	BytesAbove(op.TopicID, op.PartitionID, op.Sequence) int64
	ActiveBytes(op.TopicID, op.PartitionID) int64
	Candidate(op.TopicID, op.PartitionID, op.Sequence) (x format.SparseSegment, recordBytes int64, ok bool)
	LastSegment(op.TopicID, op.PartitionID) (format.SparseSegment, bool)
	LayOut(op.TopicID, op.PartitionID, op.Sequence) bool
	Gaps(op.TopicID, op.PartitionID) op.Gaps
}

// gapMemory is what earlier rounds have found out about the segments above a
// partition's first unsettled message.
type gapMemory struct {
	segments  map[op.Sequence]segmentMemory // keyed by the segment's first sequence
	sparse    map[op.Sequence]holeMemory    // segments in which a message must be kept, by first sequence
	oldTo     op.Sequence                   // the timestamps up to this sequence are past the age limit
	youngTime uint64                        // Unix ms of a record above oldTo that was found too young
}

// segmentMemory records why an earlier round could not remove a segment.
type segmentMemory struct {
	// If unsettled is not 0, group had not settled that message of the segment.
	// The groups are not checked again until the message is settled.
	group     op.GroupID
	unsettled op.Sequence

	settledAt clock.Instant // if unsettled is 0: since when all groups have settled the segment
}

// gapWalk is the state of a walk over the segments above a partition's first
// unsettled message, in search of records to remove. The walk goes as far as
// all groups have read or cancelled.
type gapWalk struct {
	store   gapStore
	step    gapStep
	segment op.Gap
	group   op.GroupID  // the last group that was checked, 0 for none
	aged    op.Sequence // the segment's due times up to this sequence are old enough
	before  map[op.Sequence]segmentMemory
	holes   holeWalk
}

// gapStep is what a gapWalk does next, in order for each segment.
type gapStep uint8

const (
	gapNone     gapStep = iota // no walk is in progress
	gapNext                    // find the next segment
	gapGroups                  // check whether one more group has settled the segment
	gapRules                   // test the segment against the grace period, size limit and age limit
	gapDueTimes                // check the due times of some of the segment's delayed messages

	// These steps run instead if a message of the segment must be kept
	// (holes.go):
	holeRules   // test the segment against the grace period, size limit and age limit
	holeScan    // check which of the next records are removable
	holeWeigh   // read one record that must be kept, to add up the sizes
	holePropose // propose some of the segment's holes
)

// beginGaps begins the walk over the visited partition's segments, if the store
// supports gaps.
func (p *Planner) beginGaps() {
	r, v := &p.round, &p.round.visit
	store, ok := p.host.Store().(gapStore)
	if !ok {
		return
	}
	// The walk begins at the first message that must be kept, because a Trim
	// removes the segments before it.
	stays := max(v.floor+1, p.view.FirstSeq(r.topic, v.part))
	v.walk = gapWalk{store: store, step: gapNext, segment: op.Gap{Last: stays}, before: v.gaps.segments}
	v.walk.holes.before = v.gaps.sparse
	// The walk saves its findings again for each segment that it visits. So the
	// entries of segments that no longer exist are forgotten.
	v.gaps.segments, v.gaps.sparse = nil, nil
	if stays < v.reached || p.isSettledAheadFrom(stays) {
		// The segment of the first kept message cannot be removed as a whole,
		// but it may get holes.
		p.beginHoles(stays)
	}
}

// isSettledAheadFrom reports whether the group that has read least has settled
// a job at or above seq ahead of its cursor, as happens when a job is
// cancelled.
func (p *Planner) isSettledAheadFrom(seq op.Sequence) bool {
	v := &p.round.visit
	return p.view.Retention().SettledAheadIn(v.behind, v.part, op.Gap{First: seq, Last: math.MaxUint64})
}

// mayBeSettled reports whether the segment x is worth scanning for settled
// records. It is not if the slowest group has yet to read it to its end, and
// has no cancelled jobs in it.
func (p *Planner) mayBeSettled(x op.Gap) bool {
	v := &p.round.visit
	return x.Last < v.reached || p.view.Retention().SettledAheadIn(v.behind, v.part, x)
}

// segmentOf returns the segment that contains seq, with its existing holes. It
// reports false if no segment that can get holes contains seq.
func (p *Planner) segmentOf(seq op.Sequence) (format.SparseSegment, bool) {
	r, v := &p.round, &p.round.visit
	if x, _, ok := v.walk.store.Candidate(r.topic, v.part, seq); ok {
		return x, true
	}
	x, ok := p.lastSegment()
	return x, ok && x.First <= seq
}

// lastSegment returns the last segment of the visited partition, if retention
// can remove records from it.
func (p *Planner) lastSegment() (format.SparseSegment, bool) {
	return p.round.visit.walk.store.LastSegment(p.round.topic, p.round.visit.part)
}

// isGrowing reports whether the segment x, which the store has just returned,
// may still be appended to. A growing segment must be sealed before any of its
// records is removed.
func (p *Planner) isGrowing(x op.Gap) bool {
	r, v := &p.round, &p.round.visit
	return x.Last == p.view.LastSeq(r.topic, v.part) && !p.view.Retention().IsSealed(r.topic, v.part)
}

func (p *Planner) seal() {
	p.propose(op.Op{Kind: op.KindTrim, Variant: op.VariantSeal, Topic: p.round.topic, Partition: p.round.visit.part})
}

// continueGaps takes one step of the walk over the visited partition's
// segments.
func (p *Planner) continueGaps(t *topic) {
	switch p.round.visit.walk.step {
	case gapNext:
		p.nextSegment()
	case gapGroups:
		p.askNextGroup()
	case gapRules:
		p.tryRules(t)
	case gapDueTimes:
		p.passDueTimesOfSegment(t)
	case holeRules:
		p.tryHoleRules(t)
	case holeScan:
		p.scanForHoles()
	case holeWeigh:
		p.weighKept()
	case holePropose:
		p.proposeHoles()
	case gapNone:
	}
}

func (p *Planner) nextSegment() {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	next, ok := w.store.SegmentAbove(r.topic, v.part, w.segment.Last)
	if !ok {
		// SegmentAbove never returns the last segment.
		last, has := p.lastSegment()
		next, ok = last.Gap, has && last.First > w.segment.Last
	}
	if !ok || next.Last >= v.reached && !p.isSettledAheadFrom(next.First) {
		// Either no segment is left, or the slowest group has not read this
		// segment to its end and has cancelled nothing from here on. In that
		// case no later segment is settled either.
		w.step = gapNone
		return
	}

	w.segment = next
	w.group = 0
	if was := w.before[next.First]; was.unsettled != 0 && p.isUnsettled(was.group, was.unsettled) {
		// The message that blocked the segment last time is still unsettled, so
		// the other groups need not be checked.
		p.remember(was)
		p.beginHoles(next.First)
		return
	}
	if p.isGrowing(next) || p.view.Retention().HasDelayed(r.topic, v.part, next) {
		// Whatever the groups have settled, a segment cannot become a gap while
		// it is appended to, or has a message that is not due yet.
		p.beginHoles(next.First)
		return
	}
	w.step = gapGroups
}

// isUnsettled reports whether the group id has yet to settle the message seq.
// It returns false if the group no longer exists in the round's topic.
func (p *Planner) isUnsettled(id op.GroupID, seq op.Sequence) bool {
	g, ok := p.view.Group(id)
	return (p.round.goesByPin() || ok && g.Topic == p.round.topic) && !p.isSettled(id, seq)
}

func (p *Planner) remember(m segmentMemory) {
	v := &p.round.visit
	if v.gaps.segments == nil {
		v.gaps.segments = map[op.Sequence]segmentMemory{}
	}
	v.gaps.segments[v.walk.segment.First] = m
}

func (p *Planner) askNextGroup() {
	w := &p.round.visit.walk
	group, ok := p.readerAfter(w.group)
	if !ok {
		w.step = gapRules
		return
	}
	w.group = group
	if seq := p.unsettledIn(group, w.segment); seq != 0 {
		p.remember(segmentMemory{group: group, unsettled: seq})
		p.beginHoles(w.segment.First)
	}
}

// tryRules decides whether a retention rule removes the current segment, which
// all groups have settled.
func (p *Planner) tryRules(t *topic) {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	// If the topic has no group, nobody has settled these messages. A group
	// that is created later may still want them.
	bySettled := t.settled && w.group != 0
	was, known := w.before[w.segment.First]
	if !known || was.unsettled != 0 {
		// The time at which the last message was settled is not known. So the
		// grace period begins when a round first finds the segment settled.
		was = segmentMemory{settledAt: p.now.Mono}
	}
	if bySettled {
		p.remember(was)
	}

	graceIsOver := p.now.Mono.Sub(was.settledAt) >= t.grace
	beyondSize := t.bytes > 0 && uint64(w.store.BytesAbove(r.topic, v.part, w.segment.Last)) >= t.bytes
	if bySettled && graceIsOver || beyondSize {
		p.proposeGap(w.segment)
		w.step = gapNext
		return
	}

	status := p.readTimeOfSegment(t)
	switch {
	case status == segment.Pending:
		r.reading = true
	case w.segment.Last <= v.gaps.oldTo:
		// The timestamps are old enough. But a delayed message ages from its
		// due time, so the due times must be checked too.
		w.aged = w.segment.First - 1
		w.step = gapDueTimes
	case bySettled || status != segment.Hit:
		// This segment stays, but a later one may be removable. Its grace
		// period may have ended earlier, or its time may be readable.
		w.step = gapNext
	default:
		w.step = gapNone // later segments are neither old nor beyond the size limit
	}
}

// readTimeOfSegment reads the last record of the current segment, and raises
// oldTo to it if it is past the age limit. It returns the status of the read.
// If the outcome is already known, it skips the read and returns Hit.
func (p *Planner) readTimeOfSegment(t *topic) segment.Status {
	r, v := &p.round, &p.round.visit
	last, wall := v.walk.segment.Last, uint64(p.now.Wall)
	if t.millis == 0 || last <= v.gaps.oldTo || v.gaps.youngTime+t.millis > wall {
		return segment.Hit
	}
	// If the segment's last record has been removed, use the time of the next
	// record that still exists.
	kept := p.view.Retention().NextKept(r.topic, v.part, last)
	if kept > p.view.LastSeq(r.topic, v.part) {
		// No record follows the hole, so the last record before it is the
		// youngest.
		hole, _ := p.view.Retention().GapSet(r.topic, v.part).Find(last)
		kept = hole.First - 1
	}
	rec, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, kept)
	switch {
	case status != segment.Hit:
	case timeOf(&rec)+t.millis <= wall:
		v.gaps.oldTo = last
	default:
		v.gaps.youngTime = timeOf(&rec)
	}
	return status
}

// passDueTimesOfSegment takes one step in the search for a delayed message of
// the segment whose due time is too recent for removal by age.
func (p *Planner) passDueTimesOfSegment(t *topic) {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	since := int64(p.host.LogTime()) - int64(t.millis)
	next, found := p.view.Retention().NextDueAfter(r.topic, v.part, w.aged+1, w.segment.Last, since)
	w.aged = next - 1
	switch {
	case found:
		p.beginHoles(w.segment.First)
	case w.aged >= w.segment.Last:
		p.proposeGap(w.segment)
		w.step = gapNext
	}
}

func (p *Planner) proposeGap(x op.Gap) {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	// Every checkpoint stores all whole-segment gaps with the partition's tail,
	// so their number is limited. Extending a neighbouring gap does not add
	// one.
	whole := w.store.Gaps(r.topic, v.part)
	fits := whole.Len() < op.ManyGapsMax || whole.Has(x.First-1) || whole.Has(x.Last+1)
	if fits && p.view.Retention().TakesGap(r.topic, v.part, x) {
		p.propose(op.NewGap(r.topic, v.part, x))
	}
}
