package machine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// Retry ids are kept for RetryIDMillis, and only the last RetryIDsMax of them.
// Apply depends on both, so they never change.
const (
	RetryIDMillis = 120_000
	RetryIDsMax   = 1 << 19
)

// idBlockMax is the most ids of a block.
const idBlockMax = 256

// stored locates the record of the first publish with an id.
type stored struct {
	expires   op.LogMillis
	sequence  op.Sequence
	epoch     op.Epoch
	partition op.PartitionID
}

// keptID is a message id that is remembered.
type keptID struct {
	id op.MessageID
	stored
	user uint32 // the user whose share it counts against; 0: none
}

// idLog has the ids that are kept for one length of time. So they expire in the
// order in which they came. It is never empty. An id in a block never changes,
// so a checkpoint needs only a copy of the list of blocks.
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
//     digest depend on when.
//  2. byID has the newest of each id in the logs. fronts has the first expiry
//     of each log, and its window.
type idTable struct {
	byID   map[op.MessageID]stored
	logs   map[uint32]*idLog // by window; 0: the retry ids
	fronts pairSet
	count  int            // without retry ids
	shares map[uint32]int // likewise, by user
}

// find returns the record of an id that has not expired at now.
func (t *idTable) find(id op.MessageID, now op.LogMillis) (stored, bool) {
	s, ok := t.byID[id]
	return s, ok && now < s.expires
}

// remember keeps the id of a Publish that has appended a record.
func (t *idTable) remember(o *op.Op, a *Append, now op.LogMillis) {
	expires := now + op.LogMillis(cmp.Or(o.WindowMillis, RetryIDMillis)) + 1
	t.add(o.WindowMillis, keptID{o.ID, stored{expires, a.Sequence, a.LeaderEpoch, a.Partition}, o.IDUser})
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
	if k.expires > t.byID[k.id].expires {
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
		*t = idTable{} // a map keeps its memory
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

// idBlock is a block of a log, in a checkpoint.
type idBlock struct {
	window uint32
	place  uint32 // among the blocks of its log
	ids    []keptID
}

// freeze returns all blocks as they are now, in the order of windows.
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

// walkIDs encodes the blocks that were frozen at BeginCheckpoint.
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

// messageIDs reads a block. finish adds the blocks in their order.
func (l *loader) messageIDs(r *reader) {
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

// check verifies the invariants.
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

// MessageIDs returns how many ids are kept, without retry ids, and how many of
// them are a user's. One that has expired counts until the next op is applied
// and Sweep has freed it.
func (v View) MessageIDs(user uint32) (all, own int) { return v.m.ids.count, v.m.ids.shares[user] }

// MessageIDExpiry returns when the first id expires, 0 if none is kept.
func (v View) MessageIDExpiry() op.LogMillis {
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
func (v View) Stored(id op.MessageID, now op.LogMillis) (StoredView, bool) {
	s, ok := v.m.ids.find(id, now)
	return StoredView{s.partition, s.sequence, s.epoch}, ok
}

// FirstPublish returns the record that answers a repeated publish with a
// message id. window is the record that the producer's dedup window names, with
// Sequence 0 if it names none. byID reports that the id supplied the record.
//
// The window wins, because the id may have expired and belong to a later
// message now. The window names no record for a new producer sequence, or for
// one that was itself a duplicate, by id, of a record in another partition.
func (v View) FirstPublish(window StoredView, id op.MessageID, now op.LogMillis) (first StoredView, byID bool) {
	if window.Sequence != 0 {
		return window, false
	}
	if first, ok := v.Stored(id, now); ok {
		return first, true
	}
	return window, false
}
