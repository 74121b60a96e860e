package retention

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

const (
	// A segment gets holes only if at most 1/keptShare of its records, or of
	// its bytes, must be kept. Compaction then makes 0.5 copies per record on
	// average.
	keptShare = 3
	// Adding up the bytes that must be kept requires reading the records. That
	// is done only if the segment's records average at least weighedMin bytes.
	// It is abandoned once the records read so far exceed their share of the
	// allowed bytes by weighSlack.
	weighedMin = 4 << 10
	weighSlack = 1 << 20
	// The pause between two scans of a segment doubles with each scan, from
	// scanPauseMin up to scanPauseMax.
	scanPauseMin = clock.Second
	scanPauseMax = clock.Minute
	// A segment that is still being appended to is scanned only after it has
	// had at least 1/growingShare of the maximum segment size for scanPauseMax.
	growingShare = 16
)

// holeMemory is what earlier rounds have found out about a segment in which
// some message must be kept.
type holeMemory struct {
	scanAt  clock.Instant // the earliest time for the next scan
	pause   clock.Duration
	growing bool  // the segment was still being appended to, see isGrowing
	heavy   scale // the last measurement that found too many bytes to keep; not repeated while nothing changes

	settled   op.Gaps // ranges of settled records that become holes when their grace period ends
	settledAt clock.Instant
}

// holeWalk is the part of a gapWalk that finds the holes of one segment.
type holeWalk struct {
	before map[op.Sequence]holeMemory

	segment format.SparseSegment
	memory  holeMemory

	scan      scan
	bySettled bool    // the scan is for settled records, which must wait for the grace period
	found     op.Gaps // the holes that are yet to be proposed
	scale     scale
}

// scale adds up the sizes of a segment's records that must be kept, to decide
// whether rewriting the segment is worthwhile.
type scale struct {
	seq          op.Sequence // the next record to read, unless it is removable
	count, bytes int64       // the records and bytes read so far
	kept         int64       // the total number of records to read
	max          int64       // the segment gets no holes if more bytes must be kept; 0 if sizes are not measured
}

// beginHoles begins to look for holes in the segment that contains seq, which
// cannot be removed as a whole. If the segment can have no holes, the walk
// continues with the next segment.
func (p *Planner) beginHoles(seq op.Sequence) {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	w.step = gapNext
	x, ok := p.segmentOf(seq)
	if !ok || !p.mayBeSettled(x.Gap) {
		return
	}
	memory, known := w.holes.before[x.First]
	growing := p.isGrowing(x.Gap)
	switch {
	case growing && w.store.ActiveBytes(r.topic, v.part) < int64(p.view.Settings().SegmentMaxBytes)/growingShare:
		// Holes would require sealing the segment, which is not worthwhile for
		// so few bytes.
		return
	case growing && !known:
		// The first scan waits. If the segment fills up in the meantime, it
		// need not be sealed early.
		memory = holeMemory{growing: true, pause: scanPauseMax, scanAt: p.now.Mono.Add(scanPauseMax)}
	case memory.growing && !growing:
		// The segment has been sealed or filled since the last visit. Its range
		// is final, so it is scanned without the rest of the pause.
		memory = holeMemory{}
	}
	w.segment, w.step = x.Gap, holeRules
	w.holes = holeWalk{before: w.holes.before, segment: x, memory: memory}
}

// endHoles saves the findings about the current segment for later rounds, and
// continues the walk with the next segment.
func (p *Planner) endHoles() {
	v, w := &p.round.visit, &p.round.visit.walk
	if v.gaps.sparse == nil {
		v.gaps.sparse = map[op.Sequence]holeMemory{}
	}
	v.gaps.sparse[w.segment.First] = w.holes.memory
	w.step = gapNext
}

// tryHoleRules proposes the current segment's holes whose grace period has
// ended. Otherwise it begins a scan for removable records, if a scan is due and
// a retention rule applies to the segment.
func (p *Planner) tryHoleRules(t *topic) {
	r, v, w, h := &p.round, &p.round.visit, &p.round.visit.walk, &p.round.visit.walk.holes
	bySettled := t.settled && v.group != 0
	if !bySettled {
		// The topic may have lost its last group while these records waited for
		// their grace period. They are then no longer removable as settled.
		h.memory.settled = ""
	}
	waits := h.memory.settled != ""
	if waits && p.now.Mono.Sub(h.memory.settledAt) >= t.grace {
		h.found = h.memory.settled
		w.step = holePropose
		return
	}
	if p.now.Mono < h.memory.scanAt {
		p.endHoles()
		return
	}

	beyondSize := t.bytes > 0 && uint64(w.store.BytesAbove(r.topic, v.part, w.segment.Last)) >= t.bytes
	if !beyondSize && p.readTimeOfSegment(t) == segment.Pending {
		r.reading = true
		return
	}
	dueAfter := int64(p.host.LogTime())
	switch isOld := w.segment.Last <= v.gaps.oldTo; {
	case beyondSize: // the size limit applies whatever the age or the grace period
	case isOld && (waits || !bySettled):
		// A delayed message ages from its due time, so it is kept for the whole
		// age limit after that time.
		dueAfter -= int64(t.millis)
	case bySettled && !waits:
		h.bySettled = true
	default:
		p.endHoles()
		return
	}

	h.scan = scan{seq: h.segment.First, last: h.segment.Last, dueAfter: dueAfter, keptMax: (h.segment.Len() - h.segment.Lacks()) / keptShare}
	if bytes := p.recordBytes(h.segment); bytes >= weighedMin {
		// With large records, the removable bytes may justify a compaction even
		// if too many records stay. So the scan must not end early.
		h.scale = scale{seq: h.segment.First, max: bytes * int64(h.segment.Len()-h.segment.Lacks()) / keptShare}
		h.scan.keptMax = math.MaxUint64
	}
	// Back off, so that a segment whose messages stay for long is not scanned
	// in every round.
	h.memory.pause = min(max(2*h.memory.pause, scanPauseMin), scanPauseMax)
	h.memory.scanAt = p.now.Mono.Add(h.memory.pause)
	w.step = holeScan
}

// recordBytes returns the average size of a segment's records.
func (p *Planner) recordBytes(x format.SparseSegment) int64 {
	r, v := &p.round, &p.round.visit
	if _, bytes, ok := v.walk.store.Candidate(r.topic, v.part, x.First); ok {
		return bytes
	}
	// Candidate does not return the last segment.
	return v.walk.store.ActiveBytes(r.topic, v.part) / int64(x.Len())
}

// scanForHoles takes one step of the scan through the current segment's
// records. When the scan ends, it decides whether the segment is worth
// compacting.
func (p *Planner) scanForHoles() {
	w, h := &p.round.visit.walk, &p.round.visit.walk.holes
	if !p.continueScan(&h.scan) {
		return
	}
	// The scan skips trimmed records, but the file still has them. A compaction
	// should drop them too.
	h.found = p.withTrimmed(h.segment, op.Gaps(h.scan.found))
	h.scale.kept = int64(h.scan.kept)
	isKnownHeavy := h.scale.kept == h.memory.heavy.kept && h.scale.max == h.memory.heavy.max
	switch {
	case h.found == "":
		p.endHoles()
	case h.scan.kept <= (h.segment.Len()-h.segment.Lacks())/keptShare:
		// Enough of the records are removable, so their sizes need not be read.
		p.takeHoles()
	case h.scale.max > 0 && !isKnownHeavy:
		// Too many records stay, but they may be small compared with the
		// removable ones.
		w.step = holeWeigh
	default:
		p.endHoles()
	}
}

// weighKept reads the segment's next record that must be kept, and adds its
// size to the total. It gives up on the segment if the total grows too large.
func (p *Planner) weighKept() {
	r, v, h := &p.round, &p.round.visit, &p.round.visit.walk.holes
	s := &h.scale
	if next := h.found.Skip(p.view.Retention().NextKept(r.topic, v.part, s.seq)); next > s.seq {
		s.seq = next
		return
	}
	if s.seq > h.segment.Last {
		p.takeHoles()
		return
	}
	rec, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, s.seq)
	if status != segment.Hit {
		r.reading = status == segment.Pending
		if !r.reading {
			p.endHoles()
		}
		return
	}
	s.seq, s.count, s.bytes = s.seq+1, s.count+1, s.bytes+int64(rec.Size())
	if s.bytes > min(s.max, s.max*s.count/s.kept+weighSlack) {
		h.memory.heavy = *s
		p.endHoles()
	}
}

// takeHoles acts on a segment that is worth compacting: it seals the segment,
// starts the grace period of its holes, or moves on to proposing them.
func (p *Planner) takeHoles() {
	w, h := &p.round.visit.walk, &p.round.visit.walk.holes
	switch {
	case h.memory.growing:
		p.seal() // the next round will know the segment's final range
		p.endHoles()
	case h.scan.kept == 0: // the segment will be removed as a whole instead
		p.endHoles()
	case h.bySettled:
		h.memory.settled, h.memory.settledAt = h.found, p.now.Mono
		p.endHoles()
	default:
		w.step = holePropose
	}
}

// withTrimmed returns holes plus one more hole for the records of the segment x
// that lie before the partition's first sequence. It returns holes unchanged if
// there are no such records, or if the existing holes of x cover them.
func (p *Planner) withTrimmed(x format.SparseSegment, holes op.Gaps) op.Gaps {
	trimmed := min(p.view.FirstSeq(p.round.topic, p.round.visit.part)-1, x.Last)
	if x.Holes.Skip(x.First) > trimmed {
		return holes
	}
	return holes.With(op.Gap{First: x.First, Last: trimmed})
}

// proposeHoles takes one step in proposing the holes that the walk has found.
func (p *Planner) proposeHoles() {
	h := &p.round.visit.walk.holes
	h.found = p.proposeSomeHoles(h.segment, h.found)
	if h.found == "" {
		h.memory.settled = ""
		p.endHoles()
	}
}

// proposeSomeHoles proposes as many of holes for the segment x as fit into one
// op, and returns the rest. It returns no holes if the segment cannot get any
// now, and all of them while it waits for a read.
func (p *Planner) proposeSomeHoles(x format.SparseSegment, holes op.Gaps) (rest op.Gaps) {
	r, v := &p.round, &p.round.visit
	// Before a segment gets its first holes, check that its last record can be
	// read. Otherwise that record may belong to a segment whose file is
	// missing, and the range x would be wrong. See segment.Set.Candidate.
	if x.Holes == "" {
		_, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, x.Last)
		r.reading = status == segment.Pending
		if r.reading {
			return holes
		}
		if status != segment.Hit {
			return ""
		}
	}

	some := holes[:min(len(holes), op.TrimHolesMax*op.GapSize)]
	p.view.Work().Copy(len(some))
	fits := x.Holes != "" || some.Len() <= p.view.Retention().HolesLeft(r.topic, v.part)
	if !fits || !p.propose(op.NewHoles(r.topic, v.part, x.Gap, some)) {
		return ""
	}
	return holes[len(some):]
}
