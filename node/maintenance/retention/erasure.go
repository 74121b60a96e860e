package retention

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// Ordinary retention only frees space, so it leaves removable records in a
// segment that is not worth rewriting. An erasure takes every record that a
// rule removes out of its segment, whatever that costs (storage.md, "Erasure").
const (
	// beats is the number of intervals ("beats") into which the period of
	// SetEraseWithin is divided. Each beat proposes an op that changes nothing,
	// because without a new entry the nodes of an idle cluster could not write
	// another checkpoint.
	beats = 8
	// An erasure of all partitions begins on every beatsPerErasure-th beat.
	beatsPerErasure = 4
	// firstBeat is the longest time that a new leader waits before its first
	// erasure. It does not know when the previous leader's last erasure was.
	firstBeat = 10 * clock.Minute
)

// erasures is the schedule of erasures. It is driven by a periodic timer, whose
// ticks are called beats.
type erasures struct {
	beatAt clock.Instant // when the next beat is due; 0 before the epoch's first round
	beat   int           // the number of the next beat
	begin  bool          // this round begins a new erasure
	active bool          // this round begins or continues an erasure
	ticks  int           // how many more Tick ops this round may propose, see sweepNames
	goOn   bool          // an erasure is unfinished, and continues in the next round
}

// erasure is the progress of erasing the removable records of one partition. It
// may take several rounds.
type erasure struct {
	step    erasureStep
	high    op.Sequence // upper bound of the binary search: no record above it has expired
	scan    scan
	takeAt  clock.Instant // when the grace period of the found records ends
	found   op.Gaps
	trimmed op.Sequence // the last trimmed sequence when the grace period ended
	takenTo op.Sequence // the segments up to this sequence have been handled

	segment format.SparseSegment
	holes   op.Gaps // the holes of segment that are not proposed yet
}

type erasureStep uint8

const (
	eraseBegin   erasureStep = iota // choose the retention rule to apply
	eraseSearch                     // find the last record that is too old
	eraseScan                       // find the records to remove
	eraseWait                       // wait for the grace period of the found records to end
	eraseSegment                    // find the next segment with records to remove
	eraseHoles                      // propose the holes of the current segment
)

// SetEraseWithin sets the time within which removed records must be erased from
// all files. Until it is called, there are no erasures.
func (p *Planner) SetEraseWithin(d clock.Duration) { p.eraseWithin = d }

// planErasures is called when a round begins. It advances the erasure timer,
// and decides whether this round begins or continues an erasure.
func (p *Planner) planErasures() {
	if p.eraseWithin == 0 {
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
		// Keep to the schedule if this round is only a little late. After a
		// long delay, the missed beats are not made up in a burst.
		e.beatAt = max(e.beatAt.Add(pause), p.now.Mono.Add(pause/2))
		if p.view.Retention().HasRemoved() {
			p.propose(op.Op{Kind: op.KindForgetProducer}) // a no-op without a topic; the next checkpoint needs a new entry
		}
	}
	e.active, e.goOn = e.begin || e.goOn, false
	// A round must run at the next beat even if no topic has a retention rule
	// (invariant 4).
	p.nextAt = e.beatAt
}

// sweepNames proposes a Tick, an op that does nothing itself. The state machine
// removes the expired names of dead jobs only while it applies ops, so an idle
// cluster needs these extra ops to erase them.
func (p *Planner) sweepNames() {
	p.erasures.ticks--
	if p.view.OpsToSweepNames(p.host.LogTime()) == 0 || !p.propose(op.Op{Kind: op.KindTick}) {
		p.erasures.ticks = 0
	}
}

// beginErasure starts an erasure of the visited partition if this round begins
// one. If the partition has a new or unfinished erasure, the visit works on it
// next.
func (p *Planner) beginErasure() {
	v := &p.round.visit
	store, ok := p.host.Store().(gapStore)
	// An unfinished erasure is not restarted. Otherwise it might never end if
	// it has to wait for a long grace period.
	if ok && p.erasures.begin && v.erasure == nil {
		v.erasure = &erasure{step: eraseBegin}
	}
	v.walk.store, v.erasing = store, v.erasure != nil
}

// pauseErasure postpones the rest of the visited partition's erasure to a later
// round.
func (p *Planner) pauseErasure() { p.round.visit.erasing, p.erasures.goOn = false, true }

// continueErasure takes one step in the erasure of the visited partition.
func (p *Planner) continueErasure(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	switch e.step {
	case eraseBegin:
		p.chooseErased(t)
	case eraseSearch:
		p.searchErased(t)
	case eraseScan:
		// The slowest group has neither read nor cancelled any message from
		// here on, so the scan would find nothing more to remove.
		inBacklog := e.scan.seq >= v.reached && !p.isSettledAheadFrom(e.scan.seq)
		if inBacklog {
			e.scan.last = 0
		}
		if p.continueScan(&e.scan) {
			hasSpent := e.scan.keepsLive && op.Gaps(e.scan.found).End() > e.scan.expired
			e.found, e.scan, e.step = op.Gaps(e.scan.found), scan{}, eraseWait
			if e.found != "" && t.settled || hasSpent {
				// The scan does not know when the records were settled, so
				// their whole grace period is counted from now.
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

// chooseErased chooses, from the topic's retention rule, the range of untrimmed
// records that the erasure scans.
func (p *Planner) chooseErased(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	last := p.view.LastSeq(r.topic, v.part)
	e.scan = scan{dueAfter: int64(p.host.LogTime()), keptMax: math.MaxUint64}
	switch {
	case t.settled && v.group != 0: // a Trim removes the records up to the lowest ack floor
		e.scan.seq, e.scan.last, e.step = v.floor+1, last, eraseScan
	case t.millis > 0 && !r.goesByAge():
		// A delayed message ages from its due time, so it is kept for the whole
		// age limit after that time.
		e.scan.dueAfter -= int64(t.millis)
		e.scan.seq = p.view.FirstSeq(r.topic, v.part)
		e.scan.last, e.high, e.step = e.scan.seq-1, last, eraseSearch
	case r.takesSpent():
		e.scan.seq = p.view.FirstSeq(r.topic, v.part)
		p.scanSpentToo()
	default:
		// There is nothing to scan for, but the partition's first segment may
		// still contain trimmed records.
		e.step = eraseWait
	}
}

// scanSpentToo begins the erasure's scan, and extends it beyond the expired
// dead letters to all that are redriven or purged.
func (p *Planner) scanSpentToo() {
	r, e := &p.round, p.round.visit.erasure
	e.scan.keepsLive, e.scan.expired = true, e.scan.last
	e.scan.last, e.step = p.view.LastSeq(r.topic, r.visit.part), eraseScan
}

// searchErased takes one step of a binary search for the last expired record,
// at which the erasure's scan will end. Unlike the search for a Trim, it looks
// past messages that must be kept.
func (p *Planner) searchErased(t *topic) {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	if e.scan.last >= e.high {
		e.step = eraseScan
		if r.takesSpent() {
			p.scanSpentToo()
		}
		return
	}
	middle := e.high - (e.high-e.scan.last)/2
	// A removed record cannot be read, so the next existing record stands in
	// for it.
	kept := p.view.Retention().NextKept(r.topic, v.part, middle)
	switch rec, status := p.host.Store().ReadFor(segment.ForChange, r.topic, v.part, kept); {
	case status == segment.Pending:
		r.reading = true
	case status == segment.Hit && timeOf(&rec)+t.millis <= uint64(p.now.Wall):
		e.scan.last = kept
	default:
		// The record is too young, or it is unreadable. Without its time it
		// must not count as expired.
		e.high = middle - 1
	}
}

// eraseNextSegment moves to the segment that contains the next record to erase,
// and plans holes or a gap for it. It ends the erasure if no record is left.
func (p *Planner) eraseNextSegment() {
	r, v, e := &p.round, &p.round.visit, p.round.visit.erasure
	first := p.view.FirstSeq(r.topic, v.part)
	e.found = e.found.Above(e.takenTo)
	var seq op.Sequence
	switch {
	case e.takenTo < e.trimmed:
		seq = e.trimmed // earlier segments are removed whole, by a Trim's cut
	case e.found == "":
		v.erasure, v.erasing = nil, false
		return
	default:
		run := e.found.At(0)
		seq = p.view.Retention().NextKept(r.topic, v.part, max(run.First, e.takenTo+1))
		if seq > run.Last { // the whole run has been removed since the scan
			e.takenTo = seq - 1
			return
		}
	}

	x, ok := p.segmentOf(seq)
	switch {
	case !ok && v.walk.store.LayOut(r.topic, v.part, seq):
		// The store has yet to find out which segment contains seq.
		p.pauseErasure()
		return
	case !ok: // the segment is already cut off, or damaged
		e.takenTo = seq
		return
	case p.isGrowing(x.Gap):
		// Records can be removed only from a sealed segment. The next round
		// finds it sealed, because a round begins only when the earlier ops are
		// applied.
		p.seal()
		p.pauseErasure()
		return
	}

	e.takenTo = x.Last
	holes := p.withTrimmed(x, within(e.found, x.Gap))
	if holes == "" {
		return
	}
	// The segment is about to get new holes, so the gap walk must not plan with
	// what it knew of the old ones.
	v.erased = true
	delete(v.gaps.sparse, x.First)
	p.view.Work().Copy(len(x.Holes) + len(holes))
	switch {
	case x.Holes.Union(holes).At(0) != x.Gap:
		// Some record stays. Apply rejects holes that cover a whole segment.
		e.segment, e.holes, e.step = x, holes, eraseHoles
	case x.First > first: // the whole segment is removable; at the front of the partition a Trim removes it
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
