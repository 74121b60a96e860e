package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// ages remembers the timestamp of the oldest unsettled message of each
// partition of a group, as of the last QueryStats. The message may have to be
// read from disk first. If the floor moves on meanwhile, the message remembered
// is older than the oldest one.
//
// A walk over all groups puts what is still needed into known. At its end known
// becomes before, so partitions that are gone or settled drop out. Of walks
// that overlap, only the first to end does that.
type ages struct {
	known, before map[ageKey]oldestMessage
	walks         uint64 // that have replaced before
}

const (
	// ageReadsMax bounds the reads that one query begins at once.
	ageReadsMax = 64
	// agesPause is how long a query that waits for reads is left alone, because
	// each look at it walks over all groups.
	agesPause = 20 * clock.Millisecond
)

// ageKey names a partition of a group. Groups that have not moved from where
// they began share a key, with topic and start in place of the group. So ages
// take memory where something happened, as cursors do.
type ageKey struct {
	start      int64
	generation op.Generation
	topic      op.TopicID
	group      op.GroupID
	partition  uint16
	ready      uint16 // 1 for the oldest ready message, and from 2 on for that of a priority
}

// agedMessage is a message whose age is wanted. Its sequence is 0 if there is
// none.
type agedMessage struct {
	key ageKey
	seq op.Sequence
}

type oldestMessage struct {
	seq       op.Sequence
	timestamp uint64
}

func (i *Inspector) keyOf(g *machine.GroupView, p op.PartitionID, c *machine.CursorView) ageKey {
	generation := i.view.Generation(g.Topic)
	if int64(c.Floor) == c.Start && c.Deferred == 0 {
		return ageKey{start: c.Start, generation: generation, topic: g.Topic, partition: uint16(p)}
	}
	return ageKey{generation: generation, topic: g.Topic, group: g.ID, partition: uint16(p)}
}

func (a *ages) find(key ageKey) (m oldestMessage, ok bool) {
	if m, ok = a.known[key]; !ok {
		m, ok = a.before[key]
	}
	return m, ok
}

// updateAges brings the ages of the groups asked for up to date, as far as this
// turn may. It returns true at the end. Then w.ages says whether no age is
// missing whose message is being read.
func (i *Inspector) updateAges(f statsFilter, w *Wait, a *Answer) bool {
	if w.after == 0 {
		w.ages, w.reads, w.walks = true, 0, i.ages.walks
	}
	for g, ok := i.view.NextGroup(op.GroupID(w.after)); ok; g, ok = i.view.NextGroup(g.ID) {
		if i.yield(w, a) {
			return false
		}
		w.after = uint16(g.ID)
		if !f.hasGroup(g) {
			continue
		}
		i.view.Work().Visit(int(g.Partitions))
		for p := range op.PartitionID(g.Partitions) {
			c, _ := i.view.Cursor(g.ID, p)
			unsettled, ready := i.oldest(&g, p, &c)
			w.ages = i.updateAge(unsettled, w) && w.ages
			w.ages = i.updateAge(ready, w) && w.ages
			if g.Shared && c.Unsettled > 0 {
				for _, jobs := range i.byPriority(&g, p) {
					w.ages = i.updateAge(jobs.oldest, w) && w.ages
				}
			}
		}
	}
	if f == (statsFilter{}) && w.walks == i.ages.walks {
		i.ages = ages{known: map[ageKey]oldestMessage{}, before: i.ages.known, walks: w.walks + 1}
	}
	return true
}

// oldest returns the oldest unsettled message of a partition that is not
// delayed, and in a shared group the oldest ready one.
func (i *Inspector) oldest(g *machine.GroupView, p op.PartitionID, c *machine.CursorView) (unsettled, ready agedMessage) {
	unsettled = agedMessage{i.keyOf(g, p, c), i.backlog(g, p, c).Oldest}
	if g.Shared && c.Unsettled > 0 {
		key := ageKey{generation: i.view.Generation(g.Topic), topic: g.Topic, group: g.ID, partition: uint16(p), ready: 1}
		counts := i.view.Counts(g.ID, p, i.source.LogTime())
		ready = agedMessage{key, counts.OldestReady}
		// With priorities or fairness, the jobs in flight may have overtaken
		// older ones.
		for _, seq := range [...]op.Sequence{counts.OldestReady, counts.OldestBlocked} {
			if seq != 0 && seq < unsettled.seq {
				unsettled.seq = seq
			}
		}
	}
	return unsettled, ready
}

// updateAge brings one age up to date. It returns false when there is none yet
// because the message is being read.
func (i *Inspector) updateAge(m agedMessage, w *Wait) bool {
	key, seq := m.key, m.seq
	if seq == 0 {
		return true
	}
	known, ok := i.ages.known[key]
	if !ok {
		if known, ok = i.ages.before[key]; ok {
			i.ages.known[key] = known
		}
	}
	if ok && known.seq == seq || w.reads >= ageReadsMax {
		return true
	}
	rec, found := i.source.Record(key.topic, op.PartitionID(key.partition), seq)
	switch found {
	case session.LookupHit:
		i.ages.known[key] = oldestMessage{seq, rec.Timestamp}
	case session.LookupPending:
		w.reads++
		return ok
	default: // it cannot be read: the answer has no age for it
		delete(i.ages.known, key)
		delete(i.ages.before, key)
	}
	return true
}

// backlog returns which of a cursor's unsettled messages wait for their delay.
func (i *Inspector) backlog(g *machine.GroupView, p op.PartitionID, c *machine.CursorView) machine.Backlog {
	if c.Unsettled == 0 {
		return machine.Backlog{}
	}
	return i.view.Backlog(g.ID, p, i.source.LogTime())
}

// age returns how old a message is, in ms, if that is known.
func (i *Inspector) age(wanted agedMessage) (ageMillis uint64, known bool) {
	if wanted.seq == 0 {
		return 0, false
	}
	m, ok := i.ages.find(wanted.key)
	if now := uint64(i.source.Now().Wall); ok && now > m.timestamp {
		return now - m.timestamp, true
	}
	return 0, ok
}
