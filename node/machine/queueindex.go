package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
)

// Due times of messages that a cursor has deferred because of their keys.
const (
	dueBlocked   op.LogMillis = 1 << 62
	dueUnblocked op.LogMillis = 1
)

// parkedBit is set in the key hash of a parked job: one that waits behind its
// key and was never delivered. It sorts a key's delivered jobs before its
// parked ones.
const parkedBit = 1

// queueIndex orders the unsettled messages of one partition of a shared group,
// for the dispatcher. Only keys is in checkpoints. The rest is rebuilt from the
// cursor's entries.
//
// Invariants (M14, M15):
//
//  1. inFlight and byReceive have exactly the entries that are Out.
//  2. waiting has the entries that are Waiting, and have no key or are the
//     first of their key.
//  3. keys has entries, and parked messages. A parked one is deferred: until
//     dueUnblocked if it is the first of its key, else until dueBlocked.
//  4. The entries of a key that are Out come before its others, and belong to
//     one receive.
type queueIndex struct {
	inFlight  pairSet  // deadline in lease time, sequence
	byReceive pairSet  // receive id, sequence
	waiting   pairSet  // due time, sequence
	keys      schedule // no real schedule: its "due time" is the key hash with parkedBit
	parked    int
}

// keyOf returns the key hash of a message in keys, or 0.
func (l *queueIndex) keyOf(seq op.Sequence) (key op.KeyHash, parked bool) {
	tag := l.keys.dueTime(seq)
	return op.KeyHash(tag &^ parkedBit), tag&parkedBit != 0
}

// job is a message among those of its key.
type job struct {
	seq    op.Sequence
	parked bool
}

func (x job) pair(key op.KeyHash) keyValue {
	if x.parked {
		key |= parkedBit
	}
	return keyValue{uint64(key), uint64(x.seq)}
}

// behindAll is the position of a job that has not joined its key yet.
var behindAll = job{math.MaxUint64, true}

func jobOf(key op.KeyHash, p keyValue, ok bool) (job, bool) {
	return job{op.Sequence(p.value), p.key&parkedBit != 0}, ok && op.KeyHash(p.key&^parkedBit) == key
}

// firstOf returns the first message of a key.
func (l *queueIndex) firstOf(key op.KeyHash) (job, bool) { return l.after(key, job{}) }

// after returns the message of a key that follows x.
func (l *queueIndex) after(key op.KeyHash, x job) (job, bool) {
	x.seq++
	p, ok := l.keys.byDue.ceiling(x.pair(key))
	return jobOf(key, p, ok)
}

// before returns the message of a key that precedes x.
func (l *queueIndex) before(key op.KeyHash, x job) (job, bool) {
	p, ok := l.keys.byDue.below(x.pair(key))
	return jobOf(key, p, ok)
}

// tally counts what queue indexes hold: those of one group, or of all.
type tally struct {
	indexes int
	leases  int // entries that are Out
	keyed   int // messages in keys
	parked  int
}

// The bytes that are counted for a queueIndex: a little more than its real
// size.
const (
	queueIndexSize = 192
	pairsSize      = 32 // a message in two sets
)

func (t *tally) bytes() uint64 {
	return uint64(t.indexes)*queueIndexSize + uint64(t.leases+t.keyed+t.parked)*pairsSize
}

func (t *tally) add(x tally, times int) {
	t.indexes += x.indexes * times
	t.leases += x.leases * times
	t.keyed += x.keyed * times
	t.parked += x.parked * times
}

// tally returns what one queueIndex holds.
func (l *queueIndex) tally() tally { return tally{1, l.inFlight.count, l.keys.bySeq.count, l.parked} }
