package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// staleWalk empties the stale shared segments: those with a record that no
// partition needs there. One waiting job of another partition would otherwise
// keep it on the disk. The walk goes over the partitions twice: to find these
// segments, and to make the partitions leave them.
type staleWalk struct {
	step  staleStep
	next  uint32                  // the key of the next partition
	stale map[op.PartitionID]bool // until they are dropped; never ranged over
}

type staleStep uint8

const (
	staleIdle staleStep = iota
	staleFind
	staleLeave
)

// EraseShared begins to move all tails out of the shared segments that also
// hold unused records. A later checkpoint removes these segments.
func (s *Set) EraseShared() {
	if w := &s.shared.walk; w.step == staleIdle && s.shared.count > 0 && s.shared.leaving.Empty() {
		w.step = staleFind
	}
}

// proceed does as much as this turn may.
func (w *staleWalk) proceed(s *Set) {
	isStale := func(t format.SharedTail) bool { return w.stale[t.Segment] }
	for w.step != staleIdle && s.work.begin(work.Writes, "search for stale shared segments") {
		p := s.topics.from(w.next)
		switch {
		case p == nil && w.step == staleFind:
			w.step, w.next = staleLeave, 0
			continue
		case p == nil:
			w.step, w.next = staleIdle, 0
			continue
		case w.step == staleFind:
			w.find(s, p)
		case slices.ContainsFunc(p.shared.tails, isStale):
			s.shared.leaving.Push(p)
		}
		w.next = p.key() + 1
	}
}

// find marks p if it is a stale shared segment, or the one that p makes stale.
func (w *staleWalk) find(s *Set, p *partition) {
	switch {
	case p.topic == format.SharedTopic:
		if s.shared.inUse(p.part) && op.Sequence(s.shared.used[p.part].tails) < p.last {
			w.stale[p.part] = true
		}
	case p.hasShared() && p.trim.cut > p.written: // its first tail is cut in part
		w.stale[p.shared.tails[0].Segment] = true
	}
}
