package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// selectedRangesMax bounds the ranges of redriven dead letters, and those of
// purged ones, that selections make in one partition. Each takes 16 bytes of
// the partition's record in a checkpoint. An op without a selection is exempt:
// it works in order, and begins a new range only after purged dead letters.
const selectedRangesMax = 1 << 14

const textScattered = "the selected dead letters of this partition lie in too many separate ranges: redrive or purge the others without a selection"

// purgedAheadBit is set in the first number of a range in a checkpoint if its
// dead letters were purged and not redriven.
const purgedAheadBit = 1 << 63

// mark adds the live dead letter that an op names to its partition's ranges in
// marks, or refuses.
func (m *Machine) mark(marks map[partitionKey]*deadLetterRanges, o *op.Op, res *Result) bool {
	key, s := partitionKey{o.Topic, o.Partition}, o.Sequence
	r := marks[key]
	if r == nil {
		r = &deadLetterRanges{}
	}
	selected := o.Cause == op.CauseSelected || o.Cause == op.CauseElsewhere || o.Cause == op.CauseFailedGroup
	if selected && len(r.ranges) >= selectedRangesMax && !r.has(s-1) && !r.has(s+1) {
		res.refuse(wire.CodeQuotaExceeded, textScattered)
		return false
	}
	m.checkpoint.savePartition(&m.topics, key, m.topics.partition(key))
	m.work.Copy(16 * (len(r.ranges) - r.find(s))) // the ranges behind it may move
	r.add(s)
	marks[key] = r
	return true
}

// purgeSelected records one dead letter as purged, if it is live.
func (m *Machine) purgeSelected(o *op.Op, res *Result) {
	if m.topics.deadLetterState(partitionKey{o.Topic, o.Partition}, o.Sequence) == DeadLetterLive && m.mark(m.topics.purgedAhead, o, res) {
		res.Count = 1
	}
}

// raisePurged moves p.purged up to s, and returns how many live dead letters it
// has passed.
func (m *Machine) raisePurged(key partitionKey, p *partition, s op.Sequence) uint64 {
	live := uint64(s-p.purged) - m.passPurgedAhead(key, s)
	if r := m.topics.redriven[key]; r != nil {
		m.work.Copy(16 * (len(r.ranges) - 1))
		r.fold(m.topics.front(key).trimmed)
		passed := r.countTo(s)
		live, r.passed = live-(passed-r.passed), passed
	}
	p.purged = s
	return live
}

// passPurgedAhead drops the marks of purged dead letters up to s, and returns
// how many they were.
func (m *Machine) passPurgedAhead(key partitionKey, s op.Sequence) uint64 {
	r := m.topics.purgedAhead[key]
	if r == nil {
		return 0
	}
	m.work.Copy(16 * len(r.ranges))
	n := r.countTo(s)
	if r.count -= n; r.count == 0 {
		delete(m.topics.purgedAhead, key)
		return n
	}
	r.ranges = slices.Clone(r.ranges[r.find(s+1):])
	r.ranges[0].from = max(r.ranges[0].from, s+1)
	return n
}

// findDestination returns the topic that a Redrive appends to, or refuses.
func (t *topicTable) findDestination(key partitionKey, res *Result) *topic {
	pair, dlq := t.find(key.topic)
	switch {
	case pair == nil:
		res.refuse(wire.CodeUnknownTopic, "the topic to redrive to was deleted")
	case dlq != 0:
		res.refuse(wire.CodeInvalidTopic, "a dead-letter topic accepts no publishes")
	case uint16(key.partition) >= pair.partitionCount:
		res.refuse(wire.CodeUnknownPartition, "the topic to redrive to has fewer partitions")
	default:
		return pair
	}
	return nil
}

// appendMarks appends the ranges of a partition to its record.
func (t *topicTable) appendMarks(b []byte, key partitionKey) []byte {
	var redriven, purged []seqRange
	if r := t.redriven[key]; r != nil {
		redriven = r.ranges
	}
	if r := t.purgedAhead[key]; r != nil {
		purged = r.ranges
	}
	b = putU32(b, uint32(len(redriven)+len(purged)))
	for _, x := range redriven {
		b = putU64(putU64(b, uint64(x.from)), uint64(x.to))
	}
	for _, x := range purged {
		b = putU64(putU64(b, uint64(x.from)|purgedAheadBit), uint64(x.to))
	}
	return b
}

// loadMark adds a range of a partition's record. It reports whether appendMarks
// can have written it.
func (t *topicTable) loadMark(key partitionKey, p *partition, x seqRange) bool {
	marks, other, floor := t.redriven, t.purgedAhead[key], op.Sequence(0)
	if x.from&purgedAheadBit != 0 {
		marks, other, floor = t.purgedAhead, t.redriven[key], p.purged
		x.from &^= purgedAheadBit
	}
	r := marks[key]
	if r == nil {
		r = &deadLetterRanges{}
	} else {
		floor = r.ranges[len(r.ranges)-1].to + 1
	}
	inOrder := floor < x.from && x.from <= x.to && x.to <= p.last
	overlaps := other != nil && (other.has(x.to) || other.find(x.from) != other.find(x.to))
	if !inOrder || overlaps {
		return false
	}
	r.ranges = append(r.ranges, x)
	r.count += uint64(x.to - x.from + 1)
	if x.from <= p.purged {
		r.passed += uint64(min(x.to, p.purged) - x.from + 1)
	}
	marks[key] = r
	return true
}
