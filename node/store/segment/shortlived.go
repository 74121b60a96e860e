package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// Records that retention cuts before they are in a segment of their partition
// never get there. They end in memory, or in a shared segment. A cut needs a
// record that begins a segment, so such a partition is sealed often.

const (
	// A partition is sealed when its last segment has one of sealsKept parts of
	// the records that retention leaves. So few of its segments are alive.
	sealsKept = 4
	// sealsMax bounds the seals that a partition remembers.
	sealsMax = 16
	// sharedFactor is how many times more than a long tail a partition may keep
	// in shared segments, or in a checkpoint, for a cut to come.
	sharedFactor = 4
)

// lifeState is what a partition knows to let records end early.
type lifeState struct {
	// seals are the records above written that begin a segment wherever they
	// lie. A start forgets those in shared tails, which only delays a cut.
	seals []op.Sequence

	savedLast  op.Sequence // the last record when a checkpoint saved the partition
	shortUntil uint32      // it is short-lived before this checkpoint begins
}

// isShortLived reports whether the records of p end before a checkpoint needs
// them. Then they are written only for a checkpoint, or for their memory.
func (p *partition) isShortLived(s *Set) bool {
	return s.checkpoint.generation < p.life.shortUntil && !p.endsBeforeGap() && !p.endsBeforeHoles()
}

// noteLifetime is called when p has followed a cut.
func (p *partition) noteLifetime(s *Set) {
	if p.trim.cut > p.life.savedLast && p.bytesFrom(s, 0) < s.options.TailBytesMax/2 {
		p.life.shortUntil = s.checkpoint.generation + 2
	}
}

// isDue reports whether p has so much in memory that it is written at once.
func (p *partition) isDue(s *Set) bool {
	return p.tail.dirtyBytes >= writeFactor*s.options.CarryBytes && !p.isShortLived(s)
}

// mayOutwait reports whether p stays in memory though the tails take more than
// half of it: its next cut is near.
func (p *partition) mayOutwait(s *Set) bool {
	most := s.options.TailBytesMax
	return p.isShortLived(s) && s.tails.dirtyBytes <= most/4*3 && s.tails.dirtyCap <= most
}

// inlineBytes returns how many unwritten bytes of p a checkpoint inlines. Files
// for records that are about to end would cost more.
func (p *partition) inlineBytes(s *Set) int64 {
	if p.isShortLived(s) {
		return sharedFactor * writeFactor * s.options.CarryBytes
	}
	return s.options.CarryBytes
}

// noteSeal is called for a record that says that it begins a segment.
func (p *partition) noteSeal(seq op.Sequence) {
	past := max(p.written, p.trim.cut+1)
	// Those from seq on are appended again, if shared tails were compacted.
	seals := slices.DeleteFunc(p.life.seals, func(at op.Sequence) bool { return at <= past || at >= seq })
	if seq > past && len(seals) < sealsMax {
		seals = append(seals, seq)
	}
	p.life.seals = seals
}

// planShared is PlanCut for a partition whose segments after written are not
// laid out, and whose records are removed up to there at least.
func (p *partition) planShared(last op.Sequence) (cut op.Sequence, seal bool) {
	newest, ahead := p.trim.cut+1, 0
	for _, at := range p.life.seals {
		if at <= last+1 && at > p.trim.cut+1 {
			cut = at - 1
		} else if at > last {
			ahead++
		}
		newest = max(newest, at)
	}
	return cut, ahead < sealsMax && p.isWorthSeal(newest, last)
}

// isWorthSeal reports whether the last segment, which begins with base, should
// end when the records up to last are removed.
func (p *partition) isWorthSeal(base, last op.Sequence) bool {
	return last < p.last && (p.last+1-base)*sealsKept >= p.last-last
}

// cutShared makes p forget its own segments, and the shared tails that are cut
// as a whole. Others stay. What is cut of those goes when they are compacted.
func (t *trims) cutShared(p *partition) {
	last := p.written
	if !p.isFrozen() && !p.endsBeforeGap() && !p.endsBeforeHoles() {
		last = max(last, t.set.shared.forgetTo(p, p.trim.cut))
	}
	t.forget(p, last)
}
