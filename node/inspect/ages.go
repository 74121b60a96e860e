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
	// ageReadsMax bounds the reads that one query begins in a turn.
	ageReadsMax = 64
	// awaitedMax bounds the ages that it waits for.
	awaitedMax = 1 << 13
	// agesPause is how long a query that waits for reads is left alone, because
	// each look at it walks over all groups.
	agesPause = 20 * clock.Millisecond
	// walksMax is how long a query begins further walks that take several
	// turns, or lack many ages. A later query has the ages that it leaves out.
	walksMax = 250 * clock.Millisecond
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
	undelayed  bool   // the oldest message that had no delay
}

// agedMessage is a message whose age is wanted. Its sequence is 0 if there is
// none.
type agedMessage struct {
	key ageKey
	seq op.Sequence
}

// awaitedAges are the messages whose ages a query waits for.
type awaitedAges map[agedMessage]bool

// len may be called on nil.
func (a *awaitedAges) len() int {
	if a == nil {
		return 0
	}
	return len(*a)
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

// dueAge returns the longest time that a message of a partition has been due,
// in ms, if that is known.
func (i *Inspector) dueAge(key ageKey, overdue machine.Overdue, w *Wait) (ageMillis uint64, known bool) {
	key.undelayed = true
	ageMillis, known = i.age(agedMessage{key, overdue.Undelayed}, w)
	return max(ageMillis, uint64(overdue.Millis)), known || overdue.Delayed
}

// backlog returns which of a cursor's unsettled messages wait for their delay.
func (i *Inspector) backlog(g *machine.GroupView, p op.PartitionID, c *machine.CursorView) machine.Backlog {
	if c.Unsettled == 0 {
		return machine.Backlog{}
	}
	return i.view.Backlog(g.ID, p, i.source.LogTime())
}

// await notes that the age of a message is missing. A query waits only for
// those that its first walk has missed: busy groups always have another one.
func (w *Wait) await(m agedMessage) {
	if w.awaited == nil {
		w.awaited = &awaitedAges{}
	}
	if w.statsPause == 0 && w.awaited.len() < awaitedMax {
		(*w.awaited)[m] = true
	}
	w.ages = w.ages && !(*w.awaited)[m]
}

// age returns how old a message is, in ms, if that is known.
func (i *Inspector) age(wanted agedMessage, w *Wait) (ageMillis uint64, known bool) {
	key, seq := wanted.key, wanted.seq
	if seq == 0 {
		return 0, false
	}
	m, known := i.ages.known[key]
	if !known {
		m, known = i.ages.before[key]
	}
	// Later walks keep their reads for the ages that are missing.
	if m.seq != seq && w.reads < ageReadsMax && (!known || w.awaited.len() < ageReadsMax || w.statsPause == 0) {
		switch rec, found := i.source.Record(key.topic, op.PartitionID(key.partition), seq); found {
		case session.LookupHit:
			m, known = oldestMessage{seq, rec.Timestamp}, true
		case session.LookupPending:
			w.reads++
		default: // it cannot be read: the answer has no age for it
			delete(i.ages.known, key)
			delete(i.ages.before, key)
			return 0, false
		}
	}
	if !known {
		w.await(wanted)
		return 0, false
	}
	i.ages.known[key] = m
	now := uint64(i.source.Now().Wall)
	return now - min(now, m.timestamp), true
}
