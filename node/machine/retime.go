package machine

// This file has the delayed messages that were published with a time. They have
// a due time like all others. The time of the wall clock is kept beside it. So
// a Retime can compute the due time again when delay time has fallen behind, as
// it has in a restored backup (broker.md, "Delayed messages").

import (
	"iter"

	"github.com/mortarmq/mortarmq/node/op"
)

// tagTimes is a record of the log checkpoint like tagDelayed, with Unix ms in
// place of due times.
const tagTimes byte = 72

// retimeTolerance is by how many ms a due time may differ from its time of the
// wall clock without a Retime.
const retimeTolerance = 1000

// timeOf returns the element of times for a message, if it has one.
func (s *dueSet) timeOf(seq op.Sequence) (keyValue, bool) {
	p, ok := s.times.Ceiling(keyValue{Key: uint64(seq)})
	return p, ok && p.Key == uint64(seq)
}

// dueAt returns the due time of a message that is appended with a time, and the
// given due time by its delay. It shares that of its predecessor with the same
// time, or rounding could let it overtake.
func (s *dueSet) dueAt(seq op.Sequence, at uint64, byDelay, now delayTime) delayTime {
	if before := s.dueTime(seq - 1); before > now && before > byDelay && before-byDelay <= retimeTolerance {
		if p, ok := s.timeOf(seq - 1); ok && p.Value == at {
			return before
		}
	}
	return byDelay
}

// retime applies a Retime. A message that is due stays so.
func (m *Machine) retime(o *op.Op) {
	key, now := partitionKey{o.Topic, o.Partition}, m.delayTime()
	s := m.delays.pending[key]
	if s == nil {
		return
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	m.delays.fronts.Remove(s.front(key))
	readers := m.topics.readers(o.Topic)
	for seq := o.Sequence; ; seq++ {
		p, ok := s.times.Ceiling(keyValue{Key: uint64(seq)})
		if seq = op.Sequence(p.Key); !ok || seq > o.Cut {
			break
		}
		before, due := s.dueTime(seq), now.add(op.LogMillis(p.Value-min(p.Value, o.At))+1)
		if before <= now {
			continue
		}
		s.remove(dueMessage{seq, before})
		s.add(dueMessage{seq, due})
		s.times.Add(p)
		for _, id := range readers {
			if g := m.groups.byID[id]; g.hasDeferred(o.Partition, dueMessage{seq, before}) {
				m.setDeferredDue(g, o.Partition, dueMessage{seq, due})
			}
		}
		m.work.Visit(1 + len(readers))
	}
	m.delays.fronts.Add(s.front(key))
}

// hasDeferred reports whether the group has deferred a message to this time.
func (g *group) hasDeferred(p op.PartitionID, d dueMessage) bool {
	c := g.cursors.Find(p)
	return c != nil && c.deferred != nil && c.deferred.dueTime(d.Sequence) == d.Due
}

// setDeferredDue gives a delayed message of a group another due time.
func (m *Machine) setDeferredDue(g *group, p op.PartitionID, d dueMessage) {
	if g.shared == nil {
		m.changeCursor(g, p).deferred.setDue(d.Sequence, d.Due)
		return
	}
	q := m.changeQueue(g, p)
	tag, tagged := q.tagOf(d.Sequence)
	s, deferred := q.open(tag.key), q.c.deferred
	q.removeDelayed(s, d.Sequence)
	q.c.deferred = deferred // as in retag
	q.addDelayed(s, d, tag, tagged)
	q.close(s)
}

// Retimes returns the ops that make messages due at their times, given that the
// wall clock reads wall at the delay time now. It judges a partition by its
// last such message, which the last of its ops takes. So a crash between two
// ops is noticed.
func (v View) Retimes(now op.LogMillis, wall uint64) iter.Seq[op.Op] {
	return func(yield func(op.Op) bool) {
		for front := range v.m.delays.fronts.From(0) {
			key := partitionOf(front)
			s := v.m.delays.pending[key]
			if s.times.Len() == 0 {
				continue
			}
			last := s.times.Blocks()[len(s.times.Blocks())-1].Last()
			if off := int64(s.dueTime(op.Sequence(last.Key))-delayTime(now)) - int64(last.Value-wall); max(off, -off) <= retimeTolerance {
				continue
			}
			size := max(1, DeferMax/(1+len(v.m.topics.readers(key.topic))))
			for _, block := range s.times.Blocks() {
				for rest := block.Pairs; len(rest) > 0; rest = rest[min(size, len(rest)):] {
					first, last := op.Sequence(rest[0].Key), op.Sequence(rest[min(size, len(rest))-1].Key)
					if !yield(op.Op{Kind: op.KindRetime, Topic: key.topic, Partition: key.partition, Sequence: first, Cut: last, At: wall}) {
						return
					}
				}
			}
		}
	}
}

// digestTimes appends the times of the messages that are due after now. s may
// be nil.
func (s *dueSet) digestTimes(b []byte, now delayTime) []byte {
	if s == nil {
		return b
	}
	for p := range s.times.From(0) {
		if s.dueTime(op.Sequence(p.Key)) > now {
			b = putU64(putU64(b, p.Key), p.Value)
		}
	}
	return b
}

// loadedTimes is a record of times. Its due times may come later.
type loadedTimes struct {
	key   partitionKey
	pairs []keyValue
}

func (l *loader) times(r *reader) {
	id, p := r.ids()
	x := loadedTimes{key: partitionKey{op.TopicID(id), p}}
	for len(r.b) > 0 && !r.bad {
		x.pairs = append(x.pairs, keyValue{r.u64(), r.u64()})
	}
	l.loadedTimes = append(l.loadedTimes, x)
}

// finishTimes keeps the times of the messages that are not due yet.
func (l *loader) finishTimes() {
	for _, x := range l.loadedTimes {
		s := l.m.delays.pending[x.key]
		for _, p := range x.pairs {
			if s.dueTime(op.Sequence(p.Key)) != 0 && !s.times.Has(p) {
				s.times.Add(p)
			}
		}
	}
}
