package machine

// This file frees the due times of messages that were given up. They no longer
// count towards max_delayed, and no longer keep retention from removing their
// records. A group that is made or reset later gets such a message at once.

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// delayReadersMax bounds the groups that are asked whether they still wait.
const delayReadersMax = 8

// freeDelay frees the due time of a cancelled job, unless another group waits
// for it.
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

// removeDelay makes a message due for all groups that have not come to it. It
// reports whether the message was still delayed.
func (m *Machine) removeDelay(key partitionKey, seq op.Sequence) bool {
	t := &m.delays
	s := t.pending[key]
	due := s.dueTime(seq)
	if due <= m.delayTime() { // Sweep moves those, at a time of its own
		return false
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	t.fronts.Remove(s.front(key))
	s.remove(dueMessage{seq, due})
	t.count--
	t.putBack(key, s)
	return true
}

// freeSettledDelays follows a purge, an expiry or a reset. It frees the due
// times below the floors of all groups. Without such an op they stay: a group
// that has merely begun behind a message has not given it up.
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

// freeDelaysTo frees the due times of a partition up to a sequence. They may be
// millions, so only the sets that are ordered by sequence lose them now.
func (m *Machine) freeDelaysTo(key partitionKey, to op.Sequence) {
	t := &m.delays
	s := t.pending[key]
	if s == nil || s.lowest().Sequence > to || m.settings.Version < op.VersionFifth {
		return
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	t.fronts.Remove(s.front(key))

	// Those that have just become due were not given up, and belong in the
	// history.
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

// freedDelays are pairs that a dueSet has lost from bySeq, and still has in
// byDue.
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
