package machine

import "github.com/mortarmq/mortarmq/node/op"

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
	tags      pairSet // sequence, jobTag
	subqueues subqueues

	// plainTo is above the jobs from the cursor's next on that are known to
	// have the normal priority, though a later one has another. It may be 0.
	plainTo op.Sequence

	runs    int                // of the cursor
	tagged  int                // delayed jobs in tags
	blocked int                // jobs that wait behind the first one of an ordered subqueue
	waits   [priorityCount]int // jobs that are neither in flight nor dead, by level

	// These differ from node to node, and Apply decides nothing by them.

	served  uint64 // see sharedGroup.clock
	dueTurn turns
	oldest  [priorityCount]op.Sequence // no run of the level begins below it

	// Of a group that parks (format4.go).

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
	indexes   int
	leases    int // entries that are Out
	keyless   int // of them, those in the subqueues of keyNone
	runs      int
	tags      int
	tagged    int // of tags, those of delayed jobs
	blocked   int
	subqueues int
	tats      int // in limiters
	keyed     int // messages in keys
	parked    int
}

// The bytes that are counted for a queueIndex: a little more than its real
// size.
const (
	queueIndexSize = 768
	subqueueSize   = 256
	pairsSize      = 32 // a message in two sets
)

func (t *tally) bytes() uint64 {
	return uint64(t.indexes)*queueIndexSize + uint64(t.leases+t.tats+t.keyed+t.parked)*pairsSize + t.backlogBytes()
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
}

// tally returns what one queueIndex holds.
func (l *queueIndex) tally() tally {
	t := tally{
		indexes: 1, leases: l.inFlight.Len(), runs: l.runs, tags: l.tags.Len(), tagged: l.tagged, blocked: l.blocked,
		subqueues: len(l.subqueues.all), keyed: l.keys.bySeq.Len(), parked: l.parked,
	}
	if s := l.subqueues.special[keyNone]; s != nil {
		t.keyless = int(s.running)
	}
	return t
}
