package machine

import "github.com/mortarmq/mortarmq/node/op"

const (
	// dueHistoryMax bounds the due times that are kept after they have passed.
	dueHistoryMax = 1 << 18
	// thinShare bounds the error of thinning: a message seems at most
	// 1/thinShare younger than it is.
	thinShare = 16
	// thinMin is more than the due times that remain after thinning a history
	// of a hundred years.
	thinMin = 1024
	// dueWalkMax bounds the due times that one NextDueAfter looks at.
	dueWalkMax = 32
)

// dueHistory keeps due times that have passed, until their records are trimmed.
// Retention counts the age of a message from there, and a reset to a time finds
// the messages that were not due then.
//
// Only the leader reads it, to plan ops. It is in checkpoints, but neither
// Apply nor the digest depend on it.
//
// Invariant: no dueSet is empty, sizes has a pair for each, and count is the
// sum of their messages.
type dueHistory struct {
	past    map[partitionKey]*pastDueSet
	sizes   pairSet // the largest dueSet first
	trimmed pairSet // partitions that may have due times of trimmed records
	count   int
	limit   int // dueHistoryMax, or less in tests
}

// pastDueSet is the history of one partition.
type pastDueSet struct {
	dueSet
	thinnedTo dueMessage // where thinning continues
}

// pair returns a set element that has the given key, and k as its value.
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

// put puts back what take has returned.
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

// sweep removes the due times of trimmed records, and then thins the largest
// history until the total is within the limit. It subtracts its visits from
// *left, and reports whether more work remains.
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

// thin takes one step towards fewer due times. Two that are close for their age
// become one, with the lower sequence and the later time. Retention stops at
// that sequence until that time, so it takes neither message early.
func (s *pastDueSet) thin(now delayTime) {
	if s.bySeq.Len() <= thinMin {
		// Hundreds of partitions share the limit, and there may be no two that
		// are close.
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

// NextDueAfter looks for the first delayed message in [from, to] that is or was
// due after a log time, which may be below 0. It looks at a few messages only.
// If it finds none, next is where the search continues: above to at its end.
func (v View) NextDueAfter(t op.TopicID, p op.PartitionID, from, to op.Sequence, after int64) (next op.Sequence, found bool) {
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
		if int64(d.Due)-int64(v.Downtime()) > after {
			return d.Sequence, true
		}
		from = d.Sequence + 1
	}
	return from, false
}
