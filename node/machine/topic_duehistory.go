package machine

import "github.com/mortarmq/mortarmq/node/op"

const (
	// dueHistoryMax limits the number of due times that are kept after they
	// have passed.
	dueHistoryMax = 1 << 18
	// thinShare limits the error from merging past due times (see thin): a
	// message appears younger than it is by at most 1/thinShare of its age.
	thinShare = 16
	// thinMin is the size of a partition's history up to which thin drops due
	// times instead of merging them. Merging reduces even a history of a
	// hundred years to fewer than this.
	thinMin = 1024
	// dueWalkMax bounds the due times that one NextDueAfter looks at.
	dueWalkMax = 32
)

// dueHistory keeps the due times that have passed, until their records are
// trimmed. Retention counts the age of a delayed message from its due time. A
// reset to a time uses them to find the messages that were not due yet at that
// time.
//
// Only the leader reads it, to plan ops. It is in checkpoints, but neither
// Apply nor the digest depend on it.
//
// Invariant: no dueSet is empty, sizes has a pair for each, and count is the
// sum of their messages.
type dueHistory struct {
	past    map[partitionKey]*pastDueSet
	sizes   pairSet // orders the partitions by their numbers of past due times, the largest first
	trimmed pairSet // partitions that may have due times of trimmed records
	count   int
	limit   int // dueHistoryMax, or less in tests
}

// pastDueSet is the history of one partition.
type pastDueSet struct {
	dueSet
	thinnedTo dueMessage // the position, by due time, at which thin continues
}

// pair returns a pairSet element whose Key is key, and whose Value encodes the
// partition k. partitionOf decodes it.
func (k partitionKey) pair(key uint64) keyValue {
	return keyValue{key, uint64(k.topic)<<16 | uint64(k.partition)}
}

// of returns the history of a partition, nil if it has none.
func (h *dueHistory) of(key partitionKey) *dueSet {
	if s := h.past[key]; s != nil {
		return &s.dueSet
	}
	return nil
}

// take removes the history of a partition and returns it. The caller changes it
// and calls put.
func (h *dueHistory) take(key partitionKey) *pastDueSet {
	s := h.past[key]
	if s == nil {
		return &pastDueSet{}
	}
	h.sizes.Remove(key.pair(^uint64(s.bySeq.Len())))
	h.count -= s.bySeq.Len()
	delete(h.past, key)
	return s
}

// put stores s, which take has returned, as the history of partition key again.
// It drops an empty history.
func (h *dueHistory) put(key partitionKey, s *pastDueSet) {
	if s.bySeq.Len() > 0 {
		h.sizes.Add(key.pair(^uint64(s.bySeq.Len())))
		h.count += s.bySeq.Len()
		h.past[key] = s
	}
}

// onTrim marks a partition, so that sweep drops the due times of its trimmed
// records.
func (h *dueHistory) onTrim(key partitionKey) {
	if h.past[key] != nil {
		h.trimmed.Remove(key.pair(0))
		h.trimmed.Add(key.pair(0))
	}
}

// sweep removes the due times of trimmed records. It then shrinks the largest
// history with thin until the total is within the limit. It subtracts its work
// from *left, and reports whether more work remains.
func (h *dueHistory) sweep(topics *topicTable, now delayTime, left *int) (more bool) {
	for ; h.trimmed.Len() > 0; *left-- {
		if *left <= 0 {
			return true
		}
		key := partitionOf(h.trimmed.First())
		s := h.take(key)
		if s.bySeq.Len() > 0 && s.lowest().Sequence <= topics.front(key).trimmed {
			s.remove(s.lowest())
		} else {
			h.trimmed.Remove(key.pair(0))
		}
		h.put(key, s)
	}
	for ; h.count > h.limit; *left -= 2 {
		if *left <= 0 {
			return true
		}
		key := partitionOf(h.sizes.First())
		s := h.take(key)
		s.thin(now)
		h.put(key, s)
	}
	return false
}

// thin takes one step towards making s smaller. It merges two due times that
// are close together relative to their age, and keeps the lower sequence with
// the later time. Retention then stops at that sequence until that time, so it
// removes neither message early.
func (s *pastDueSet) thin(now delayTime) {
	if s.bySeq.Len() <= thinMin {
		// The largest history is small, so hundreds of partitions share the
		// limit. This one may have no two times that are close enough to merge,
		// so drop the oldest.
		s.remove(s.earliest())
		return
	}
	a, _ := s.after(s.thinnedTo)
	b, ok := s.after(a)
	switch {
	case a.Due == 0 || !ok:
		s.thinnedTo = dueMessage{}
	case b.Due-s.thinnedTo.Due > (now-b.Due)/thinShare:
		s.thinnedTo = a
	default:
		s.remove(a)
		s.remove(b)
		s.add(dueMessage{min(a.Sequence, b.Sequence), b.Due})
	}
}

// NextDueAfter looks for the first delayed message in [from, to] whose due time
// is later than after, a log time that may be negative. It examines only a few
// messages in one call. If it finds none, next is the sequence at which to
// continue, which is above to once the range is exhausted.
func (v RetentionView) NextDueAfter(t op.TopicID, p op.PartitionID, from, to op.Sequence, after int64) (next op.Sequence, found bool) {
	key := partitionKey{t, p}
	pending, past := v.m.delays.pending[key], v.m.delays.history.of(key)
	for range dueWalkMax {
		d := pending.atOrAbove(from)
		if x := past.atOrAbove(from); x.Sequence < d.Sequence {
			d = x
		}
		if d.Sequence > to {
			return to + 1, false
		}
		v.m.work.Visit(1)
		if int64(d.Due)-int64(v.m.View().Delays().Downtime()) > after {
			return d.Sequence, true
		}
		from = d.Sequence + 1
	}
	return from, false
}
