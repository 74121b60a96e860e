package machine

// This file tells retention which dead letters are spent: redriven or purged,
// so that nothing can be done with them any more.

import "github.com/mortarmq/mortarmq/node/op"

// spentRangesMax limits how many ranges of dead letters one call of SpentTo
// passes.
const spentRangesMax = 1024

// SpentTo returns a sequence up to which a dead-letter partition has no live
// letter. That is the highest one, unless redriven and purged letters alternate
// very often.
func (v RetentionView) SpentTo(id op.TopicID, p op.PartitionID) op.Sequence {
	key, t := partitionKey{id, p}, &v.m.topics
	part := t.partition(key)
	if part == nil {
		return 0
	}
	to, passed := part.purged, 0
	for ; passed < spentRangesMax; passed++ {
		r := t.redriven[key]
		if !r.has(to + 1) {
			r = t.purgedAhead[key]
		}
		if !r.has(to + 1) {
			break
		}
		to = r.ranges.Skip(to+1) - 1
	}
	v.m.work.Visit(passed / entriesPerVisit)
	return to
}

// HasSpentLetters reports whether id is a dead-letter topic that still stores a
// redriven or purged letter.
func (v RetentionView) HasSpentLetters(id op.TopicID) bool {
	t, dlq := v.m.topics.find(id)
	if t == nil || dlq == 0 {
		return false
	}
	visited := 0
	defer func() { v.m.work.Visit(visited / entriesPerVisit) }()
	for p := t.partitions[dlq].Next(0); uint16(p) < t.partitionCount; p = t.partitions[dlq].Next(p + 1) {
		visited++
		counts, _ := v.m.View().Partition(id, p)
		if live := uint64(counts.LastSeq) - counts.Redriven - counts.Purged; v.Kept(id, p) > live {
			return true
		}
	}
	return false
}
