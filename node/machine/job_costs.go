package machine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
)

// endedCostsMax limits the number of ended jobs whose reported costs are kept.
// Apply depends on it, so all nodes must use the same value.
const endedCostsMax = 500_000

// endedCosts counts the elements of sharedGroup.costs over all groups. Each
// element keeps the reported cost (noteReported) of a job that has ended. The
// elements are only numbers, so they stay until their memory is needed. Since
// format version 9.
type endedCosts struct {
	jobs  int
	sizes pairSet // (^number of costs, endsKey) for each partition, so the largest comes first
}

// count adds a partition's costs to the table, or with times -1 removes them.
// costs may be nil.
func (t *endedCosts) count(key uint64, costs *pairSet, times int) {
	if costs == nil || costs.Len() == 0 {
		return
	}
	t.jobs += times * costs.Len()
	if size := (keyValue{^uint64(costs.Len()), key}); times > 0 {
		t.sizes.Add(size)
	} else {
		t.sizes.Remove(size)
	}
}

func (m *Machine) changeCosts(g *group, p op.PartitionID, change func(*pairSet)) {
	m.changeCursor(g, p)
	if g.shared.costs.Get(p) == nil {
		g.shared.costs.Set(p, &pairSet{})
	}
	costs := g.shared.costs.Get(p)
	m.shared.costs.count(endsKey(g, p), costs, -1)
	change(costs)
	m.shared.costs.count(endsKey(g, p), costs, 1)
}

// addReported adds cost to the sum of the costs that job seq has reported. The
// stored note is the sum plus 1, to distinguish a report of 0 from no report.
func (q queue) addReported(seq op.Sequence, cost uint32) {
	q.setNote(noteReported, seq, max(q.note(noteReported, seq), 1)+uint64(cost))
}

// keepReported moves the reported cost of job seq to the table of ended jobs.
// It must be called before the notes of the settled job are removed. If the
// table is full, the partition with the most costs loses the cost of its oldest
// job.
func (q queue) keepReported(seq op.Sequence) {
	note := q.note(noteReported, seq)
	if note == 0 {
		return
	}
	if all := &q.m.shared.costs; all.jobs >= q.m.limits.EndedCosts {
		g, p := q.m.partitionOfEnds(all.sizes.First())
		q.m.changeCosts(g, p, func(costs *pairSet) { costs.Remove(costs.First()) })
	}
	q.m.changeCosts(q.g, q.part, func(costs *pairSet) { costs.Add(keyValue{uint64(seq), note}) })
}

// ReportedCost returns the sum of the costs that the runs of job have reported.
// ok is false if no report is known. The job's group must exist and be shared.
func (v BudgetView) ReportedCost(job op.Origin) (sum uint64, ok bool) {
	s := v.m.groups.find(job.Group).shared
	note := s.queueIndex(job.Partition).note(noteReported, job.Sequence)
	if costs := s.costs.Get(job.Partition); costs != nil {
		if p, _ := costs.Ceiling(keyValue{Key: uint64(job.Sequence)}); p.Key == uint64(job.Sequence) {
			note = p.Value
		}
	}
	return max(note, 1) - 1, note != 0
}

func (m *Machine) resetCosts(g *group, p op.PartitionID) {
	m.shared.costs.count(endsKey(g, p), g.shared.costs.Get(p), -1)
	if g.shared.costs.Get(p) != nil {
		g.shared.costs.Set(p, nil)
	}
}

func (m *Machine) removeCosts(g *group) {
	m.work.Visit(len(g.shared.costs))
	for p, costs := range g.shared.costs {
		m.shared.costs.count(endsKey(g, op.PartitionID(p)), costs, -1)
	}
}

func (g *group) encodeCosts(p op.PartitionID, w *tableWriter) {
	if costs := g.shared.costs.Get(p); costs != nil {
		w.addSet(tagEndedCosts, p, costs)
	}
}

// costs loads a checkpoint record that encodeCosts has written.
func (l *loader) costs(_ byte, r *table.Reader) error {
	id, p := readIDs(r)
	g := l.m.groups.find(op.GroupID(id))
	if g == nil || g.shared == nil || uint16(p) >= g.partitions {
		return damaged("costs in partition %d of group %d, which has no jobs", p, id)
	}
	l.m.changeCosts(g, p, func(costs *pairSet) {
		for len(r.Rest) > 0 && !r.Bad {
			if pair := (keyValue{r.U64(), r.U64()}); costs.Has(pair) {
				r.Bad = true
			} else {
				costs.Add(pair)
			}
		}
	})
	return nil
}

func (m *Machine) checkCosts() error {
	var want endedCosts
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil {
			continue
		}
		for p, costs := range g.shared.costs {
			want.count(endsKey(g, op.PartitionID(p)), costs, 1)
		}
	}
	if got := &m.shared.costs; got.jobs != want.jobs || got.sizes.Len() != want.sizes.Len() || got.jobs > m.limits.EndedCosts {
		return fmt.Errorf("machine: %d ended jobs have costs, %d counted", want.jobs, got.jobs)
	}
	return nil
}
