package retention

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// The walk over gaps frees space, and leaves what is not worth a copy. An
// erasure takes every record that a rule removes out of its segment, whatever
// that costs (storage.md, "Erasure").
const (
	// The time of SetEraseWithin has so many beats. Each is an op, without
	// which the nodes of a quiet cluster could write no further checkpoint.
	beats = 8
	// One in beatsPerErasure begins an erasure of all partitions.
	beatsPerErasure = 4
	// firstBeat bounds the wait of a new leader, which does not know when the
	// last erasure was.
	firstBeat = 10 * clock.Minute
)

// erasures says when partitions are erased.
type erasures struct {
	beatAt clock.Instant // of the next beat; 0 before the epoch's first round
	beat   int           // its number
	begin  bool          // in this round
	active bool          // in this round
	ticks  int           // that this round may still propose
	goOn   bool          // an erasure goes on in the next round
}

// erasure is that of one partition. It may take several rounds.
type erasure struct {
	step    erasureStep
	high    op.Sequence // the search: nothing above is old
	scan    scan
	takeAt  clock.Instant // the end of the grace
	found   op.Gaps
	trimmed op.Sequence // the front at the end of the grace
	takenTo op.Sequence // it is done with the segments up to here

	segment format.SparseSegment
	holes   op.Gaps // of that, yet to be proposed
}

type erasureStep uint8

const (
	eraseBegin   erasureStep = iota // choose the rule
	eraseSearch                     // find the last record that is too old
	eraseScan                       // find the records that go
	eraseWait                       // for their grace
	eraseSegment                    // find the next segment that has some
	eraseHoles                      // propose its holes
)

// SetEraseWithin says in which time removed records have to leave all files.
// Until it is called, there are no erasures.
func (p *Planner) SetEraseWithin(d clock.Duration) { p.eraseWithin = d }

// planErasures is called when a round begins.
func (p *Planner) planErasures() {
	if p.eraseWithin == 0 || p.view.Settings().Version < feature.Erasure {
		return
	}
	e, pause := &p.erasures, p.eraseWithin/beats
	e.begin = false
	if e.beatAt == 0 {
		e.beatAt = p.now.Mono.Add(min(pause, firstBeat))
	} else if p.now.Mono >= e.beatAt {
		e.begin = e.beat%beatsPerErasure == 0
		e.beat++
		e.ticks = p.view.OpsToSweepNames(p.host.LogTime())
		e.beatAt = max(e.beatAt.Add(pause), p.now.Mono.Add(pause/2))
		if p.view.HasRemoved() {
			p.propose(op.Op{Kind: op.KindForgetProducer}) // without a topic it changes nothing
		}
	}
	e.active, e.goOn = e.begin || e.goOn, false
	p.nextAt = e.beatAt
}

// sweepNames proposes an op that does nothing. The names of dead jobs leave the
// state only as ops sweep them, and a quiet log has none.
func (p *Planner) sweepNames() {
	p.erasures.ticks--
	if p.view.OpsToSweepNames(p.host.LogTime()) == 0 || !p.propose(op.Op{Kind: op.KindTick}) {
		p.erasures.ticks = 0
	}
}

// beginErasure lets the visit go on with the partition's erasure, if it has
// one.
func (p *Planner) beginErasure() {
	v := &p.round.visit
	store, ok := p.host.Store().(gapStore)
	if ok && p.erasures.begin && v.erasure == nil {
		v.erasure = &erasure{step: eraseBegin}
	}
	v.walk.store, v.erasing = store, v.erasure != nil
}

// pauseErasure leaves the rest to a later round.
func (p *Planner) pauseErasure() { p.round.visit.erasing, p.erasures.goOn = false, true }

// continueErasure takes one step.
func (p *Planner) continueErasure(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	switch e.step {
	case eraseBegin:
		p.chooseErased(t)
	case eraseSearch:
		p.searchErased(t)
	case eraseScan:
		inBacklog := e.scan.seq >= v.reached && !p.isSettledAheadFrom(e.scan.seq)
		if inBacklog {
			e.scan.last = 0
		}
		if p.continueScan(&e.scan) {
			e.found, e.scan, e.step = op.Gaps(e.scan.found), scan{}, eraseWait
			if e.found != "" && t.settled {
				e.takeAt = p.now.Mono.Add(t.grace)
			}
		}
	case eraseWait:
		if p.now.Mono < e.takeAt {
			p.pauseErasure()
			return
		}
		e.step = eraseSegment
		e.trimmed = p.view.FirstSeq(r.topic, v.part) - 1
	case eraseSegment:
		p.eraseNextSegment()
	case eraseHoles:
		e.holes = p.proposeSomeHoles(e.segment, e.holes)
		if e.holes == "" {
			e.step = eraseSegment
		}
	}
}

// chooseErased decides which records above the front are looked at.
func (p *Planner) chooseErased(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	last := p.view.LastSeq(r.topic, v.part)
	e.scan = scan{dueAfter: int64(p.host.LogTime()), keptMax: math.MaxUint64}
	switch {
	case t.settled && v.group != 0: // a Trim takes those up to the floor
		e.scan.seq, e.scan.last, e.step = v.floor+1, last, eraseScan
	case t.millis > 0 && !r.goesByAge():
		e.scan.dueAfter -= int64(t.millis)
		e.scan.seq = p.view.FirstSeq(r.topic, v.part)
		e.scan.last, e.high, e.step = e.scan.seq-1, last, eraseSearch
	default:
		e.step = eraseWait
	}
}

// searchErased takes one step of a binary search for the end of the scan.
// Unlike that of a Trim, it looks past the messages that have to stay.
func (p *Planner) searchErased(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	if e.scan.last >= e.high {
		e.step = eraseScan
		return
	}
	middle := e.high - (e.high-e.scan.last)/2
	kept := p.view.NextKept(r.topic, v.part, middle)
	switch rec, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, kept); {
	case status == segment.Pending:
		r.reading = true
	case status == segment.Hit && timeOf(&rec)+t.millis <= uint64(p.now.Wall):
		e.scan.last = kept
	default:
		e.high = middle - 1
	}
}

// eraseNextSegment turns to the segment with the next record that goes.
func (p *Planner) eraseNextSegment() {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	first := p.view.FirstSeq(r.topic, v.part)
	e.found = e.found.Above(e.takenTo)
	var seq op.Sequence
	switch {
	case e.takenTo < e.trimmed:
		seq = e.trimmed // a cut takes the segments before this one
	case e.found == "":
		v.erasure, v.erasing = nil, false
		return
	default:
		run := e.found.At(0)
		seq = p.view.NextKept(r.topic, v.part, max(run.First, e.takenTo+1))
		if seq > run.Last { // it was removed meanwhile
			e.takenTo = seq - 1
			return
		}
	}

	x, ok := p.segmentOf(seq)
	switch {
	case !ok && v.walk.store.LayOut(r.topic, v.part, seq):
		p.pauseErasure()
		return
	case !ok: // it is cut, or damaged
		e.takenTo = seq
		return
	case p.isGrowing(x.Gap):
		p.seal()
		p.pauseErasure()
		return
	}

	e.takenTo = x.Last
	holes := p.withTrimmed(x, within(e.found, x.Gap))
	if holes == "" {
		return
	}
	// The walk over gaps must not plan with the holes from before.
	v.erased = true
	delete(v.gaps.sparse, x.First)
	p.view.Work().Copy(len(x.Holes) + len(holes))
	switch {
	case x.Holes.Union(holes).At(0) != x.Gap:
		e.segment, e.holes, e.step = x, holes, eraseHoles
	case x.First > first: // otherwise a Trim takes it
		p.proposeGap(x.Gap)
	}
}

// within returns the parts of gaps that lie in x.
func within(gaps op.Gaps, x op.Gap) op.Gaps {
	var parts []byte
	for gaps = gaps.Above(x.First - 1); gaps != "" && gaps.At(0).First <= x.Last; gaps = gaps[op.GapSize:] {
		gap := gaps.At(0)
		parts = op.Gap{First: max(gap.First, x.First), Last: min(gap.Last, x.Last)}.Append(parts)
	}
	return op.Gaps(parts)
}
