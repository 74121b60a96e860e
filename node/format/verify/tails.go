package verify

import (
	"cmp"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// partitionEnds collects the partitions' tails while a log checkpoint is read.
type partitionEnds struct {
	report *Report
	all    []partitionEnd
	at     map[uint32]int // where a partition is in all, by key
	kept   format.Kept    // partitions that an earlier checkpoint has
}

// partitionEnd is where the segments of a partition end, and how far the
// records after that were checked.
type partitionEnd struct {
	format.Position
	shared []format.SharedTail
	sparse format.SparseJoiner // becomes Sparse with the last block
	next   op.Sequence
	rest   []byte // of a record that goes on in the next tail
}

// addBlock takes a block and checks it. It returns what is wrong, "" for
// nothing.
func (e *partitionEnds) addBlock(k *format.Block) string {
	switch b := k.Payload; k.Kind {
	case format.BlockTails:
		for len(b) > 0 {
			t, n, err := format.DecodeTail(b)
			if err != nil {
				return err.Error()
			}
			if what := e.addTail(&t); what != "" {
				return what
			}
			b = b[n:]
		}
	case format.BlockPositions: // version 1
		for ; len(b) > 0; b = b[format.PositionSize:] {
			p, err := format.DecodePosition(b)
			if err != nil {
				return err.Error()
			}
			if what := e.addTail(&format.Tail{Position: p}); what != "" {
				return what
			}
		}
	case format.BlockHeld: // version 1
		h, err := format.DecodeHeld(b)
		i, known := e.at[key(h.Topic, h.Partition)]
		if err != nil || !known || !e.all[i].checkRecords(h.Records, e.report) {
			return badRecord
		}
	case format.BlockKept:
		kept, err := format.DecodeKept(b)
		if err != nil {
			return err.Error()
		}
		e.kept = kept
	case format.BlockEnd:
		for i := range e.all {
			e.all[i].Sparse = e.all[i].sparse.Sparse()
		}
		if slices.ContainsFunc(e.all, func(p partitionEnd) bool { return len(p.rest) > 0 }) {
			return badRecord
		}
	}
	return ""
}

const badRecord = "a record of a partition's tail is damaged or missing"

// addTail takes one tail.
func (e *partitionEnds) addTail(t *format.Tail) string {
	i, known := e.at[key(t.Topic, t.Partition)]
	if !known {
		i = len(e.all)
		e.at[key(t.Topic, t.Partition)] = i
		e.all = append(e.all, partitionEnd{Position: t.Position, shared: t.Shared, next: t.End() + 1})
	}
	p := &e.all[i]
	p.Sparse = t.Sparse // each tail has another part
	switch {
	case t.Gone():
		*p = partitionEnd{Position: t.Position}
	case p.Gone(): // its other tails do not count
	case p.Position != t.Position || !p.sparse.Add(t.Sparse):
		return "a partition has two positions"
	case !p.checkRecords(t.Records, e.report):
		return badRecord
	}
	return ""
}

// checkRecords checks the next records of a partition: they follow each other
// without a gap.
func (p *partitionEnd) checkRecords(b []byte, report *Report) bool {
	if len(p.rest) > 0 {
		b = append(p.rest, b...)
	}
	for {
		rec, n, err := format.DecodeRecord(b)
		if errors.Is(err, format.ErrRecordShort) {
			p.rest = append([]byte(nil), b...)
			return true
		}
		if err != nil || rec.Sequence != p.next {
			return false
		}
		p.next++
		report.Records++
		b = b[n:]
	}
}

// take copies the kept partitions from an earlier checkpoint. It reports
// whether all of them are there.
func (e *partitionEnds) take(earlier *partitionEnds) bool {
	for _, k := range e.kept.Partitions {
		i, ok := earlier.at[k]
		if !ok {
			return false
		}
		e.all = append(e.all, earlier.all[i])
	}
	return true
}

// drop drops the partitions of doomed topics, when all blocks were added.
func (e *partitionEnds) drop(doomed format.Doomed) {
	e.all = slices.DeleteFunc(e.all, func(p partitionEnd) bool { return doomed.Covers(&p.Position) })
}

// positions returns where the segments of all partitions end, in order.
func (e *partitionEnds) positions() []format.Position {
	all := make([]format.Position, len(e.all))
	for i := range e.all {
		all[i] = e.all[i].Position
	}
	slices.SortFunc(all, func(a, b format.Position) int {
		return cmp.Compare(key(a.Topic, a.Partition), key(b.Topic, b.Partition))
	})
	return all
}

// key orders partitions by topic and number.
func key(topic op.TopicID, part op.PartitionID) uint32 { return uint32(topic)<<16 | uint32(part) }
