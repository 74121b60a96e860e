package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// dedupWindowCost is the bytes that a dedup window counts against
// ProducerWindowBytes, and runCost is the bytes for each of its runs except the
// newest. Both are a little more than the real memory, including map and links.
// The cost counts runs and not chunks, because the layout of runs in chunks is
// not replicated state.
const (
	dedupWindowCost = 160
	runCost         = 20
)

// ForgetIdleMillis is how long a producer must have been idle, in log time, to
// be forgotten.
const ForgetIdleMillis = 600_000

// producerKey names a producer in a partition.
type producerKey struct {
	producer  uint64
	topic     op.TopicID
	partition op.PartitionID
	life      uint32 // tells apart topics that had the same id: 0, or derived from the generation
}

// dedupWindow holds the most recent producer sequences of one producer in one
// partition, and the records that they were stored as. It is run-length encoded
// (type run). The older runs are in a list of chunks, in ascending order, and
// the last run is in the field newest.
//
// Invariants: covered is the sum of the counts of all runs, and no count is 0.
// covered equals min(last, wire.DedupWindow), except that it may be less after
// a ShrinkWindow op.
type dedupWindow struct {
	producerKey
	last         uint64 // the producer sequence that was accepted last
	newest       run
	order        uint64       // dedupTable.accepts at the window's last accepted publish
	active       op.LogMillis // log time of the last accepted publish
	head, tail   uint32       // the list of runChunks, oldest first
	covered      uint16
	young        youngCounts
	user         uint32 // the user whose share of the memory budget this window counts against; 0: none
	older, newer uint32 // neighbours in the list of all windows, which is sorted by order
	prev, next   uint32 // neighbours in the list of the partition's windows
	saved        uint32 // equals checkpoint.generation if the current checkpoint need not encode this window (checkpoint, invariant 1)
}

// dedupTable holds the dedup windows of all partitions. One list orders them by
// their last accepted publish, so the producer that has been idle longest comes
// first. Windows of deleted topics stay until Sweep frees them, but are not
// counted. No op finds them, because a later topic with the same id has another
// producerKey.life.
type dedupTable struct {
	index   map[producerKey]uint32
	windows container.Slab[dedupWindow]
	chunks  container.Slab[runChunk]
	count   int               // number of windows, without those of deleted topics
	runs    uint64            // number of runs in the chunks of those windows
	removed removals[uint32]  // the head of each deleted partition's list of windows, for Sweep to free
	accepts uint64            // number of accepted publishes that had a producer id
	shares  map[uint32]uint64 // the cost of each user's windows, until they are freed
	oldest  uint32
	newest  uint32

	checkpoint *checkpoint
	topics     *topicTable
}

// cost returns how much the windows use of ProducerWindowBytes.
func (t *dedupTable) cost() uint64 {
	return uint64(t.count)*dedupWindowCost + t.runs*runCost
}

// lookup checks the producer sequence seq against the dedup window of key. w is
// the slab index of that window, or 0 if the producer has none.
func (t *dedupTable) lookup(key producerKey, seq uint64) (w uint32, d DedupView) {
	w = t.index[key]
	if w == 0 {
		// The broker may have forgotten this producer, and could not detect its
		// duplicates. So an unknown producer must begin with 1.
		if seq != 1 {
			d.Verdict = VerdictUnknown
		}
		return w, d
	}
	win := t.windows.At(w)
	switch {
	case seq > win.last:
		if seq-win.last > 1 {
			d.Verdict = VerdictGap
		}
	case win.last-seq >= uint64(win.covered):
		d.Verdict = VerdictExpired
	default:
		d.Verdict = VerdictDuplicate
		d.Sequence, d.Epoch = t.find(win, win.last-seq)
	}
	return w, d
}

// find returns the sequence and the leader epoch of the record that was stored
// for the producer sequence win.last - back.
func (t *dedupTable) find(win *dedupWindow, back uint64) (op.Sequence, op.Epoch) {
	if n := uint64(win.newest.count); back < n {
		return win.newest.at(n - 1 - back), win.newest.epoch
	}
	// The chunks are ordered oldest first. forward is the number of covered
	// sequences before the wanted one.
	forward := uint64(win.covered) - 1 - back
	for c := win.head; c != 0; c = t.chunks.At(c).next {
		ch := t.chunks.At(c)
		for _, r := range ch.runs[ch.head:ch.end] {
			if forward < uint64(r.count) {
				return r.at(forward), r.epoch
			}
			forward -= uint64(r.count)
		}
	}
	panic("machine: invariant M4 is broken: a window has a hole")
}

// fits reports whether the memory budget allows window w to record one more
// publish, whose record is next. w is 0 for a new producer, whose window must
// fit into the budget. From format version 4 on, runs have additional space
// beyond the budget (see room). A known producer may need another run, which is
// denied only when the windows take twice the budget.
func (t *dedupTable) fits(w uint32, next run, s *op.Settings) bool {
	budget := s.ProducerWindowBytes
	if w == 0 && s.Version >= feature.DedupRuns {
		forIDs, forAll := t.room(budget)
		return min(forIDs, forAll) >= dedupWindowCost
	}
	if w == 0 {
		return t.cost()+dedupWindowCost <= budget
	}
	return t.windows.At(w).newest.joins(next) || t.cost()+runCost <= 2*budget
}

// accept records in a dedup window that the producer sequence of o was stored
// as r, a run of one record in partition p. w is the producer's window, or 0 to
// create one.
func (t *dedupTable) accept(p *partition, w uint32, o *op.Op, r run, now op.LogMillis) {
	if w == 0 {
		var win *dedupWindow
		w, win = t.windows.Get()
		*win = dedupWindow{producerKey: t.topics.producerKey(o.ProducerID, o.Topic, o.Partition), user: o.User, saved: t.checkpoint.generation}
		t.index[win.producerKey] = w
		t.addToShare(win.user, dedupWindowCost)
		t.link(p, w)
	} else {
		t.checkpoint.saveWindow(t, w)
		t.unlinkOrder(w)
	}
	win, runs := t.windows.At(w), t.runs
	if win.newest.joins(r) {
		win.newest.count++
	} else {
		if win.newest.count != 0 {
			t.pushRun(p, win, win.newest)
		}
		win.newest = r
	}
	win.covered++
	if win.covered > wire.DedupWindow {
		t.dropOldest(p, win)
	}
	t.addToShare(win.user, int64(t.runs-runs)*runCost)
	win.young.add(win.active, now)
	win.last = o.ProducerSeq
	t.accepts++
	win.order, win.active = t.accepts, now
	t.linkOrder(w)
}

// remove deletes the dedup window w from partition p, and frees it.
func (t *dedupTable) remove(p *partition, w uint32) {
	t.checkpoint.saveWindow(t, w)
	win := t.windows.At(w)
	if win.prev != 0 {
		t.windows.At(win.prev).next = win.next
	} else {
		p.firstDedup = win.next
	}
	if win.next != 0 {
		t.windows.At(win.next).prev = win.prev
	}
	_, runs := t.free(w)
	t.count--
	t.runs -= uint64(runs)
	p.windows--
	p.runs -= runs
}

// removeAll stops counting the dedup windows of p, whose topic is deleted, and
// queues them for Sweep to free.
func (t *dedupTable) removeAll(p *partition) {
	if p.firstDedup != 0 {
		t.removed.add(p.firstDedup)
		t.count -= int(p.windows)
		t.runs -= uint64(p.runs)
	}
}

// free frees window w, which must no longer be in a partition's list. It
// returns the number of chunks that the window had, and the number of runs in
// those chunks.
func (t *dedupTable) free(w uint32) (chunks int, runs uint32) {
	win := t.windows.At(w)
	for c := win.head; c != 0; chunks++ {
		ch := t.chunks.At(c)
		next := ch.next
		runs += uint32(ch.end - ch.head)
		t.chunks.Put(c)
		c = next
	}
	t.addToShare(win.user, -dedupWindowCost-int64(runs)*runCost)
	t.unlinkOrder(w)
	delete(t.index, win.producerKey)
	t.windows.Put(w)
	return chunks, runs
}

// link counts w and puts it first in its partition's list.
func (t *dedupTable) link(p *partition, w uint32) {
	t.count++
	p.windows++
	win := t.windows.At(w)
	win.prev, win.next = 0, p.firstDedup
	if p.firstDedup != 0 {
		t.windows.At(p.firstDedup).prev = w
	}
	p.firstDedup = w
}

// linkOrder appends w to the list of all windows, as the most recently active
// one.
func (t *dedupTable) linkOrder(w uint32) {
	win := t.windows.At(w)
	win.older, win.newer = t.newest, 0
	if t.newest != 0 {
		t.windows.At(t.newest).newer = w
	} else {
		t.oldest = w
	}
	t.newest = w
}

func (t *dedupTable) unlinkOrder(w uint32) {
	win := t.windows.At(w)
	if win.older != 0 {
		t.windows.At(win.older).newer = win.newer
	} else {
		t.oldest = win.newer
	}
	if win.newer != 0 {
		t.windows.At(win.newer).older = win.older
	} else {
		t.newest = win.older
	}
}

// forgetCandidates calls yield for each producer that has been idle for
// ForgetIdleMillis, the longest idle first, until yield returns false. It
// yields nothing unless less than an eighth of the memory budget is left, and
// stops at a window of a deleted topic.
func (m *Machine) forgetCandidates(now op.LogMillis, yield func(ProducerView) bool) {
	t := &m.dedup
	if !m.dedupIsTight() {
		return
	}
	for n := t.oldest; n != 0; n = t.windows.At(n).newer {
		w := t.windows.At(n)
		if now < w.active+ForgetIdleMillis {
			// The list is ordered by activity, so no later window has been idle
			// for longer.
			return
		}
		if !m.topics.hasWindow(w) { // its topic is deleted, and Sweep has not freed it yet
			return
		}
		if !yield(ProducerView{w.topic, w.partition, w.producer}) {
			return
		}
	}
}

// forgetProducer drops a producer's window, unless the producer became active
// again.
func (m *Machine) forgetProducer(o *op.Op, res *Result) {
	w := m.dedup.index[m.topics.producerKey(o.ProducerID, o.Topic, o.Partition)]
	if t, _ := m.topics.find(o.Topic); t == nil || w == 0 || m.logTime < m.dedup.windows.At(w).active+ForgetIdleMillis {
		res.refuse(wire.CodeSeqExpired, "the producer was already forgotten, or is active")
		return
	}
	m.dedup.remove(m.topics.partition(partitionKey{o.Topic, o.Partition}), w)
}

// run is a series of consecutive producer sequences whose records are
// consecutive too, and were written in one epoch. Its first producer sequence
// is not stored: the runs of a window join without a hole and end at the
// window's last.
type run struct {
	first op.Sequence // the record that the run's first producer sequence was stored as
	epoch op.Epoch
	count uint32
}

// at returns record i of the run.
func (r run) at(i uint64) op.Sequence { return r.first + op.Sequence(i) }

// joins reports whether next, a run of one record, directly continues r in the
// same epoch.
func (r run) joins(next run) bool {
	return r.count != 0 && r.epoch == next.epoch && r.at(uint64(r.count)) == next.first
}

// runsPerChunk makes a chunk 120 bytes.
const runsPerChunk = 7

// runChunk holds runs [head, end), oldest first.
type runChunk struct {
	runs      [runsPerChunk]run
	next      uint32 // the next newer chunk
	head, end uint8
}

// pushRun appends r to the chunks of win, a window of partition p.
func (t *dedupTable) pushRun(p *partition, win *dedupWindow, r run) {
	if win.tail == 0 || t.chunks.At(win.tail).end == runsPerChunk {
		c, chunk := t.chunks.Get()
		*chunk = runChunk{}
		if win.tail == 0 {
			win.head = c
		} else {
			t.chunks.At(win.tail).next = c
		}
		win.tail = c
	}
	ch := t.chunks.At(win.tail)
	ch.runs[ch.end] = r
	ch.end++
	t.runs++
	p.runs++
}

// dropOldest takes the lowest sequence out of the window.
func (t *dedupTable) dropOldest(p *partition, win *dedupWindow) {
	win.covered--
	r := &win.newest
	if win.head != 0 {
		ch := t.chunks.At(win.head)
		r = &ch.runs[ch.head]
	}
	r.first++
	r.count--
	if r.count > 0 {
		return
	}
	assert(win.head != 0, 4)
	t.runs--
	p.runs--
	ch := t.chunks.At(win.head)
	ch.head++
	if ch.head == ch.end {
		c := win.head
		win.head = ch.next
		if win.head == 0 {
			win.tail = 0
		}
		t.chunks.Put(c)
	}
}

// Memory for dedup windows is tight when less than 1/tightShare of the budget
// is left.
const tightShare = 8

// When less than 1/scarceShare of the memory budget for dedup windows is left,
// each user may use only a part of it (see OverShare). Idle producers are
// forgotten sooner, at 1/tightShare, so that happens before any publish is
// rejected.
const scarceShare = 16

// dedupIsTight reports whether the dedup windows use so much of their memory
// budget that idle windows should be forgotten, and others should shrink.
func (m *Machine) dedupIsTight() bool {
	budget := m.settings.ProducerWindowBytes
	return m.dedup.cost() > budget-budget/tightShare
}

// room returns the bytes that are left for new windows, from format version 4
// on. Two limits apply. Without their runs, the windows may use the whole
// budget (forIDs). With their runs, they may use 1.5 times the budget (forAll).
// So a few busy producers cannot lock out new ones while their windows are too
// young to shrink.
func (t *dedupTable) room(budget uint64) (forIDs, forAll uint64) {
	all := budget + budget/2
	return budget - min(budget, uint64(t.count)*dedupWindowCost), all - min(all, t.cost())
}

// addToShare adds bytes, which may be negative, to the share of a user.
func (t *dedupTable) addToShare(user uint32, bytes int64) {
	if user == 0 || bytes == 0 {
		return
	}
	t.shares[user] += uint64(bytes)
	if t.shares[user] == 0 {
		delete(t.shares, user)
	}
}

// OverShare reports whether user must leave the remaining memory for dedup
// windows to other users. That is the case if the memory is scarce, and the
// user already has more than is left. isNew says that the publish needs a new
// window, and proposed is the number of new windows that are proposed but not
// yet applied.
//
// The answer depends on Sweep's progress, so only the leader may use it, and
// never Apply.
func (v DuplicateView) OverShare(user uint32, isNew bool, proposed int) bool {
	budget := v.m.settings.ProducerWindowBytes
	forIDs, left := v.m.dedup.room(budget)
	if isNew {
		left = min(left, forIDs)
	}
	left -= min(left, uint64(proposed)*dedupWindowCost)
	return left < budget/scarceShare && v.m.dedup.shares[user] > left
}

// A dedup window that shrinks keeps the publishes that a client may still
// repeat: those of the current and the previous shrinkPeriod of log time, and
// at least shrinkKeeps.
const (
	shrinkPeriod = op.LogMillis(30_000)
	shrinkKeeps  = 32
	// shrinkMin is the fewest dropped sequences that justify an op.
	shrinkMin = 16
)

// youngCounts counts the publishes that a dedup window has accepted in the
// shrinkPeriod of its last publish (this), and in the period before (before).
// Only the leader reads the counts. Checkpoints do not store them, so after a
// restart all of a window's sequences count as accepted together with the last
// one.
type youngCounts struct{ this, before uint16 }

// at returns the counts as of now. active is the time of the window's last
// accepted publish.
func (y youngCounts) at(active, now op.LogMillis) youngCounts {
	switch now/shrinkPeriod - active/shrinkPeriod {
	case 0:
		return y
	case 1:
		return youngCounts{before: y.this}
	}
	return youngCounts{}
}

// add counts a publish that is accepted at now. active is the time of the
// previous one.
func (y *youngCounts) add(active, now op.LogMillis) {
	*y = y.at(active, now)
	y.this = min(y.this+1, wire.DedupWindow)
}

// NextToShrink looks for a dedup window whose older runs can be dropped. It
// scans at most the number of windows given by most, starting at the index
// place. If it finds one, it stores the ShrinkWindow op in o. next is the index
// at which to continue, which is 0 after the last window and while memory is
// not tight. now must not be below the applied log time.
func (v DuplicateView) NextToShrink(place uint32, most int, now op.LogMillis, o *op.Op) (next uint32, found bool) {
	t := &v.m.dedup
	if v.m.settings.Version < feature.DedupRuns || t.runs == 0 || !v.m.dedupIsTight() {
		return 0, false
	}
	end := t.windows.Top()
	for place = max(place, 1); most > 0; most-- {
		if place = t.windows.Next(min(place, end), end); place == end {
			return 0, false
		}
		win := t.windows.At(place)
		place++
		v.m.work.Visit(1)
		young := win.young.at(win.active, now)
		keeps := max(young.this+young.before, shrinkKeeps)
		// A window with a single run has no chunks, so shrinking it would free
		// no memory.
		if v.m.topics.hasWindow(win) && win.head != 0 && win.covered >= keeps+shrinkMin {
			*o = op.Op{Kind: op.KindShrinkWindow, Topic: win.topic, Partition: win.partition, ProducerID: win.producer, ProducerSeq: win.last - uint64(keeps)}
			return place, true
		}
	}
	return place, false
}

// shrinkWindow applies a ShrinkWindow op, which drops the lowest producer
// sequences of a dedup window. The window's last sequence always stays. So a
// repeat of a dropped sequence is rejected, and never mistaken for a new
// publish.
func (m *Machine) shrinkWindow(o *op.Op, res *Result) {
	t := &m.dedup
	w := t.index[m.topics.producerKey(o.ProducerID, o.Topic, o.Partition)]
	if pair, _ := m.topics.find(o.Topic); pair == nil || w == 0 {
		res.refuse(wire.CodeSeqExpired, "the producer was already forgotten")
		return
	}
	t.checkpoint.saveWindow(t, w)
	p, win, runs := m.topics.partition(partitionKey{o.Topic, o.Partition}), t.windows.At(w), t.runs
	for win.covered > 1 && win.last-uint64(win.covered) < o.ProducerSeq {
		t.dropOldest(p, win)
		res.Count++
	}
	t.addToShare(win.user, -int64(runs-t.runs)*runCost)
	m.work.Visit(int(res.Count) / runsPerChunk)
}

// mayCover reports whether covered is a valid number of producer sequences for
// w under the given format version. Only from version 4 on may a window have
// shrunk.
func (w *dedupWindow) mayCover(covered uint64, version uint8) bool {
	whole := min(w.last, wire.DedupWindow)
	return covered > 0 && (covered == whole || covered < whole && version >= feature.DedupRuns)
}
