package machine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/machine/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
)

// A retry id is a message id without a dedup window of its own, which only
// detects the retries of one publish. Retry ids are kept for RetryIDMillis, and
// only the last RetryIDsMax of them. Apply depends on both values, so they must
// never change.
const (
	RetryIDMillis = 120_000
	RetryIDsMax   = 1 << 19
)

// idBlockMax is the largest number of message ids in one block of an idLog.
const idBlockMax = 256

// stored is the record that the first publish with a message id has appended,
// and the log time at which the id expires.
type stored struct {
	expires   op.LogMillis
	sequence  op.Sequence
	epoch     op.Epoch
	partition op.PartitionID
}

// keptID is a message id that is remembered for deduplication, with the record
// that it refers to.
type keptID struct {
	id op.MessageID
	stored
	user uint32 // the user whose share of the limit on message ids it counts against; 0: none
}

// idLog has all message ids that are kept for the same length of time, so they
// expire in the order in which they were added. It is never empty. An id in a
// block never changes, so a checkpoint only has to copy the list of blocks.
type idLog struct {
	blocks [][]keptID
	count  int
}

func (l *idLog) first() *keptID { return &l.blocks[0][0] }

// idTable has the message ids of all topics (queues.md, "Deduplication by id").
//
// Invariants:
//
//  1. An expired id is ignored. Sweep frees it, and neither Apply nor the
//     digest depends on when that happens.
//  2. For each id in logs, byID has the occurrence that expires last. fronts
//     has (earliest expiry, window) for each log.
type idTable struct {
	byID   map[op.MessageID]stored
	logs   map[uint32]*idLog // by dedup window in ms; the window 0 has the retry ids
	fronts pairSet
	count  int            // number of ids, without retry ids
	shares map[uint32]int // by user, the number of ids without retry ids
}

// find returns the record of an id that has not expired at now.
func (t *idTable) find(id op.MessageID, now op.LogMillis) (stored, bool) {
	s, ok := t.byID[id]
	return s, ok && now < s.expires
}

// remember stores id for the window and the user of the Publish o, so that a
// repeat is answered with the record a.
func (t *idTable) remember(id op.MessageID, o *op.Op, a *Append, now op.LogMillis) {
	// Log time is rounded down, so add one millisecond to guarantee the whole
	// window.
	expires := now + op.LogMillis(cmp.Or(o.WindowMillis, RetryIDMillis)) + 1
	t.add(o.WindowMillis, keptID{id, stored{expires, a.Sequence, a.LeaderEpoch, a.Partition}, o.IDUser})
	// Expired ids are at the front, so this evicts a live id only if all are
	// live. The outcome thus does not depend on Sweep (invariant 1).
	if o.WindowMillis == 0 && t.logs[0].count > RetryIDsMax {
		t.removeFirst(0)
	}
}

func (t *idTable) add(window uint32, k keptID) {
	if t.byID == nil {
		*t = idTable{byID: map[op.MessageID]stored{}, logs: map[uint32]*idLog{}, shares: map[uint32]int{}}
	}
	l := t.logs[window]
	if l == nil {
		l = &idLog{}
		t.logs[window] = l
		t.fronts.Add(keyValue{uint64(k.expires), uint64(window)})
	}
	if n := len(l.blocks); n == 0 || len(l.blocks[n-1]) >= idBlockMax {
		l.blocks = append(l.blocks, nil)
	}
	last := &l.blocks[len(l.blocks)-1]
	*last = append(*last, k)
	l.count++
	// An id that was reused after it expired can be in two logs, and loading
	// adds the logs by window and not by time. The later expiry must win. Two
	// offers of an id (rememberID) may expire together, and their order must
	// not matter either.
	old := t.byID[k.id]
	if cmp.Or(cmp.Compare(k.expires, old.expires), cmp.Compare(old.sequence, k.sequence), cmp.Compare(old.partition, k.partition)) > 0 {
		t.byID[k.id] = k.stored
	}
	t.addToShare(window, k.user, 1)
}

func (t *idTable) addToShare(window, user uint32, n int) {
	if window == 0 {
		return
	}
	t.count += n
	if t.shares[user] += n; t.shares[user] == 0 {
		delete(t.shares, user)
	}
}

// removeFirst forgets the oldest id of a log.
func (t *idTable) removeFirst(window uint32) {
	l := t.logs[window]
	k := *l.first()
	// If a later publish has reused the id, byID has that newer record, which
	// must stay.
	if t.byID[k.id] == k.stored {
		delete(t.byID, k.id)
	}
	t.addToShare(window, k.user, -1)
	l.count--
	l.blocks[0] = l.blocks[0][1:]
	if len(l.blocks[0]) == 0 {
		l.blocks[0] = nil
		l.blocks = l.blocks[1:]
	}
	if l.count > 0 && l.first().expires == k.expires {
		return
	}
	t.fronts.Remove(keyValue{uint64(k.expires), uint64(window)})
	if l.count > 0 {
		t.fronts.Add(keyValue{uint64(l.first().expires), uint64(window)})
		return
	}
	delete(t.logs, window)
	if len(t.logs) == 0 {
		*t = idTable{} // drop the maps, because a Go map does not shrink when it is emptied
	}
}

// sweep frees expired ids. It subtracts its visits from *left, and reports
// whether more work remains.
func (t *idTable) sweep(now op.LogMillis, left *int) (more bool) {
	for ; t.fronts.Len() > 0 && t.fronts.First().Key <= uint64(now); *left-- {
		if *left <= 0 {
			return true
		}
		t.removeFirst(uint32(t.fronts.First().Value))
	}
	return false
}

// idBlock is one block of an idLog, as a checkpoint stores it.
type idBlock struct {
	window uint32
	place  uint32 // the block's index among the blocks of its idLog
	ids    []keptID
}

// freeze returns a snapshot of all blocks of message ids, sorted by window and
// then by their order in the log.
func (t *idTable) freeze() (all []idBlock) {
	for front := range t.fronts.From(0) {
		for i, ids := range t.logs[uint32(front.Value)].blocks {
			all = append(all, idBlock{uint32(front.Value), uint32(i), ids})
		}
	}
	slices.SortFunc(all, compareIDBlocks)
	return all
}

func compareIDBlocks(a, b idBlock) int {
	return cmp.Or(cmp.Compare(a.window, b.window), cmp.Compare(a.place, b.place))
}

func (k *keptID) append(b []byte) []byte {
	b = putU64(putU64(append(b, k.id[:]...), uint64(k.expires)), uint64(k.sequence))
	return putU32(putU16(putU32(b, uint32(k.epoch)), uint16(k.partition)), k.user)
}

// walkIDs appends the message ids as of BeginCheckpoint to b, one record for
// each block, until b has limit bytes or the turn's work budget is used up.
func (c *checkpoint) walkIDs(b []byte, limit int) []byte {
	for ; len(c.ids) > 0 && c.visit(b, limit); c.ids = c.ids[1:] {
		x := c.ids[0]
		c.ids[0] = idBlock{}
		var at int
		b, at = beginRecord(b, tagMessageIDs)
		b = putU32(putU32(b, x.window), x.place)
		for i := range x.ids {
			b = x.ids[i].append(b)
		}
		b = endRecord(b, at)
		c.left -= len(x.ids) / pairsPerVisit
		c.counts[PieceLog][1]++
	}
	return b
}

// digest calls write with the ids that have not expired at now.
func (t *idTable) digest(now op.LogMillis, write func([]byte)) {
	var b []byte
	for _, x := range t.freeze() {
		b = b[:0]
		for i := range x.ids {
			if now < x.ids[i].expires {
				b = x.ids[i].append(putU32(b, x.window))
			}
		}
		write(b)
	}
}

// messageIDs loads a checkpoint record with one block of message ids. Blocks
// arrive in any order, so finishIDs sorts them and adds them to the table.
func (l *loader) messageIDs(r *table.Reader) {
	x := idBlock{window: r.U32(), place: r.U32()}
	for len(r.Rest) > 0 && !r.Bad {
		var k keptID
		copy(k.id[:], r.Take(len(k.id)))
		k.stored = stored{op.LogMillis(r.U64()), op.Sequence(r.U64()), op.Epoch(r.U32()), op.PartitionID(r.U16())}
		k.user = r.U32()
		x.ids = append(x.ids, k)
	}
	l.ids = append(l.ids, x)
}

func (l *loader) finishIDs() {
	slices.SortFunc(l.ids, compareIDBlocks)
	for _, x := range l.ids {
		for _, k := range x.ids {
			l.m.ids.add(x.window, k)
		}
	}
}

// check verifies that each idLog is ordered by expiry, and that the counts of
// the table are correct.
func (t *idTable) check() error {
	count, before := 0, idBlock{ids: []keptID{{}}}
	for _, x := range t.freeze() {
		last := op.LogMillis(0)
		if x.window == before.window {
			last = before.ids[len(before.ids)-1].expires
		}
		for _, k := range x.ids {
			if k.expires < last || k.sequence == 0 {
				return fmt.Errorf("machine: a message id of window %d is out of place", x.window)
			}
			last = k.expires
		}
		if x.window != 0 {
			count += len(x.ids)
		}
		before = x
	}
	if count != t.count || t.fronts.Len() != len(t.logs) {
		return fmt.Errorf("machine: %d message ids, %d counted", count, t.count)
	}
	return nil
}

// MessageIDs returns how many message ids are kept for deduplication in all,
// and how many of them belong to user. Retry ids are not counted. An expired id
// still counts until the next op is applied and Sweep has freed it.
func (v DuplicateView) MessageIDs(user uint32) (all, own int) {
	return v.m.ids.count, v.m.ids.shares[user]
}

// MessageIDExpiry returns the log time at which the next message id expires, or
// 0 if no id is kept.
func (v DuplicateView) MessageIDExpiry() op.LogMillis {
	if v.m.ids.fronts.Len() == 0 {
		return 0
	}
	return op.LogMillis(v.m.ids.fronts.First().Key)
}

// StoredView is the record that a message id names.
type StoredView struct {
	Partition op.PartitionID
	Sequence  op.Sequence
	Epoch     op.Epoch
}

// Stored returns the record of an id that has not expired at now.
func (v DuplicateView) Stored(id op.MessageID, now op.LogMillis) (StoredView, bool) {
	s, ok := v.m.ids.find(id, now)
	return StoredView{s.partition, s.sequence, s.epoch}, ok
}

// FirstPublish returns the record with which to respond to a repeated publish
// that has the given message id and headers. window is the record that the
// producer's dedup window has for the publish, with a Sequence of 0 if it has
// none. byID reports that the result was found by the message id.
//
// The dedup window takes precedence, because the id may have expired and belong
// to a later message now. The window has no record for a new producer sequence.
// Nor has it one for a publish that was itself a duplicate, by id, of a record
// in another partition.
func (v DuplicateView) FirstPublish(window StoredView, id op.MessageID, headers []byte, now op.LogMillis) (first StoredView, byID bool) {
	if window.Sequence != 0 {
		return window, false
	}
	if first, ok := v.StoredFor(id, headers, now); ok {
		return first, true
	}
	return window, false
}
