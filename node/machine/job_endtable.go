package machine

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/internal/gapset"
	"github.com/mortarmq/mortarmq/node/op"
)

// Apply depends on these, so they never change.
const (
	// EndsMax bounds the runs of ends of all groups. Beyond it, the partition
	// with the most runs forgets its oldest jobs early.
	EndsMax = 1 << 21
	// AheadMax bounds the separate ranges of jobs, in all groups, that are
	// settled before their group has come to them.
	AheadMax = 1 << 21

	// An op sweeps up to sweepRuns runs. A partition is swept again after
	// sweepPauseMillis.
	sweepRuns        = 16
	sweepPauseMillis = 60_000
	// sizeStep is how exactly sizes knows the number of runs.
	sizeStep = 256
)

// endTable is what the ends of all groups have together.
//
// The watermark decides what later acks record, so all nodes must drop an end
// at the same op. That is why Apply sweeps them, and not Machine.Sweep. A
// lookup compares the time itself, and so does not depend on the sweep.
//
// Invariant: due and sizes have a pair for each ends that has runs.
type endTable struct {
	runs, ahead int     // of all ends
	due         pairSet // sweepAt, endsKey
	sizes       pairSet // the one with the most runs first
	limit       int     // EndsMax, or less in tests

	nameWords int // of dead jobs, in all ends

	chains      int // of results, in all ends
	chainsLimit int // ResultChainsMax, or less in tests
}

// endsKey names the ends of a partition of a group in a pair.
func endsKey(g *group, p op.PartitionID) uint64 { return uint64(g.id)<<16 | uint64(p) }

func sizeKey(runs int) uint64 { return ^uint64((runs + sizeStep - 1) / sizeStep) }

// ends returns the ends of a partition, or nil.
func (g *group) ends(p op.PartitionID) *ends {
	if g.shared == nil {
		return nil
	}
	return g.shared.ends.Get(p)
}

// keepsEnds reports whether the log remembers how the jobs of a group end.
func (m *Machine) keepsEnds(g *group) bool {
	return g.shared != nil && m.settings.Version >= feature.JobLookups
}

// ensureEnds makes the ends of a cursor that is about to change.
func (m *Machine) ensureEnds(g *group, p op.PartitionID, c *cursor) {
	if m.keepsEnds(g) && !m.loading && g.shared.ends.Get(p) == nil {
		g.shared.ends.Set(p, &ends{watermark: c.next - 1})
	}
}

// count adds the ends of a partition to the table, or with times -1 removes
// them.
func (t *endTable) count(key uint64, e *ends, times int) {
	change := (*pairSet).Add
	if times < 0 {
		change = (*pairSet).Remove
	}
	if runs := e.runs(); runs > 0 {
		change(&t.due, keyValue{uint64(e.sweepAt), key})
		change(&t.sizes, keyValue{sizeKey(runs), key})
		t.runs += times * runs
	}
	t.ahead += times * e.sets[setAhead].Len()
	t.nameWords += times * e.sets[detailName].Len()
	t.chains += times * e.sets[setResults].Len()
}

// changeEnds calls change with the ends of a partition, and keeps the table up
// to date. The group keeps ends.
func (m *Machine) changeEnds(g *group, p op.PartitionID, change func(*ends)) {
	m.changeCursor(g, p)
	e, key := g.ends(p), endsKey(g, p)
	m.ends.count(key, e, -1)
	if e.runs() == 0 {
		e.sweepAt, e.sweepKind, e.sweepFrom = m.delayTime()+sweepPauseMillis, 0, 0
	}
	change(e)
	m.ends.count(key, e, 1)
}

// recordEnd remembers that the jobs from first to last have ended now. The
// group keeps ends.
func (m *Machine) recordEnd(g *group, p op.PartitionID, kind endSet, first, last op.Sequence, cause endCause) {
	if !m.keepsCauses(g) {
		cause = 0
	}
	for ; first <= last; first += runLengthMax {
		m.makeRoomForEnd()
		m.changeEnds(g, p, func(e *ends) { e.add(kind, endRun{first, min(last, first+runLengthMax-1), m.delayTime()}, cause) })
	}
}

// makeRoomForEnd drops one run if the table is full: the lowest of the most
// frequent kind, in the partition that has the most.
func (m *Machine) makeRoomForEnd() {
	if m.ends.runs < m.ends.limit {
		return
	}
	g, p := m.partitionOfEnds(m.ends.sizes.First())
	m.changeEnds(g, p, func(e *ends) {
		most := endSet(0)
		for kind := range endKinds {
			if e.sets[kind].Len() > e.sets[most].Len() {
				most = kind
			}
		}
		e.forget(most, endRunOf(e.sets[most].First()))
	})
}

func (m *Machine) partitionOfEnds(x keyValue) (*group, op.PartitionID) {
	return m.groups.find(op.GroupID(x.Value >> 16)), op.PartitionID(x.Value)
}

// sweepEnds drops a few ends whose time is over. It follows each op that had an
// effect.
func (m *Machine) sweepEnds() {
	now := m.delayTime()
	if m.ends.runs == 0 || m.ends.due.First().Key > uint64(now) {
		return
	}
	g, p := m.partitionOfEnds(m.ends.due.First())
	keep, next := m.keepFinished(g), g.cursor(p).next
	m.work.Visit(sweepRuns / pairsPerVisit)
	m.changeEnds(g, p, func(e *ends) {
		e.sweepAt = now // the other partitions take their turns
		if e.rising != 0 && now >= e.risingFrom.add(keep) {
			e.watermark, e.rising = max(e.watermark, e.rising), 0
		}
		for range sweepRuns {
			r, ok := e.runFrom(e.sweepKind, e.sweepFrom)
			// Forgetting a job ahead of the cursor would lift the watermark
			// over the backlog before it.
			if !ok || r.last >= next {
				e.sweepKind, e.sweepFrom = (e.sweepKind+1)%endKinds, 0
				if e.sweepKind == 0 {
					e.sweepAt = now + sweepPauseMillis
					return
				}
				continue
			}
			e.sweepFrom = r.last + 1
			switch {
			case m.isKnown(g, p, e.sweepKind, r, keep, now):
			case r.last <= e.watermark:
				e.forget(e.sweepKind, r)
			default:
				e.riseLater(r.last, now)
				// The run waits for the watermark. A name may be personal, and
				// nothing reads it any more.
				if e.sweepKind == endDead && m.settings.Version >= feature.Erasure {
					e.forgetName(r.last)
				}
			}
		}
	})
}

// OpsToSweepNames returns how many ops it takes at most to sweep all ends. It
// is 0 if no sweep is due at a log time, or if no dead job has a name.
func (v View) OpsToSweepNames(now op.LogMillis) int {
	t := &v.m.ends
	if t.nameWords == 0 || t.runs == 0 || t.due.First().Key > uint64(now+v.Downtime()) {
		return 0
	}
	return t.runs/sweepRuns + 2*t.due.Len()
}

func (m *Machine) keepFinished(g *group) op.LogMillis {
	return op.LogMillis(m.setting(g, op.SettingKeepFinished, op.SettingKeepFinished.Info().Default))
}

// isKnown reports whether the end of a run is still to be told at a delay time.
func (m *Machine) isKnown(g *group, p op.PartitionID, kind endSet, r endRun, keep op.LogMillis, now delayTime) bool {
	switch {
	case now < r.at.add(keep), m.workflows.HasLane(g.id, p) && m.workflows.HasHooks(g.job(p, r.first), r.last):
		return true
	case kind == endDead:
		return m.isLive(g.ends(p).letter(r.last))
	}
	// Its publisher knows a retried workflow by no other job.
	return kind == endBuried && m.settings.Version >= feature.KeptSteps && m.workflows.IsWorkflowID(g.job(p, r.last))
}

// isStored reports whether the record of a dead letter still exists.
func (m *Machine) isStored(l Letter) bool {
	t, _ := m.topics.find(l.Topic)
	return t != nil && t.serial == l.Serial && m.View().NextKept(l.Topic, l.Partition, l.Sequence) == l.Sequence
}

// isLive reports whether a dead letter can be redriven.
func (m *Machine) isLive(l Letter) bool {
	if !m.isStored(l) {
		return false
	}
	if l.Topic.IsTwin() {
		return m.topics.deadLetterState(partitionKey{l.Topic, l.Partition}, l.Sequence) == DeadLetterLive
	}
	t, _ := m.topics.find(l.Topic)
	queue, _ := m.View().DefaultGroup(t.name)
	return !m.View().Settled(queue.ID, l.Partition, l.Sequence)
}

// resetEnds forgets the ends of a cursor that a reset has moved. The jobs from
// its next on will end again.
func (m *Machine) resetEnds(g *group, p op.PartitionID) {
	c := g.cursors.Find(p)
	if e := g.ends(p); e != nil {
		m.ends.count(endsKey(g, p), e, -1)
		*e = ends{watermark: c.next - 1, cancelled: e.cancelled, tooLate: e.tooLate}
	}
}

// removeEnds takes the ends of a deleted group out of the table.
func (m *Machine) removeEnds(g *group) {
	m.work.Visit(len(g.shared.ends))
	for p, e := range g.shared.ends {
		if e != nil {
			m.ends.count(endsKey(g, op.PartitionID(p)), e, -1)
		}
	}
}

// noteSkipped raises the watermark over jobs that the cursor has passed without
// getting them.
func (g *group) noteSkipped(p op.PartitionID, last op.Sequence) {
	if e := g.ends(p); e != nil {
		e.watermark = max(e.watermark, last)
	}
}

// passAhead returns where a cursor lands that moves to next: behind the jobs
// that are settled already. It also returns how many of these are in gaps.
func (m *Machine) passAhead(g *group, p op.PartitionID, c *cursor, next op.Sequence, gaps gapset.Set) (_ op.Sequence, inGaps uint64) {
	e := g.ends(p)
	for x, ok := e.aheadFrom(0); ok && x.First <= next; x, ok = e.aheadFrom(0) {
		// The caller has counted the records below next, and these were counted
		// before.
		end := min(x.Last+1, next)
		c.start -= int64(end-x.First) - int64(gaps.Count(x.First, end-1))
		inGaps += gaps.Count(x.First, x.Last)
		m.work.Visit(1)
		e.removeAhead(x)
		m.ends.ahead--
		next = gaps.Skip(max(next, x.Last+1))
	}
	return next, inGaps
}

// skipSettled returns the first record from seq on that is not settled. seq is
// not below the cursor's next. The result may be above the last record.
func (m *Machine) skipSettled(g *group, p op.PartitionID, seq op.Sequence) op.Sequence {
	gaps := m.topics.gapsOf(partitionKey{g.topic, p})
	for seq = gaps.Skip(seq); m.ends.ahead > 0; {
		x, ok := g.ends(p).aheadFrom(seq)
		if !ok || x.First > seq {
			break
		}
		seq = gaps.Skip(x.Last + 1)
	}
	return seq
}

// unsettledUntil returns the end of the records from first up to last that
// follow each other, without a gap or a job that is settled ahead. first is
// such a record.
func (m *Machine) unsettledUntil(g *group, p op.PartitionID, first, last op.Sequence) op.Sequence {
	if gap, ok := m.topics.gapsOf(partitionKey{g.topic, p}).From(first); ok {
		last = min(last, gap.First-1)
	}
	if x, ok := g.ends(p).aheadFrom(first); ok {
		last = min(last, x.First-1)
	}
	return last
}

// findOrigin returns the group and the run of the dead job whose letter a
// Redrive or a Move takes. The group is nil if there is no such job.
func (m *Machine) findOrigin(o *op.Op) (*group, endRun) {
	from := o.Origin
	g := m.groups.find(from.Group)
	if g == nil || g.ends(from.Partition) == nil {
		return nil, endRun{}
	}
	kind, r, found := g.ends(from.Partition).find(from.Sequence)
	l := g.ends(from.Partition).letter(from.Sequence)
	// Whoever may publish to a named dead-letter topic can claim any origin.
	isItsLetter := l.Topic == o.Topic && l.Partition == o.Partition && l.Sequence == o.Sequence && m.isStored(l)
	if !found || kind != endDead || !isItsLetter {
		return nil, endRun{}
	}
	return g, r
}

// recordRedriven notes that a Redrive or a Move has appended a record for the
// dead letter of a job.
func (m *Machine) recordRedriven(o *op.Op, res *Result) {
	from, a := o.Origin, &res.Append
	g, r := m.findOrigin(o)
	if g == nil {
		return
	}
	m.nameRetried(o, res)
	isSuccessor := a.Topic == g.topic && a.Partition == from.Partition
	if isSuccessor && m.hasWorkflows(g) {
		var name nameBuffer
		m.workflows.Redrive(from, a.Sequence, hashOfAnyName(g.ends(from.Partition).deadName(from.Sequence, &name)))
	}
	m.changeEnds(g, from.Partition, func(e *ends) {
		e.sets[endDead].Remove(r.pair())
		e.add(endBuried, endRun{r.first, r.last, m.delayTime()}, e.cause(r.last))
		e.forgetName(r.last)
		if isSuccessor {
			e.sets[detailSuccessor].Add(keyValue{uint64(from.Sequence), uint64(a.Sequence)})
		}
	})
}

// Ends returns how much of EndsMax and of AheadMax is used.
func (v View) Ends() (runs, ahead int) { return v.m.ends.runs, v.m.ends.ahead }
