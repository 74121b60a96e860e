package inspect

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// PriorityCount counts the jobs of one priority that are ready, blocked or
// delayed.
type PriorityCount struct {
	Waiting uint64
	// OldestMillis is the age of the oldest of these jobs that is not delayed.
	// It is valid only if HasOldest is set.
	OldestMillis uint64
	HasOldest    bool
}

// Priorities are the counts of a shared group by priority, the highest first.
type Priorities [wire.PriorityHighest - wire.PriorityLowest + 1]PriorityCount

// Add adds the counts in other to ps, and keeps the greater age for each
// priority.
func (ps *Priorities) Add(other *Priorities) {
	for level, n := range other {
		ps[level].Waiting += n.Waiting
		ps[level].noteAge(n.OldestMillis, n.HasOldest)
	}
}

// All yields the priorities that have waiting jobs.
func (ps *Priorities) All(yield func(wire.Priority, PriorityCount) bool) {
	for level, n := range ps {
		if n.Waiting > 0 && !yield(wire.PriorityHighest-wire.Priority(level), n) {
			return
		}
	}
}

func (n *PriorityCount) noteAge(millis uint64, known bool) {
	if known {
		n.OldestMillis, n.HasOldest = max(n.OldestMillis, millis), true
	}
}

// waitingJobs has the number of waiting jobs of one priority in one partition,
// and the oldest of them.
type waitingJobs struct {
	count  uint64
	oldest agedMessage
}

// byPriority returns the waiting jobs of partition p for each priority, the
// highest first.
func (i *Inspector) byPriority(g *machine.GroupView, p op.PartitionID) (jobs [len(Priorities{})]waitingJobs) {
	queue := i.view.Queue(g.ID, p)
	key := ageKey{generation: i.view.Generation(g.Topic), topic: g.Topic, group: g.ID, partition: uint16(p)}
	for level, n := range queue.ByPriority(i.source.LogTime()) {
		key.ready = 2 + uint16(level)
		jobs[level] = waitingJobs{n.Waiting, agedMessage{key, n.Oldest}}
	}
	return jobs
}

// priorityReadsMax limits the records that one query reads to find the age of
// each priority's oldest job.
const priorityReadsMax = 256

// priorities returns the counts by priority for the partitions from first up to
// but excluding end. reading reports whether a record that is needed for an age
// is still being read from disk. If all jobs have the normal priority, it
// returns nil and reads nothing.
func (i *Inspector) priorities(g *machine.GroupView, first, end uint16) (ps *Priorities, reading bool) {
	if !g.Shared {
		return nil, false
	}
	var sum Priorities
	var oldest []agedMessage
	for p := first; p < end; p++ {
		for level, jobs := range i.byPriority(g, op.PartitionID(p)) {
			sum[level].Waiting += jobs.count
			if jobs.oldest.seq != 0 && len(oldest) < priorityReadsMax {
				oldest = append(oldest, jobs.oldest)
			}
		}
	}
	for priority := range sum.All {
		if priority != wire.PriorityNormal {
			ps = &sum
		}
	}
	if ps == nil {
		return nil, false
	}

	now := uint64(i.source.Now().Wall)
	for _, m := range oldest {
		rec, found := i.source.Record(g.Topic, op.PartitionID(m.key.partition), m.seq)
		reading = reading || found == session.LookupPending
		ps[m.key.ready-2].noteAge(now-min(now, rec.Timestamp), found == session.LookupHit)
	}
	return ps, reading
}

// awaitPriorities returns the counts by priority of a whole group. If a record
// is still being read for an age, the question waits for it.
func (s *State) awaitPriorities(g *machine.GroupView) *Priorities {
	ps, reading := s.priorities(g, 0, g.Partitions)
	if reading {
		s.awaitRead()
	}
	return ps
}

// Counts returns the waiting jobs of each priority, or nil if ps is nil.
func (ps *Priorities) Counts() (counts []api.PriorityCount) {
	if ps == nil {
		return nil
	}
	for priority, n := range ps.All {
		counts = append(counts, api.PriorityCount{Priority: priority.String(), Waiting: n.Waiting, OldestMs: n.OldestMillis})
	}
	return counts
}
