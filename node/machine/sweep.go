package machine

import "github.com/mortarmq/mortarmq/node/work"

// turnMax returns how many entries, windows and other parts of the state one
// call may visit to free what was removed, or to write a piece of a checkpoint
// or snapshot. A turn may make all of these calls.
func (m *Machine) turnMax() int { return m.work.Budget(work.Background) / 2 }

// removals are what Apply removed and did not free, oldest first: the cursors
// of deleted groups with their entries, or the dedup windows of deleted topics.
// Apply only puts them here, which takes no time. Sweep frees them in later
// turns. Nothing else counts them or acts on them, so neither the results of
// Apply nor the digest depend on how far Sweep is.
//
// A checkpoint walks over all entries and windows, whatever they belong to:
//
//  1. What was removed since it began belongs to it. Sweep leaves that alone
//     until it is encoded.
//  2. What was removed before it began does not. The walk begins when that is
//     freed.
type removals[T any] struct {
	queue []T
	older int // of the queue, removed before the checkpoint under way began
}

func (r *removals[T]) add(x T) { r.queue = append(r.queue, x) }

// first returns the first of the queue if it may be freed. encoding says
// whether a checkpoint still walks over what is in the queue.
func (r *removals[T]) first(encoding bool) *T {
	if len(r.queue) == 0 || encoding && r.older == 0 {
		return nil
	}
	return &r.queue[0]
}

// pop removes the first of the queue, which is freed.
func (r *removals[T]) pop() {
	var none T
	r.queue[0] = none
	r.queue = r.queue[1:]
	r.older = max(r.older-1, 0)
	if len(r.queue) == 0 {
		r.queue = nil
	}
}

// Sweep frees a bounded part of what was removed. It reports whether there is
// more that can be freed now. While a file of a checkpoint is being encoded,
// NextCheckpointPiece frees what must go first, and Sweep leaves that kind
// alone.
func (m *Machine) Sweep() (more bool) {
	left := m.turnMax()
	more = !m.checkpoint.active[PieceCursor] && m.sweepEntries(&left) || !m.checkpoint.active[PieceLog] && m.sweepWindows(&left)
	more = more || !m.checkpoint.active[PieceLog] && m.delays.sweep(&m.topics, m.delayTime(), &left)
	more = more || m.ids.sweep(m.logTime, &left)
	m.work.Visit(m.turnMax() - left)
	return more
}

// sweepEntries frees removed cursors with their entries, and counts its visits
// down from what is left for this turn. It reports whether there is more.
func (m *Machine) sweepEntries(left *int) (more bool) {
	r := &m.ledger.removed
	for pages := r.first(m.checkpoint.active[PieceCursor]); pages != nil; pages = r.first(m.checkpoint.active[PieceCursor]) {
		if len(*pages) == 0 {
			r.pop()
			continue
		}
		if *left <= 0 || (*pages)[0] != nil && !m.ledger.freePage((*pages)[0], left) {
			return true
		}
		*left--
		*pages = (*pages)[1:]
	}
	return false
}

// freePage frees the entries of a page of removed cursors, as far as visits are
// left. It reports whether that was all.
func (l *ledger) freePage(cursors *page[cursor], left *int) bool {
	for i := range cursors {
		c := &cursors[i]
		l.dropIndex(c)
		for ; c.head != 0; *left-- {
			if *left <= 0 {
				return false
			}
			n := c.head
			c.head = l.at(n).next
			c.count--
			l.texts.free(l.at(n))
			l.put(n)
		}
	}
	return true
}

// windowVisits is how many entries take as long to free as a dedup window,
// which is in a map and in the order of all windows.
const windowVisits = 4

// sweepWindows is sweepEntries for dedup windows.
func (m *Machine) sweepWindows(left *int) (more bool) {
	r := &m.dedup.removed
	for w := r.first(m.checkpoint.active[PieceLog]); w != nil; w = r.first(m.checkpoint.active[PieceLog]) {
		for *w != 0 {
			if *left <= 0 {
				return true
			}
			next := m.dedup.windows.at(*w).next
			chunks, _ := m.dedup.free(*w)
			*left -= windowVisits + chunks
			*w = next
		}
		r.pop()
	}
	return false
}
