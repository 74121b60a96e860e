package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// subqueue is the unsettled jobs of one key in one partition of a shared group.
// It is derived from the cursor and the tags of its jobs.
type subqueue struct {
	// jobs has a section for each way to wait. Within it the highest priority
	// comes first, then the earliest due time, then the lowest sequence. An
	// ordered subqueue leaves the priority out: nothing overtakes in it.
	jobs pairSet
	key  keyID

	running int32 // jobs in flight
	retries int32 // jobs that wait for their next attempt
	delayed int32 // jobs that were published with a delay, due or not
	queued  int   // jobs in runs

	// The rest differs from node to node, and Apply decides nothing by it.

	served  uint64          // see sharedGroup.clock
	ranks   [readySets]rank // under which it is in subqueues.ready, or 0
	timer   delayTime       // under which it is in subqueues.timers, or 0
	at      uint32          // in subqueues.all
	visit   uint32          // in Plan.visits, if that one is its own
	size    uint8           // under which it is in subqueues.largest, or 0
	dueTurn turns
	ordered bool // order=key applies
}

// section is a part of subqueue.jobs.
type section uint64

// The sections. The value of a pair is a sequence.
const (
	// sectionDelivered has the jobs that wait for their next attempt, by due
	// time in retry time. In an ordered subqueue it has all that were
	// delivered, in any state and without a time.
	sectionDelivered section = iota
	sectionDelayed           // by due time in delay time
	sectionQueued            // the runs (see runPair)
	sectionHolding           // without a time: the jobs that are set aside; in an ordered subqueue the delayed ones again
	sectionCount
)

// The key of a pair in subqueue.jobs: section 4, level 4, due time 56 bits.
const (
	sectionShift = 60
	levelShift   = 56
	levelBits    = sectionShift - levelShift
	dueMask      = 1<<levelShift - 1
)

// priorityCount is the number of priorities.
const priorityCount = int(wire.PriorityHighest-wire.PriorityLowest) + 1

// levelOf numbers the priorities from the highest, which is 0.
func levelOf(p wire.Priority) uint64 { return uint64(wire.PriorityHighest - p) }

// pair returns the pair of a job in a section.
func (s *subqueue) pair(in section, p wire.Priority, due uint64, seq op.Sequence) keyValue {
	if s.ordered {
		p = wire.PriorityHighest
	}
	return keyValue{uint64(in)<<sectionShift | levelOf(p)<<levelShift | due&dueMask, uint64(seq)}
}

// runPair returns the pair of a run. In place of a due time it has the first
// job and its level, which saves a search among all runs for each start.
func (s *subqueue) runPair(r jobRun) keyValue {
	p := s.pair(sectionQueued, r.tag.priority, 0, r.last)
	p.Key |= uint64(r.first)<<levelBits | levelOf(r.tag.priority)
	return p
}

// runAt is the inverse of runPair.
func (s *subqueue) runAt(p keyValue) jobRun {
	priority := wire.PriorityHighest - wire.Priority(p.Key%(1<<levelBits))
	return jobRun{op.Sequence(p.Key & dueMask >> levelBits), op.Sequence(p.Value), jobTag{s.key, priority}}
}

// next returns the first pair of a section that is not less than from.
func (s *subqueue) next(in section, from keyValue) (keyValue, bool) {
	from.Key = max(from.Key, uint64(in)<<sectionShift)
	p, ok := s.jobs.Ceiling(from)
	return p, ok && section(p.Key>>sectionShift) == in
}

// nextDue is next among the jobs that are due at now. wake is the earliest due
// time of those with a higher priority, or never.
func nextDue[T delayTime | retryTime](s *subqueue, in section, from keyValue, now T) (p keyValue, ok bool, wake T) {
	wake = never
	for p, ok = s.next(in, from); ok && dueOf[T](p) > now; p, ok = s.next(in, keyValue{Key: p.Key | dueMask}) {
		wake = min(wake, dueOf[T](p))
	}
	return p, ok, wake
}

func dueOf[T delayTime | retryTime](p keyValue) T { return T(p.Key & dueMask) }

// deliveredBefore returns the job of an ordered subqueue that was delivered and
// has the highest sequence below seq, or 0.
func (s *subqueue) deliveredBefore(seq op.Sequence) op.Sequence {
	p, _ := s.jobs.Below(s.pair(sectionDelivered, 0, 0, seq))
	return op.Sequence(p.Value)
}

// waiting returns the number of jobs that are neither in flight nor dead.
func (s *subqueue) waiting() int { return int(s.retries) + int(s.delayed) + s.queued }

func (s *subqueue) isEmpty() bool { return s.running == 0 && s.jobs.Len() == 0 }

// turns says for each priority whether a job that has come due starts next,
// rather than a new one. The zero value lets those go first.
type turns uint8

// next returns the kind whose turn it is.
func (t turns) next(p wire.Priority) jobKind { return jobKind(t >> levelOf(p) & 1) }

// after returns the turns after a job has started.
func (t turns) after(p wire.Priority, started jobKind) turns {
	return t&^(1<<levelOf(p)) | turns(1-started)<<levelOf(p)
}
