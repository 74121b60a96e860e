package machine

import (
	"math/bits"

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
	// firstRun is a copy of the first pair of sectionQueued, if there is one.
	// Ranks need only that, and with many keys jobs is in no processor cache.
	firstRun keyValue
	key      keyID

	running int32 // jobs in flight
	retries int32 // jobs that wait for their next attempt
	free    int32 // those of them whose start costs nothing
	delayed int32 // jobs that were published with a delay, due or not
	queued  int   // jobs in runs

	// The rest differs from node to node, and Apply decides nothing by it.

	awaited awaitedJob      // by its key's bucket
	served  uint64          // see sharedGroup.clock
	spent   costShare       // with fair_by_cost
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
	sectionFree              // as sectionDelivered, for the wakes that cost nothing; an ordered subqueue has none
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

// nextRun is next for sectionQueued.
func (s *subqueue) nextRun(from keyValue) (keyValue, bool) {
	if s.queued == 0 || from == (keyValue{}) {
		return s.firstRun, s.queued > 0
	}
	return s.next(sectionQueued, from)
}

// onRunChanged follows each change of a pair of sectionQueued.
func (s *subqueue) onRunChanged(p keyValue) {
	if s.firstRun.Key == 0 || p.Key <= s.firstRun.Key {
		first, ok := s.next(sectionQueued, keyValue{})
		if !ok {
			first = keyValue{}
		}
		s.firstRun = first
	}
}

// hasOnlyRuns reports whether the first run has the next job, whatever the time
// is.
func (s *subqueue) hasOnlyRuns() bool { return !s.ordered && s.retries == 0 && s.delayed == 0 }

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

// subqueues are those of one partition of a shared group, ranked so that a Plan
// finds the best one without looking at the others.
//
// Invariants:
//
//  1. all and byKey have the subqueues of real keys that are not empty.
//  2. One of them that has a job that may start is in ready, or has a timer
//     that has run out, or is among the first stale of all.
//
// The subqueues that stand for no single key are not ranked. A Plan always
// looks at them.
type subqueues struct {
	special [keyFirst]*subqueue
	byKey   map[keyID]*subqueue
	all     []*subqueue

	ready   [readySets]pairSet // rank, key
	timers  pairSet            // when a rank may improve, in delay time; key
	largest pairSet            // size (inverted), key: only those with many jobs

	rankedBy ranking
	stale    int // so many at the front of all were ranked by other settings
}

// The first ready sets rank the subqueues by their best job of each kind. With
// fair, the very first ranks them by their best job of any kind.
const (
	// readyRetries ranks them by their retries alone. At max_unsettled only
	// those may start, and the other sets may have millions without one.
	readyRetries = jobKinds
	// readyFree ranks them by their free wakes, which alone may start while the
	// group waits for its bucket.
	readyFree = readyRetries + 1
	readySets = readyFree + 1
)

// rank orders subqueues: the lowest goes first. Its top bits are the priority.
// With fair the others are the key's turn (ranking.turnOf). Otherwise they are
// the age of the job. 0 is no rank.
type rank uint64

const (
	rankLevelShift = 61
	servedBits     = 45
	runningMax     = 1<<(rankLevelShift-servedBits) - 1
)

func rankOf(p wire.Priority, order uint64) rank {
	return rank((levelOf(p)+1)<<rankLevelShift | order%(1<<rankLevelShift))
}

// level returns the rank without all but its priority.
func (r rank) level() rank { return r >> rankLevelShift << rankLevelShift }

// ranksOf returns the ranks of a subqueue that has these candidates.
func ranksOf(best *[jobKinds]candidate, fair bool, turn uint64) (ranks [jobKinds]rank) {
	for kind := range best {
		c := &best[kind]
		switch {
		case c.seq == 0:
		case !fair:
			ranks[kind] = rankOf(c.priority, c.age)
		case ranks[0] == 0:
			ranks[0] = rankOf(c.priority, turn)
		default:
			ranks[0] = min(ranks[0], rankOf(c.priority, turn))
		}
	}
	return ranks
}

// find returns the subqueue of a key, or nil.
func (t *subqueues) find(key keyID) *subqueue {
	if key < keyFirst {
		return t.special[key]
	}
	return t.byKey[key]
}

// headStart is by how many starts a key that had no jobs goes before the keys
// that were served last. Without a bound, a stream of new keys would starve the
// old ones.
const headStart = 1024

// subqueue returns the subqueue of a key, which is about to change. rerank must
// follow.
func (q queue) subqueue(key keyID) *subqueue {
	if s := q.subqueues.find(key); s != nil {
		return s
	}
	t, s := &q.subqueues, &subqueue{key: key}
	if key < keyFirst {
		t.special[key] = s
		return s
	}
	s.ordered = q.g.shared.byKey
	s.served = q.g.shared.tick() - headStart
	s.spent.at = q.g.shared.spent
	s.at = uint32(len(t.all))
	if t.byKey == nil {
		t.byKey = map[keyID]*subqueue{}
	}
	t.byKey[key] = s
	t.all = append(t.all, s)
	q.m.shared.count(q.g, tally{subqueues: 1}, 1)
	return s
}

// keyRoom returns how many more jobs of a subqueue's key may start.
func (q queue) keyRoom(s *subqueue) int {
	return q.m.roomOfKey(q.g, s.key, q.runningOf(s))
}

// runningOf returns how many jobs of a subqueue's key are in flight. Jobs
// without a key are spread over all partitions.
func (q queue) runningOf(s *subqueue) int {
	if s.key == keyNone {
		return q.g.shared.tally.keyless
	}
	return int(s.running)
}

// rerank ranks the subqueue of a key as of now, or removes it if it is empty.
func (q queue) rerank(s *subqueue, now op.LogMillis) {
	t := &q.subqueues
	t.adopt(&q.policy.ranking)
	ranks, timer := q.ranksAt(s, now)
	for kind := range ranks {
		refile(&t.ready[kind], s.key, uint64(s.ranks[kind]), uint64(ranks[kind]))
	}
	refile(&t.timers, s.key, uint64(s.timer), uint64(timer))
	size := sizeOf(s.waiting())
	refile(&t.largest, s.key, uint64(s.size), uint64(size))
	s.ranks, s.timer, s.size = ranks, timer, size

	if s.isEmpty() {
		t.remove(s)
		q.m.shared.count(q.g, tally{subqueues: 1}, -1)
	}
}

// ranksAt returns the ranks of a subqueue, and the delay time at which they may
// improve, or 0.
func (q queue) ranksAt(s *subqueue, now op.LogMillis) (ranks [readySets]rank, timer delayTime) {
	if s.waiting() == 0 || q.keyRoom(s) == 0 {
		return ranks, 0
	}
	turn := q.policy.turnOf(int(s.running), s.served, s.spent)
	whole := q.m.bucketOf(q.g, limiterOfKeys, s.key, now)
	if !whole.limits() && q.policy.fair && s.hasOnlyRuns() { // most starts and acks come this way
		ranks[0] = rankOf(s.runAt(s.firstRun).tag.priority, turn)
		return ranks, 0
	}
	var at position
	best, wake := q.candidates(s, &at, &budget{bucket: whole}, now)
	byKind := ranksOf(&best, q.policy.fair, turn)
	copy(ranks[:], byKind[:])
	if s.retries > 0 {
		at.skipFirsts()
		retries, retryWake := q.candidates(s, &at, &budget{bucket: whole}, now)
		ranks[readyRetries] = ranksOf(&retries, q.policy.fair, turn)[kindDue]
		wake = min(wake, retryWake)
	}
	if free, _ := q.nextFree(s, &at, now); free.seq != 0 {
		ranks[readyFree] = ranksOf(&[jobKinds]candidate{kindDue: free}, q.policy.fair, turn)[kindDue]
	}
	if wake == 0 || wake == never {
		return ranks, 0
	}
	// Downtime makes delays end earlier. Other timers then run out too early,
	// and are set again.
	return ranks, q.m.delayTimeAt(wake)
}

// refile moves a key in a set from one value to another. 0 stands for outside.
func refile(set *pairSet, key keyID, from, to uint64) {
	if from == to {
		return
	}
	if from != 0 {
		set.Remove(keyValue{from, uint64(key)})
	}
	if to != 0 {
		set.Add(keyValue{to, uint64(key)})
	}
}

// sizeOf returns a number that is lower for each doubling of jobs, so that few
// changes touch it. It is 0 for a handful.
func sizeOf(jobs int) uint8 {
	if jobs < 8 {
		return 0
	}
	return ^uint8(bits.Len(uint(jobs)))
}

// adopt notes that all ranks are stale if the settings have changed.
func (t *subqueues) adopt(r *ranking) {
	if t.rankedBy != *r {
		t.rankedBy = *r
		t.stale = len(t.all)
	}
}

// subqueuesKept is for how many subqueues an empty table keeps its memory.
const subqueuesKept = 4096

func (t *subqueues) remove(s *subqueue) {
	last := len(t.all) - 1
	t.all[last].at = s.at
	t.all[s.at] = t.all[last]
	t.all[last] = nil
	t.all = t.all[:last]
	t.stale = min(t.stale, last)
	delete(t.byKey, s.key)
	if last == 0 && cap(t.all) > subqueuesKept {
		t.all, t.byKey = nil, nil
	}
}

// refresh ranks the subqueues again whose ranks are stale at now, up to *left
// of them. It reports whether that was all.
func (q queue) refresh(now op.LogMillis, left *int) bool {
	t := &q.subqueues
	if len(t.all) == 0 {
		return true
	}
	t.adopt(&q.policy.ranking)
	for ; *left > 0; *left-- {
		switch {
		case t.stale > 0:
			t.stale--
			q.rerank(t.all[t.stale], now)
		case t.timers.Len() > 0 && t.timers.First().Key <= uint64(q.m.delayTimeAt(now)):
			q.rerank(t.byKey[keyID(t.timers.First().Value)], now)
		default:
			return true
		}
		q.m.work.Visit(1)
	}
	return false
}
