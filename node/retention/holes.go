package retention

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

const (
	// A segment gets holes only if at most one in keptShare of its records
	// stays. So a record is copied half a time on average.
	keptShare = 3
	// The pause between two scans of a segment doubles, between these two.
	scanPauseMin = clock.Second
	scanPauseMax = clock.Minute
	// A step of a scan has so many looks at a record, for a group or for its
	// due time. looksPerVisit of them count as one visit.
	looksPerStep  = 256
	looksPerVisit = 16
)

// holeMemory is what earlier rounds have found out about a segment that keeps a
// message.
type holeMemory struct {
	scanAt clock.Instant // not before
	pause  clock.Duration

	settled   op.Gaps // holes that wait for the end of their grace
	settledAt clock.Instant
}

// holeWalk is the part of a gapWalk that finds the holes of one segment.
type holeWalk struct {
	before map[op.Sequence]holeMemory

	segment     format.SparseSegment
	recordBytes int64
	memory      holeMemory

	// Of the scan:
	bySettled bool        // its holes need a grace
	dueAfter  int64       // log time; a message that is or was due later stays
	seq       op.Sequence // the record that it looks at
	group     op.GroupID  // the last one that has settled that
	from      op.Sequence // the hole that it is in begins here
	mayKeep   int64       // how many more records
	found     []byte      // op.Gaps
}

// beginHoles turns the walk to the segment with seq, which cannot go as a
// whole. If that can have no holes, the walk goes on after it.
func (p *Planner) beginHoles(seq op.Sequence) {
	r, v, w := &p.round, &p.round.visit, &p.round.visit.walk
	w.step = gapNext
	if p.view.Settings().Version < op.VersionFifth {
		return
	}
	x, recordBytes, ok := w.store.Candidate(r.topic, v.part, seq)
	if !ok || !p.mayBeSettled(x.Gap) {
		return
	}
	w.segment, w.step = x.Gap, holeRules
	w.holes = holeWalk{before: w.holes.before, segment: x, recordBytes: recordBytes, memory: w.holes.before[x.First]}
}

// endHoles remembers the segment, and goes on after it.
func (p *Planner) endHoles() {
	v, w := &p.round.visit, &p.round.visit.walk
	if v.gaps.sparse == nil {
		v.gaps.sparse = map[op.Sequence]holeMemory{}
	}
	v.gaps.sparse[w.segment.First] = w.holes.memory
	w.step = gapNext
}

// tryHoleRules proposes the holes whose grace is over, or begins a scan if a
// rule would remove what that finds.
func (p *Planner) tryHoleRules(t *topic) {
	r, v, w, h := &p.round, &p.round.visit, &p.round.visit.walk, &p.round.visit.walk.holes
	bySettled := t.settled && v.group != 0
	if !bySettled {
		h.memory.settled = ""
	}
	waits := h.memory.settled != ""
	if waits && p.now.Mono.Sub(h.memory.settledAt) >= t.grace {
		h.found = []byte(h.memory.settled)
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
	h.dueAfter = int64(p.host.LogTime())
	switch isOld := w.segment.Last <= v.gaps.oldTo; {
	case beyondSize:
	case isOld && (waits || !bySettled):
		h.dueAfter -= int64(t.millis)
	case bySettled && !waits:
		h.bySettled = true
	default:
		p.endHoles()
		return
	}

	h.seq, h.from = h.segment.First, h.segment.First
	h.mayKeep = int64(h.segment.Len()-h.segment.Lacks()) / keptShare
	h.memory.pause = min(max(2*h.memory.pause, scanPauseMin), scanPauseMax)
	h.memory.scanAt = p.now.Mono.Add(h.memory.pause)
	w.step = holeScan
}

// scanForHoles takes one step through the records of the segment.
func (p *Planner) scanForHoles() {
	r, v, w, h := &p.round, &p.round.visit, &p.round.visit.walk, &p.round.visit.walk.holes
	p.view.Work().Visit(looksPerStep / looksPerVisit)
	first := p.view.FirstSeq(r.topic, v.part)
	delayed, isDelayed := op.Sequence(0), false // no record below it stays for its due time
	for looks := 0; looks < looksPerStep && h.seq <= h.segment.Last && h.mayKeep >= 0; looks++ {
		if next := min(max(h.segment.Holes.Skip(h.seq), first), h.segment.Last+1); next > h.seq {
			h.seq, h.group = next, 0
			continue
		}
		if delayed < h.seq || delayed == h.seq && !isDelayed {
			delayed, isDelayed = p.view.NextDueAfter(r.topic, v.part, h.seq, h.segment.Last, h.dueAfter)
			looks += looksPerVisit
		}

		group, more := p.readerAfter(h.group)
		switch {
		case delayed == h.seq, more && !p.isSettled(group, h.seq):
			p.endHole()
			h.mayKeep--
			h.seq, h.from, h.group = h.seq+1, h.seq+1, 0
		case more:
			h.group = group
		default:
			h.seq, h.group = h.seq+1, 0
		}
	}
	if h.seq <= h.segment.Last && h.mayKeep >= 0 {
		return
	}

	// If nothing stays, the segment goes as a whole.
	keepsNothing := h.from == h.segment.First
	p.endHole()
	switch {
	case h.mayKeep < 0 || keepsNothing || len(h.found) == 0:
		p.endHoles()
	case h.bySettled:
		h.memory.settled, h.memory.settledAt = op.Gaps(h.found), p.now.Mono
		p.endHoles()
	default:
		w.step = holePropose
	}
}

// endHole takes the hole that ends before the record of the scan, if it is
// worth a gap. Otherwise its records stay too.
func (p *Planner) endHole() {
	r, v, h := &p.round, &p.round.visit, &p.round.visit.walk.holes
	hole := op.Gap{First: h.from, Last: h.seq - 1}
	had := h.segment.Holes.Count(hole.First, hole.Last)
	if hole.Len() == had {
		return
	}
	// The more gaps there are, the more bytes a further one must free. So the
	// last ones are not spent on small holes.
	gaps := p.view.Gaps(r.topic, v.part).Len() + op.Gaps(h.found).Len()
	if had > 0 || int64(hole.Len())*h.recordBytes >= int64(gaps/2) {
		h.found = hole.Append(h.found)
	} else {
		h.mayKeep -= int64(hole.Len())
	}
}

// proposeHoles proposes the first holes that were found.
func (p *Planner) proposeHoles() {
	r, v, w, h := &p.round, &p.round.visit, &p.round.visit.walk, &p.round.visit.walk.holes
	// See segment.Set.Candidate. A record that cannot be read may be missing.
	if h.segment.Holes == "" {
		_, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, w.segment.Last)
		if r.reading = status == segment.Pending; r.reading {
			return
		}
		if status != segment.Hit {
			p.endHoles()
			return
		}
	}

	holes := op.Gaps(h.found[:min(len(h.found), op.TrimHolesMax*op.GapSize)])
	p.view.Work().Copy(len(holes))
	fits := h.segment.Holes != "" || holes.Len() <= p.view.HolesLeft(r.topic, v.part)
	if !fits || !p.propose(op.NewHoles(r.topic, v.part, w.segment, holes)) {
		p.endHoles()
		return
	}
	if h.found = h.found[len(holes):]; len(h.found) == 0 {
		h.memory.settled = ""
		p.endHoles()
	}
}
