package machine

import (
	"iter"
	"math"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// DeferMax limits the number of messages that one Defer op handles.
const DeferMax = 512

// Delayed is a message that was published with a delay.
type Delayed struct {
	Sequence op.Sequence
	Due      op.LogMillis
}

// dueMessage is the machine's internal form of Delayed. Its due time is always
// in delay time.
type dueMessage struct {
	Sequence op.Sequence
	Due      delayTime
}

// dueSet is a set of delayed messages of one partition, ordered both by
// sequence and by due time.
type dueSet struct {
	bySeq pairSet // sequence, due time
	byDue pairSet // due time, sequence; may still have messages that freeDelaysTo has removed from bySeq
	times pairSet // sequence, Unix ms; only for messages that were published for a wall-clock time
}

func (s *dueSet) add(d dueMessage) {
	s.bySeq.Add(keyValue{uint64(d.Sequence), uint64(d.Due)})
	s.byDue.Add(keyValue{uint64(d.Due), uint64(d.Sequence)})
}

func (s *dueSet) remove(d dueMessage) {
	s.bySeq.Remove(keyValue{uint64(d.Sequence), uint64(d.Due)})
	s.byDue.Remove(keyValue{uint64(d.Due), uint64(d.Sequence)})
	if p, ok := s.timeOf(d.Sequence); ok {
		s.times.Remove(p)
	}
}

// setDue gives a message of the dueSet another due time.
func (s *dueSet) setDue(seq op.Sequence, due delayTime) {
	if before := s.dueTime(seq); before != due {
		s.remove(dueMessage{seq, before})
		s.add(dueMessage{seq, due})
	}
}

// dueTime returns when a message is due, 0 if s is nil or does not have it.
func (s *dueSet) dueTime(seq op.Sequence) delayTime {
	if s == nil {
		return 0
	}
	if p, ok := s.bySeq.Ceiling(keyValue{Key: uint64(seq)}); ok && p.Key == uint64(seq) {
		return delayTime(p.Value)
	}
	return 0
}

// isFreed reports whether seq, taken from s.byDue, is a leftover that
// freeDelaysTo has already removed from s.bySeq. Leftovers are below all
// remaining sequences. s must not be empty.
func (s *dueSet) isFreed(seq op.Sequence) bool { return seq < s.lowest().Sequence }

// earliest returns the message that is due first. s is not empty.
func (s *dueSet) earliest() dueMessage {
	p := s.byDue.First()
	return dueMessage{op.Sequence(p.Value), delayTime(p.Key)}
}

// lowest returns the message with the lowest sequence. s is not empty.
func (s *dueSet) lowest() dueMessage {
	p := s.bySeq.First()
	return dueMessage{op.Sequence(p.Key), delayTime(p.Value)}
}

// after returns the message that follows d by due time, and then by sequence.
func (s *dueSet) after(d dueMessage) (dueMessage, bool) {
	p, ok := s.byDue.Ceiling(keyValue{uint64(d.Due), uint64(d.Sequence) + 1})
	return dueMessage{op.Sequence(p.Value), delayTime(p.Key)}, ok
}

// atOrAbove returns the message with the lowest sequence at or above seq. If
// there is none, or s is nil, the result has the sequence math.MaxUint64.
func (s *dueSet) atOrAbove(seq op.Sequence) dueMessage {
	if s != nil {
		if p, ok := s.bySeq.Ceiling(keyValue{Key: uint64(seq)}); ok {
			return dueMessage{op.Sequence(p.Key), delayTime(p.Value)}
		}
	}
	return dueMessage{Sequence: math.MaxUint64}
}

// delayTable has the due times of all messages that are not due yet (broker.md,
// "Delayed messages"). The times are in delay time, which is log time plus
// downtime. So are the due times of deferred messages, and those in dueHistory.
//
// Invariants:
//
//  1. A message that is already due is ignored here. Sweep moves it to the
//     history, and neither Apply nor the digest depends on when that happens.
//  2. No dueSet is empty. fronts has the earliest due time of each.
type delayTable struct {
	pending  map[partitionKey]*dueSet
	fronts   pairSet
	count    int // messages in pending
	deferred int // messages that groups have deferred
	history  dueHistory
	freed    []freedDelays
	downtime op.LogMillis // the sum of all Downtime ops
	credited op.LogMillis // the offset of retry time: downtime since format 6, plus the age of restored backups
}

// front returns the element of delayTable.fronts for s, the dueSet of partition
// key: its earliest due time and the partition.
func (s *dueSet) front(key partitionKey) keyValue {
	return key.pair(uint64(s.earliest().Due))
}

// partitionOf decodes the partition from front, a set element that
// partitionKey.pair has built.
func partitionOf(front keyValue) partitionKey {
	return partitionKey{op.TopicID(front.Value >> 16), op.PartitionID(front.Value)}
}

func (t *delayTable) add(key partitionKey, d dueMessage) {
	s := t.pending[key]
	isFront := s == nil || d.Due < s.earliest().Due
	if s == nil {
		s = &dueSet{}
		t.pending[key] = s
	} else if isFront {
		t.fronts.Remove(s.front(key))
	}
	s.add(d)
	t.count++
	if isFront {
		t.fronts.Add(s.front(key))
	}
}

// removeAll forgets the due times of a partition.
func (t *delayTable) removeAll(key partitionKey) {
	t.history.take(key)
	if s := t.pending[key]; s != nil {
		t.fronts.Remove(s.front(key))
		t.count -= s.bySeq.Len()
		delete(t.pending, key)
	}
}

// sweep moves the due times that have passed from t.pending to t.history. It
// subtracts its work from *left, and reports whether more work remains.
func (t *delayTable) sweep(topics *topicTable, now delayTime, left *int) (more bool) {
	// The history of past due times is swept first, so it exceeds its size
	// limit by at most what one turn adds.
	if t.history.sweep(topics, now, left) || t.sweepFreed(left) {
		return true
	}
	for t.count > 0 && t.fronts.First().Key <= uint64(now) {
		if *left <= 0 {
			return true
		}
		key := partitionOf(t.fronts.First())
		s := t.pending[key]
		t.fronts.Remove(s.front(key))
		t.moveToHistory(topics, key, now, left)
		t.putBack(key, s)
	}
	return t.history.count > t.history.limit
}

// moveToHistory moves the messages of partition key that are due at now from
// pending to the history, until the work budget *left is used up. The caller
// must have removed the partition from fronts, and must call putBack
// afterwards.
func (t *delayTable) moveToHistory(topics *topicTable, key partitionKey, now delayTime, left *int) {
	s, past, trimmed := t.pending[key], t.history.take(key), topics.front(key).trimmed
	for ; *left > 0 && s.bySeq.Len() > 0 && s.earliest().Due <= now; *left -= 2 {
		d := s.earliest()
		if !s.isFreed(d.Sequence) {
			t.count--
			// Only retention and resets read the history, and neither needs a
			// record that is already trimmed.
			if d.Sequence > trimmed {
				past.add(d)
			}
		}
		s.remove(d)
	}
	t.history.put(key, past)
}

// putBack adds s to fronts again after a change, or deletes s if it has become
// empty.
func (t *delayTable) putBack(key partitionKey, s *dueSet) {
	if s.bySeq.Len() == 0 {
		delete(t.pending, key)
	} else {
		t.fronts.Add(s.front(key))
	}
}

// delay stores the due time of the record that the Publish o has appended. Log
// time is rounded down, so one millisecond is added to guarantee the whole
// delay.
func (m *Machine) delay(o *op.Op, res *Result) {
	due := m.delayTime().add(op.LogMillis(min(o.DelayMillis, wire.MaxPubDelayMillis)) + op.LogMillis(o.LongDelayMillis) + 1)
	key := partitionKey{o.Topic, o.Partition}
	if o.At != 0 {
		due = m.delays.pending[key].dueAt(res.Sequence, o.At, due, m.delayTime())
	}
	res.Due = m.logTimeOfDelay(due)
	m.delays.add(key, dueMessage{res.Sequence, due})
	if o.At != 0 {
		m.delays.pending[key].times.Add(keyValue{uint64(res.Sequence), o.At})
	}
}

// deferred holds the messages that a cursor has moved past without delivering
// them, because they were not due or because a shared group has indexed them.
// They stay until their first delivery. It is never empty: cursor.deferred is
// nil instead.
type deferred struct {
	dueSet        // the messages that have a due time
	runs   runSet // the indexed jobs that have no due time
	// entries has (sequence, slab index) for the cursor's ledger entries, at
	// least for all above the lowest deferred message. When a deferred message
	// is delivered, it tells where the new entry belongs in the cursor's sorted
	// list.
	entries pairSet
}

// len returns the number of messages. d may be nil.
func (d *deferred) len() int {
	if d == nil {
		return 0
	}
	return d.bySeq.Len() + d.runs.jobs
}

// delayed returns the number of messages in the dueSet. d may be nil.
func (d *deferred) delayed() int {
	if d == nil {
		return 0
	}
	return d.bySeq.Len()
}

// has reports whether a message is deferred. d may be nil.
func (d *deferred) has(seq op.Sequence) bool {
	return d != nil && seq != math.MaxUint64 && d.atOrAbove(seq).Sequence == seq
}

// atOrAbove returns the lowest deferred message at or above seq, whether it is
// delayed or in a run. A message in a run has a Due of 0. If there is none, the
// result has the sequence math.MaxUint64.
func (d *deferred) atOrAbove(seq op.Sequence) dueMessage {
	first := d.dueSet.atOrAbove(seq)
	if r, ok := d.runs.from(seq); ok && r.first < first.Sequence {
		return dueMessage{Sequence: max(r.first, seq)}
	}
	return first
}

// lowest returns the message with the lowest sequence.
func (d *deferred) lowest() dueMessage { return d.atOrAbove(0) }

// hasEntriesFrom reports whether d.entries is known to list all of the cursor's
// ledger entries at or above seq.
func (d *deferred) hasEntriesFrom(seq op.Sequence) bool {
	return seq >= d.lowest().Sequence || d.entries.Len() > 0 && uint64(seq) >= d.entries.First().Key
}

// deferRun applies a Defer op. It moves a cursor past messages that were not
// due when the leader reached them. A message that has become due since then is
// deferred with the current time as its due time.
func (m *Machine) deferRun(o *op.Op, res *Result) {
	g := m.checkOwnership(o, res)
	if g == nil {
		return
	}
	c := m.changeCursor(g, o.Partition)
	s := m.delays.pending[partitionKey{g.topic, o.Partition}]
	end := min(o.Sequence+op.Sequence(min(o.Count, DeferMax)), m.topics.lastSeq(g.topic, o.Partition)+1)
	for ; o.Sequence <= c.next && c.next < end; m.moveTo(g, o.Partition, c, c.next+1) {
		due := max(s.dueTime(c.next), m.delayTime(), 1)
		m.delays.addDeferred(g, c, dueMessage{c.next, due})
		res.Count++
	}
	m.work.Visit(int(res.Count))
}

func (t *delayTable) addDeferred(g *group, c *cursor, d dueMessage) {
	if c.deferred == nil {
		c.deferred = &deferred{}
	}
	c.deferred.add(d)
	g.deferred++
	t.deferred++
}

// removeDeferred removes a message that the cursor has deferred.
func (t *delayTable) removeDeferred(g *group, c *cursor, seq op.Sequence) {
	c.deferred.remove(dueMessage{seq, c.deferred.dueTime(seq)})
	g.deferred--
	t.deferred--
	if c.deferred.len() == 0 {
		c.deferred = nil
	}
}

// clearDeferred removes all messages that the cursor has deferred.
func (t *delayTable) clearDeferred(g *group, c *cursor) {
	g.deferred -= c.deferred.delayed()
	t.deferred -= c.deferred.delayed()
	c.deferred = nil
}

// This section handles delayed messages that were published for a wall-clock
// time. They have a due time like all delayed messages, and the wall-clock time
// is stored too. So a Retime op can compute the due time again when delay time
// has fallen behind, as it has in a restored backup (broker.md, "Delayed
// messages").

// retimeTolerance is how many ms a message's due time may differ from the
// wall-clock time for which it was published, before the leader corrects it
// with a Retime op.
const retimeTolerance = 1000

// timeOf returns the element (sequence, Unix ms) of s.times for message seq, if
// it was published for a wall-clock time.
func (s *dueSet) timeOf(seq op.Sequence) (keyValue, bool) {
	p, ok := s.times.Ceiling(keyValue{Key: uint64(seq)})
	return p, ok && p.Key == uint64(seq)
}

// dueAt returns the due time for message seq, which is published for the
// wall-clock time at. That is normally byDelay, the time computed from its
// delay. If the previous message has the same wall-clock time and a slightly
// later due time, dueAt returns that one instead. Otherwise rounding could let
// the new message overtake it.
func (s *dueSet) dueAt(seq op.Sequence, at uint64, byDelay, now delayTime) delayTime {
	if before := s.dueTime(seq - 1); before > now && before > byDelay && before-byDelay <= retimeTolerance {
		if p, ok := s.timeOf(seq - 1); ok && p.Value == at {
			return before
		}
	}
	return byDelay
}

// retime applies a Retime op: it recomputes the due times of messages from the
// wall-clock times for which they were published. A message that is already due
// stays due.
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
		if seq = op.Sequence(p.Key); !ok || seq > o.Last {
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
			// If the group has deferred the message with another due time, for
			// example after a retry of the job, that time must stay.
			if g := m.groups.byID[id]; g.hasDeferred(o.Partition, dueMessage{seq, before}) {
				m.setDeferredDue(g, o.Partition, dueMessage{seq, due})
			}
		}
		m.work.Visit(1 + len(readers))
	}
	m.delays.fronts.Add(s.front(key))
}

// hasDeferred reports whether g has deferred message d.Sequence of partition p
// with exactly the due time d.Due.
func (g *group) hasDeferred(p op.PartitionID, d dueMessage) bool {
	c := g.cursors.Find(p)
	return c != nil && c.deferred != nil && c.deferred.dueTime(d.Sequence) == d.Due
}

// setDeferredDue changes the due time of d.Sequence, a delayed message that g
// has deferred in partition p, to d.Due.
func (m *Machine) setDeferredDue(g *group, p op.PartitionID, d dueMessage) {
	if g.shared == nil {
		m.changeCursor(g, p).deferred.setDue(d.Sequence, d.Due)
		return
	}
	q := m.changeQueue(g, p)
	tag, tagged := q.tagOf(d.Sequence)
	s, deferred := q.open(tag.key), q.c.deferred
	q.removeDelayed(s, d.Sequence)
	q.c.deferred = deferred // removing the last message sets this to nil, which would lose deferred.entries
	q.addDelayed(s, d, tag, tagged)
	q.close(s)
}

// Retimes returns the Retime ops that realign due times with the wall-clock
// times for which messages were published. wall is the wall clock in Unix ms at
// the delay time now. To decide whether a partition needs correction, it checks
// only the last message with a wall-clock time. The partition's last op
// corrects that message, so a crash between two ops is noticed.
func (v DelayView) Retimes(now op.LogMillis, wall uint64) iter.Seq[op.Op] {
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
			// Applying the op checks every group for each message, so a topic
			// with more groups gets smaller ops.
			size := max(1, DeferMax/(1+len(v.m.topics.readers(key.topic))))
			for _, block := range s.times.Blocks() {
				for rest := block.Pairs; len(rest) > 0; rest = rest[min(size, len(rest)):] {
					first, last := op.Sequence(rest[0].Key), op.Sequence(rest[min(size, len(rest))-1].Key)
					if !yield(op.Op{Kind: op.KindRetime, Topic: key.topic, Partition: key.partition, Sequence: first, Last: last, At: wall}) {
						return
					}
				}
			}
		}
	}
}

// This section frees the due times of delayed messages that no group will get
// any more, as after a cancel or a purge. These messages no longer count
// towards max_delayed, and no longer keep retention from removing their
// records. A group that is created or reset later gets them immediately.

// delayReadersMax is the most groups that a topic may have for the due times of
// its cancelled or purged messages to be freed early. Every group must be
// checked, so this limits the work.
const delayReadersMax = 8

// freeDelay frees the due time of the cancelled job seq, unless another group
// of the topic has not settled the message yet.
func (m *Machine) freeDelay(g *group, p op.PartitionID, seq op.Sequence) {
	readers := m.topics.readers(g.topic)
	if len(readers) > delayReadersMax {
		return
	}
	for _, id := range readers {
		if !m.View().Settled(id, p, seq) {
			return
		}
	}
	m.removeDelay(partitionKey{g.topic, p}, seq)
}

// endDelay makes a message due now. Retention counts its age from here, so a
// job that has waited long does not expire before a worker can take it.
func (m *Machine) endDelay(key partitionKey, seq op.Sequence) {
	if now := m.delayTime(); m.removeDelay(key, seq) && now > 0 {
		past := m.delays.history.take(key)
		past.add(dueMessage{seq, now})
		m.delays.history.put(key, past)
	}
}

// removeDelay deletes the due time of message seq, so that it is due for all
// groups whose cursors have not reached it. It reports whether the message was
// still delayed.
func (m *Machine) removeDelay(key partitionKey, seq op.Sequence) bool {
	t := &m.delays
	s := t.pending[key]
	due := s.dueTime(seq)
	if due <= m.delayTime() { // leave it to Sweep, so that the result does not depend on Sweep's progress
		return false
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	t.fronts.Remove(s.front(key))
	s.remove(dueMessage{seq, due})
	t.count--
	t.putBack(key, s)
	return true
}

// freeSettledDelays frees the due times of a partition's messages that lie at
// or below the ack floors of all groups. It is called only after a purge, an
// expiry or a reset. Otherwise the due times stay, because a group that merely
// started after a message has not discarded it.
func (m *Machine) freeSettledDelays(key partitionKey) {
	readers := m.topics.readers(key.topic)
	if m.delays.pending[key] == nil || len(readers) > delayReadersMax {
		return
	}
	floor := m.topics.lastSeq(key.topic, key.partition)
	for _, id := range readers {
		g := m.groups.find(id)
		if uint16(key.partition) >= g.partitions {
			return
		}
		c := g.cursor(key.partition)
		floor = min(floor, m.ledger.floor(&c))
	}
	m.freeDelaysTo(key, floor)
}

// freeDelaysTo frees the due times of a partition's messages up to the sequence
// to. There may be millions, so it cuts them only from the sets that are
// ordered by sequence. Sweep removes them from byDue later.
func (m *Machine) freeDelaysTo(key partitionKey, to op.Sequence) {
	t := &m.delays
	s := t.pending[key]
	if s == nil || s.lowest().Sequence > to || m.settings.Version < feature.LongDelays {
		return
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	t.fronts.Remove(s.front(key))

	// Messages that have just come due were not discarded, so their due times
	// belong in the history.
	left := DeferMax
	t.moveToHistory(&m.topics, key, m.delayTime(), &left)

	t.count -= s.bySeq.Len()
	blocks := s.bySeq.CutTo(uint64(to))
	t.count += s.bySeq.Len()
	s.times.CutTo(uint64(to))
	if s.bySeq.Len() > 0 && len(blocks) > 0 {
		t.freed = append(t.freed, freedDelays{key, s, blocks})
	}
	t.putBack(key, s)
	m.work.Visit(DeferMax - left + len(blocks)/container.BlockMax)
}

// freedDelays lists the elements that freeDelaysTo has cut from a dueSet's
// bySeq, and that Sweep still has to remove from its byDue.
type freedDelays struct {
	key    partitionKey
	from   *dueSet
	blocks []container.PairBlock
}

// sweepFreed removes freed due times from byDue. It subtracts its visits from
// *left, and reports whether more work remains.
func (t *delayTable) sweepFreed(left *int) (more bool) {
	for len(t.freed) > 0 {
		if *left <= 0 {
			return true
		}
		f := &t.freed[0]
		s := f.from
		// If the dueSet has since become empty or lost its topic, it is no
		// longer in pending, and needs no cleanup.
		if len(f.blocks) == 0 || t.pending[f.key] != s {
			*f, t.freed = freedDelays{}, t.freed[1:]
			*left--
			continue
		}
		t.fronts.Remove(s.front(f.key))
		b := &f.blocks[0]
		for ; len(b.Pairs) > 0 && *left > 0; b.Pairs, *left = b.Pairs[1:], *left-1 {
			s.byDue.Remove(keyValue{b.Pairs[0].Value, b.Pairs[0].Key})
		}
		if len(b.Pairs) == 0 {
			*b, f.blocks = container.PairBlock{}, f.blocks[1:]
		}
		t.putBack(f.key, s)
	}
	return false
}
