package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/node/internal/gapset"
	"github.com/mortarmq/mortarmq/node/op"
)

// tagGapBlock is of version 7, where the record of a partition has no gaps:
// topic 2, partition 2, then first 8, last 8 for each of some gaps. The log end
// counts it as a dedup window.
const tagGapBlock byte = 230

// frozenGaps is the gaps of a partition that a checkpoint has yet to encode.
type frozenGaps struct {
	key  partitionKey
	gaps gapset.Set
}

// freezeGaps adds the gaps of a partition to the checkpoint. Below version 7 it
// returns them instead, for the record of the partition.
func (c *checkpoint) freezeGaps(t *topicTable, key partitionKey) op.Gaps {
	gaps := t.gapsOf(key)
	if gaps.Empty() || !c.splitsGaps {
		return gaps.List()
	}
	c.gaps = append(c.gaps, frozenGaps{key, gaps})
	return ""
}

// walkGaps encodes frozen gaps, a record for each block.
func (c *checkpoint) walkGaps(b []byte, limit int) []byte {
	for len(c.gaps) > 0 && c.visit(b, limit) {
		f := &c.gaps[0]
		block, rest := f.gaps.Cut()
		record, at := beginRecord(b, tagGapBlock)
		record = putU16(putU16(record, uint16(f.key.topic)), uint16(f.key.partition))
		b = endRecord(append(record, block...), at)
		c.counts[PieceLog][1]++
		f.gaps = rest
		if rest.Empty() {
			c.gaps = c.gaps[1:]
		}
	}
	return b
}

// loadedGaps is some gaps of a partition, from any kind of record.
type loadedGaps struct {
	key  partitionKey
	gaps op.Gaps
}

func (l *loader) gapBlock(r *reader) {
	id, p := readIDs(r)
	gaps := op.Gaps(r.Take(len(r.Rest)))
	r.Bad = r.Bad || gaps == "" || !gaps.Within(op.Gap{Last: math.MaxUint64})
	if !r.Bad {
		l.gaps = append(l.gaps, loadedGaps{partitionKey{op.TopicID(id), p}, gaps})
	}
}

// finishGaps gives the partitions their gaps.
func (l *loader) finishGaps() error {
	slices.SortFunc(l.gaps, func(a, b loadedGaps) int {
		return cmp.Or(cmp.Compare(a.key.topic, b.key.topic), cmp.Compare(a.key.partition, b.key.partition), cmp.Compare(a.gaps.End(), b.gaps.End()))
	})
	for rest := l.gaps; len(rest) > 0; {
		key := rest[0].key
		before := l.m.topics.front(key).trimmed
		var lists []op.Gaps
		for ; len(rest) > 0 && rest[0].key == key; rest = rest[1:] {
			gaps := rest[0].gaps
			if gaps.At(0).First <= before+1 || !l.m.mayEndGap(key, gaps.End()) {
				return damaged("gaps of partition %d of topic %d", key.partition, key.topic)
			}
			lists = append(lists, gaps)
			before = gaps.End()
		}
		l.m.topics.setGaps(key, gapset.Of(lists...))
	}
	return nil
}
