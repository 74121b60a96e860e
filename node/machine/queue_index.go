package machine

import (
	"cmp"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// queueIndex orders the unsettled jobs of one partition of a shared group, for
// the dispatcher. It has those below the cursor's next. Only tags, plainTo and
// keys are in checkpoints. The rest is rebuilt from them and the cursor.
//
// Invariants (M14):
//
//  1. inFlight and byReceive have exactly the entries that are Out.
//  2. waiting has the entries that are Waiting, unless an earlier job of an
//     ordered subqueue holds them up.
//  3. Each job is in the subqueue of its tag. A job in a run has the run's tag.
//     Any other has the one in tags, or else the zero tag.
type queueIndex struct {
	inFlight  pairSet // deadline in lease time, sequence
	byReceive pairSet // receive id, sequence
	waiting   pairSet // due time, sequence
	suspended pairSet // those of waiting that were suspended
	returned  pairSet // sequence, 0: the entries that wait, and were not suspended
	tags      pairSet // sequence, jobTag
	subqueues subqueues
	notes     [noteKinds]pairSet // sequence, value; only of jobs that have an entry

	// plainTo is above the jobs from the cursor's next on that are known to
	// have the normal priority, though a later one has another. It may be 0.
	plainTo op.Sequence

	inProgress int                // entries that count towards max_started: all but the exempt ones
	runs       int                // of the cursor
	tagged     int                // delayed jobs in tags
	blocked    int                // jobs that wait behind the first one of an ordered subqueue
	free       int                // jobs that wait, and whose next start costs nothing
	waits      [priorityCount]int // jobs that are neither in flight nor dead, by level

	// These differ from node to node, and Apply decides nothing by them.

	served  uint64 // see sharedGroup.clock
	dueTurn turns
	oldest  [priorityCount]op.Sequence // no run of the level begins below it

	// Of a group that parks (queue_format4.go).

	keys   dueSet // its "due time" is the key hash with parkedBit
	parked int
}

// tagOf returns the tag of a job that is in no run, and whether tags has it.
func (l *queueIndex) tagOf(seq op.Sequence) (jobTag, bool) {
	if l.tags.Len() == 0 {
		return jobTag{}, false
	}
	if p, ok := l.tags.Ceiling(keyValue{Key: uint64(seq)}); ok && p.Key == uint64(seq) {
		return unpackTag(p.Value), true
	}
	return jobTag{}, false
}

// tally counts what queue indexes hold: those of one group, or of all.
type tally struct {
	indexes    int
	leases     int // entries that are Out
	keyless    int // of them, those in the subqueues of keyNone
	runs       int
	tags       int
	tagged     int // of tags, those of delayed jobs
	blocked    int
	subqueues  int
	tats       int // in limiters
	keyed      int // messages in keys
	parked     int
	notes      int
	suspended  int
	free       int
	inProgress int

	limitedKeys int // they have a limit on their number, and none on their bytes
}

// The bytes that are counted for a queueIndex: a little more than its real
// size.
const (
	queueIndexSize = 768
	subqueueSize   = 256
	pairsSize      = 32 // a message in two sets
)

func (t *tally) bytes() uint64 {
	return uint64(t.indexes)*queueIndexSize + uint64(t.leases+t.tats+t.keyed+t.parked+t.notes)*pairsSize + t.backlogBytes()
}

// backlogBytes returns the part of bytes that grows with the backlog.
func (t *tally) backlogBytes() uint64 {
	return uint64(t.runs+t.tags+t.tagged)*pairsSize + uint64(t.subqueues)*subqueueSize
}

func (t *tally) add(x tally, times int) {
	t.indexes += x.indexes * times
	t.leases += x.leases * times
	t.keyless += x.keyless * times
	t.runs += x.runs * times
	t.tags += x.tags * times
	t.tagged += x.tagged * times
	t.blocked += x.blocked * times
	t.subqueues += x.subqueues * times
	t.tats += x.tats * times
	t.keyed += x.keyed * times
	t.parked += x.parked * times
	t.notes += x.notes * times
	t.suspended += x.suspended * times
	t.free += x.free * times
	t.inProgress += x.inProgress * times
	t.limitedKeys += x.limitedKeys * times
}

// tally returns what one queueIndex holds.
func (l *queueIndex) tally() tally {
	t := tally{
		indexes: 1, leases: l.inFlight.Len(), runs: l.runs, tags: l.tags.Len(), tagged: l.tagged, blocked: l.blocked,
		subqueues: len(l.subqueues.all), keyed: l.keys.bySeq.Len(), parked: l.parked,
		suspended: l.suspended.Len(), free: l.free, inProgress: l.inProgress,
	}
	for kind := range noteKinds {
		t.notes += l.notes[kind].Len()
	}
	if s := l.subqueues.special[keyNone]; s != nil {
		t.keyless = int(s.running)
	}
	return t
}

// noteKind is a number that few entries have, so that the others need no room
// for it. Its own number is in the tags of checkpoints. Since version 6.
type noteKind uint8

const (
	noteRetries  noteKind = iota // the job's joboption.Retries
	noteDeclines                 // how often it was declined since a handler last failed it
	noteCharge                   // the charge of its last run; since version 8
	noteReported                 // 1 plus the sum of the costs that its runs have reported; since version 9
	noteExempt                   // 1 if it does not count towards max_started; since version 11
	noteKinds
)

// note returns a note of a job, or 0. l may be nil.
func (l *queueIndex) note(kind noteKind, seq op.Sequence) uint64 {
	if l == nil || l.notes[kind].Len() == 0 {
		return 0
	}
	if p, _ := l.notes[kind].Ceiling(keyValue{Key: uint64(seq)}); p.Key == uint64(seq) {
		return p.Value
	}
	return 0
}

// keyID names a subqueue: 48 bits of the hash of a key, or one of the constants
// below. Two keys with one id are handled as one key.
type keyID uint64

// The ids that stand for no single key. Their numbers are in checkpoints.
const (
	// keyIgnored has the jobs of a group that is not keyed. If it becomes
	// keyed, the leader reads their records and moves them to their keys.
	keyIgnored keyID = iota
	// keyUnread has jobs of which the priority is not known either. They cannot
	// start until the leader has read their records.
	keyUnread
	// keyNone has the jobs without a key.
	keyNone
	keyFirst
)

// keyIDOf returns the id for the key of an index step.
func keyIDOf(hash op.KeyHash) keyID {
	switch hash {
	case 0:
		return keyIgnored
	case op.NoKey:
		return keyNone
	}
	return max(keyID(mix(uint64(hash))>>16), keyFirst)
}

// jobTag is what the index knows of a job. The zero value is that of each job
// of a plain queue.
type jobTag struct {
	key      keyID
	priority wire.Priority
}

func (t jobTag) pack() uint64 { return uint64(t.key)<<3 | uint64(t.priority)&7 }

func unpackTag(x uint64) jobTag { return jobTag{keyID(x >> 3), wire.Priority(x<<5) >> 5} }

// A jobRun has at most runMax jobs, so that it fits into a pair.
const (
	runBits = 13
	runMax  = 1 << runBits
)

// jobRun is consecutive jobs with one tag. They were never delivered, and wait
// for no delay.
type jobRun struct {
	first, last op.Sequence
	tag         jobTag
}

func (r jobRun) len() int { return int(r.last - r.first + 1) }

func (r jobRun) pair() keyValue {
	return keyValue{uint64(r.last), r.tag.pack()<<runBits | uint64(r.last-r.first)}
}

func runOf(p keyValue) jobRun {
	return jobRun{op.Sequence(p.Key - p.Value%runMax), op.Sequence(p.Key), unpackTag(p.Value >> runBits)}
}

// runSet is runs that do not overlap, by their last sequences.
type runSet struct {
	pairs pairSet
	jobs  int
}

// from returns the first run that has seq or a later job.
func (s *runSet) from(seq op.Sequence) (jobRun, bool) {
	p, ok := s.pairs.Ceiling(keyValue{Key: uint64(seq)})
	return runOf(p), ok
}

// find returns the run that has seq.
func (s *runSet) find(seq op.Sequence) (jobRun, bool) {
	r, ok := s.from(seq)
	return r, ok && r.first <= seq
}

// countBelow returns the number of jobs below seq, and how many runs it has
// visited for that.
func (s *runSet) countBelow(seq op.Sequence) (jobs, visited int) {
	if _, ok := s.from(seq); !ok {
		return s.jobs, 0
	}
	for p := range s.pairs.From(0) {
		r := runOf(p)
		if r.first >= seq {
			break
		}
		jobs += int(min(r.last+1, seq) - r.first)
		visited++
	}
	return jobs, visited
}

// This section brings jobs into the index of a shared group (queues.md, "The
// index"). Apply does that at a publish, where it has key and priority. What it
// leaves out, the leader reads from the records and adds with index steps.

// Bounds of one op, so that no turn is long.
const (
	indexedGroupsMax = 32   // groups of a topic that a publish looks at
	piecesMax        = 2048 // runs and delayed jobs that a publish or an index step adds
	piecesPerVisit   = 4
)

// indexAppended indexes the record that an op has appended, in the groups of
// its topic that need that.
func (m *Machine) indexAppended(o *op.Op, a *Append) {
	if m.settings.Version < feature.JobIndex {
		return
	}
	key := partitionKey{a.Topic, a.Partition}
	prioritized, before := o.Priority != wire.PriorityNormal, op.Sequence(0)
	if prioritized {
		p := m.topics.partition(key)
		before, p.prioritized = p.prioritized, a.Sequence
	}

	readers, left := m.topics.readers(a.Topic), piecesMax
	for _, id := range readers[:min(len(readers), indexedGroupsMax)] {
		g := m.groups.byID[id]
		if g.shared == nil || !prioritized && !m.policyOf(g).keyed {
			continue
		}
		q := m.changeQueue(g, a.Partition)
		hasRoom := !o.Unindexed && q.runs < q.policy.maxBlocked
		tag := jobTag{priority: o.Priority}
		if q.policy.keyed {
			tag.key = keyIDOf(cmp.Or(op.HashKey(o.Key), op.NoKey))
			if q.policy.ratePerKey.limits() {
				m.shared.keyNames.remember(groupKey{id, tag.key}, o.Key)
			}
		} else if q.c.next > before && q.c.next < a.Sequence {
			// This job must overtake a plain backlog. That needs no record to
			// be read, and takes few runs.
			if hasRoom {
				q.indexNext(a.Sequence-1, jobTag{}, &left)
			}
			if q.c.next < a.Sequence {
				q.plainTo = a.Sequence
			}
		}
		if hasRoom && q.c.next == a.Sequence {
			one := 1
			q.indexNext(a.Sequence, tag, &one)
		}
	}
	m.work.Visit((piecesMax - left) / piecesPerVisit)
}

// indexNext moves the cursor past the jobs up to last, which all have one tag.
// It adds at most *left runs and delayed jobs.
func (q queue) indexNext(last op.Sequence, tag jobTag, left *int) {
	key := partitionKey{q.g.topic, q.part}
	s := q.open(tag.key)
	for ; q.c.next <= last && *left > 0; *left-- {
		first := q.c.next
		end := q.m.unsettledUntil(q.g, q.part, first, min(last, first+op.Sequence(q.m.limits.RunJobs)-1))
		switch job, delayed := q.m.firstDelayed(key, op.Gap{First: first, Last: end}); {
		case delayed && job.Sequence == first:
			end = first
			q.addDelayed(s, job, tag, true)
		case delayed:
			end = job.Sequence - 1
			fallthrough
		default:
			q.addRun(s, jobRun{first, end, tag})
		}
		q.m.moveTo(q.g, q.part, q.c, end+1)
	}
	q.close(s)
}

// indexStep applies an index step, and reports whether it had an effect. The
// jobs that the cursor has passed already get the tag, if their own is only
// provisional.
func (q queue) indexStep(step *op.Step) (changed bool) {
	tag := jobTag{keyIDOf(step.Key), step.Priority}
	if step.Count == 0 || step.Sequence > q.c.next {
		return false
	}
	last := min(step.Sequence+op.Sequence(step.Count)-1, q.m.topics.lastSeq(q.g.topic, q.part))
	seq, left := step.Sequence, piecesMax
	for ; seq <= last && seq < q.c.next && left > 0; left-- {
		end, retagged := q.retag(seq, last, tag)
		seq = end + 1
		changed = changed || retagged
	}
	if seq == q.c.next && seq <= last && left > 0 {
		q.indexNext(last, tag, &left)
		changed = true
	}
	q.m.work.Visit((piecesMax - left) / piecesPerVisit)
	return changed
}

// retag gives a job another tag, and those that follow in its run up to most.
// It returns the last job that it has looked at.
func (q queue) retag(seq, most op.Sequence, tag jobTag) (last op.Sequence, changed bool) {
	improves := func(old jobTag) bool { return old.key == keyUnread || old.key == keyIgnored && tag.key != keyIgnored }
	if job, ok := q.findUndelivered(seq); ok && improves(job.tag) {
		due := q.c.deferred.dueTime(seq)
		// The job stays deferred, so the cursor must go on tracking the entries
		// above it, even if it is the only one.
		deferred := q.c.deferred
		from := q.open(job.tag.key)
		last = q.removeUndelivered(from, &job, most)
		q.close(from)
		q.c.deferred = deferred

		to := q.open(tag.key)
		if job.inRun {
			q.addRun(to, jobRun{seq, last, tag})
		} else {
			q.addDelayed(to, dueMessage{seq, due}, tag, true)
		}
		q.close(to)
		return last, true
	}

	old, _ := q.tagOf(seq)
	n := q.m.ledger.find(q.c, seq)
	if n == 0 || !improves(old) {
		return seq, false
	}
	e := q.m.ledger.At(n)
	q.close(q.unlist(e).subqueue)
	if old != (jobTag{}) {
		q.removeTag(seq, old)
	}
	q.addTag(seq, tag)
	q.list(e, listing{subqueue: q.open(tag.key), tag: tag})
	return seq, true
}
