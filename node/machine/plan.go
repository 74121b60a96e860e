package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// Plan decides which jobs of a shared group start next, in a log of format 5.
// The leader uses one for each dispatch batch: Begin, and then Next and Take in
// turn. It changes no replicated state, and is valid until the next Apply.
//
// Its time depends on the jobs that it yields, and not on the backlog.
type Plan struct {
	planning
	room       int             // starts that a pause and the group's limits allow
	partitions []partitionPlan // those that may have a job
	byRank     container.Heap[*partitionPlan]
	chosen     choice
}

// planning is what the partitions of a Plan share.
type planning struct {
	policy  *policy
	now     op.LogMillis
	wake    op.LogMillis
	clock   uint64 // goes on from sharedGroup.clock
	keyless share  // the jobs without a key are one key, in whatever partition
	visits  []*visit
	used    int // of visits
}

// choice is a job, and where the Plan has found it.
type choice struct {
	in   *partitionPlan
	from *visit
	job  candidate
}

// PlannedJob is a job that a Plan yields.
type PlannedJob struct {
	Partition op.PartitionID
	Sequence  op.Sequence
	// Unreached says that the group has yet to move past the job. It may turn
	// out to be delayed.
	Unreached bool
}

// refreshMax bounds the subqueues that one Begin ranks again.
const refreshMax = 1024

// Begin begins a plan for a shared group that exists. If memory is short, a
// partition starts a job for the first time only while it has no other one
// unacked.
//
// It returns false if keys remain to be ranked, because the settings have
// changed or many have come due. The plan is empty then, and the next Begin
// goes on with that work.
func (p *Plan) Begin(v View, id op.GroupID, now op.LogMillis, lacksMemory bool) bool {
	m, g := v.m, v.m.groups.find(id)
	for _, old := range p.visits[:p.used] {
		old.subqueue = nil // it may be removed before the next use
	}
	p.planning = planning{policy: m.policyOf(g), now: now, wake: never, clock: g.shared.clock, visits: p.visits}
	p.partitions, p.byRank = p.partitions[:0], p.byRank[:0]
	var next op.LogMillis
	if p.room, next = m.groupRoom(g, now); p.room == 0 {
		p.wakeAt(next)
		return true
	}

	left := refreshMax
	for part := range op.PartitionID(g.partitions) {
		view := v.Queue(id, part)
		if !view.queue().refresh(now, &left) {
			p.room = 0
			return false
		}
		if view.c.next <= view.Last || view.c.count > 0 || view.c.deferred != nil {
			p.partitions = slices.Grow(p.partitions, 1)[:len(p.partitions)+1]
			p.partitions[len(p.partitions)-1].view = view
		}
	}
	for i := range p.partitions {
		p.partitions[i].begin(&p.planning, lacksMemory)
		p.byRank.Push(&p.partitions[i], partitionOrder{})
	}
	return true
}

// Next returns the job that starts next:
//
//  1. None while the group is paused, or at one of its limits.
//  2. Otherwise one of the highest priority that has a job that may start.
//  3. With fair, one of the key with the fewest running jobs, and among those
//     of the key that was served longest ago.
//  4. Within that, new jobs take turns with those that have come due.
//
// The same job comes again until Take, Pass or Hold is called.
func (p *Plan) Next() (PlannedJob, bool) {
	if p.room == 0 { // 1
		return PlannedJob{}, false
	}
	in, from := p.lowestRank() // 2 and 3: a rank is priority, running, served
	if in == nil {
		return PlannedJob{}, false
	}
	return p.choose(in, from, in.takeTurns(from)), true // 4
}

// lowestRank returns the subqueue that has the lowest rank, and its partition.
// Between equals, partitions take turns.
func (p *Plan) lowestRank() (*partitionPlan, *visit) {
	for len(p.byRank) > 0 {
		in := p.byRank[0]
		switch rank, from := in.best(); {
		case from == nil:
			p.byRank.Remove(0, partitionOrder{})
		case rank != in.rank || in.moved:
			in.rank, in.moved = rank, false
			p.byRank.Fix(0, partitionOrder{})
			if p.byRank[0] == in {
				return in, from
			}
		default:
			return in, from
		}
	}
	return nil, nil
}

func (p *Plan) choose(in *partitionPlan, from *visit, job candidate) PlannedJob {
	p.chosen = choice{in, from, job}
	return PlannedJob{in.view.part, job.seq, job.seq >= in.view.c.next}
}

// Take starts the job that was returned last.
func (p *Plan) Take() {
	p.room--
	p.clock++
	p.chosen.in.take(p.chosen.from, &p.chosen.job)
}

// NextOfKey may follow Take. With order=key it returns the next job of the same
// key, if the receive that has got the last one may have it too.
func (p *Plan) NextOfKey() (PlannedJob, bool) {
	in, from := p.chosen.in, p.chosen.from
	if !from.subqueue.ordered || min(p.room, in.room, from.share.room) == 0 {
		return PlannedJob{}, false
	}
	in.evaluate(from)
	for _, job := range from.best {
		if job.seq > p.chosen.job.seq {
			return p.choose(in, from, job), true
		}
	}
	return PlannedJob{}, false
}

// Pass goes on without the job that Next returned last, because a step of the
// batch defers or skips it.
func (p *Plan) Pass() { p.chosen.in.pass(p.chosen.from, &p.chosen.job) }

// Hold goes on without the job that Next returned last, which cannot start now,
// and without those that must not overtake it.
func (p *Plan) Hold() { p.chosen.in.hold(p.chosen.from, &p.chosen.job) }

// HoldRetries is Hold for a job that waits for its next attempt, and for as
// many such jobs of its partition as can be left out in one step.
func (p *Plan) HoldRetries() {
	in, from := p.chosen.in, p.chosen.from
	from.at[sectionDelivered] = keyValue{Key: math.MaxUint64}
	from.closed = from.subqueue.ordered
	in.evaluate(from)
	if !p.policy.fair { // with fair, the keys with new jobs are in this set too
		in.unvisited[kindDue] = keyValue{}
	}
}

// HoldPartition is Hold for all jobs of that job's partition.
func (p *Plan) HoldPartition() { p.chosen.in.room = 0 }

// IsHeld reports whether rule 1 lets no further job start.
func (p *Plan) IsHeld() bool { return p.room == 0 }

// TakesNew reports whether a job of a partition could have its first start, if
// its key allowed that.
func (p *Plan) TakesNew(part op.PartitionID) bool {
	at, ok := slices.BinarySearchFunc(p.partitions, part, func(in partitionPlan, part op.PartitionID) int { return cmp.Compare(in.view.part, part) })
	return ok && min(p.room, p.partitions[at].room, p.partitions[at].firsts) > 0
}

// Wake returns the log time at which a job may be able to start that could not
// so far, without any op. It is complete once Next has returned none.
func (p *Plan) Wake() (at op.LogMillis, ok bool) { return p.wake, p.wake != never }

// wakeAt notes a time for Wake. 0 is none.
func (p *planning) wakeAt(t op.LogMillis) {
	if t != 0 {
		p.wake = min(p.wake, t)
	}
}

// partitionOrder orders partitions by rank, and then the one that was served
// longest ago first.
type partitionOrder struct{}

func (partitionOrder) Moved(**partitionPlan, int) {}

func (partitionOrder) Before(a, b **partitionPlan) bool {
	return (*a).rank < (*b).rank || (*a).rank == (*b).rank && (*a).served < (*b).served
}
