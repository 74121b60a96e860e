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

// parkedBit is set beside the hash of a message that was never delivered. So a
// key's messages are ordered: the delivered ones, and then the parked ones.
const parkedBit = 1

// lane is what a shared group keeps of one partition beside its cursor. Only
// keys is in checkpoints. The rest follows from the cursor's entries.
//
// Invariants (M14, M15):
//
//  1. out and byReceive have exactly the entries that are Out.
//  2. waiting has the entries that are Waiting, and have no key or are the
//     first of their key.
//  3. keys has entries, and parked messages. A parked one is deferred: until
//     dueUnblocked if it is the first of its key, else until dueBlocked.
//  4. The entries of a key that are Out come before its others, and belong to
//     one receive.
type lane struct {
	out       pairSet  // deadline in lease time, sequence
	byReceive pairSet  // receive id, sequence
	waiting   pairSet  // due time, sequence
	keys      schedule // in place of a due time: the hash, and parkedBit
	parked    int
}

// keyOf returns the hash of a message that the lane knows by its key, or 0.
func (l *lane) keyOf(seq op.Sequence) (key op.KeyHash, parked bool) {
	tag := l.keys.dueTime(seq)
	return op.KeyHash(tag &^ parkedBit), tag&parkedBit != 0
}

// member is a message of a key.
type member struct {
	seq    op.Sequence
	parked bool
}

func (x member) pair(key op.KeyHash) keyValue {
	if x.parked {
		key |= parkedBit
	}
	return keyValue{uint64(key), uint64(x.seq)}
}

// behindAll is the place of a message that has not joined its key yet.
var behindAll = member{math.MaxUint64, true}

func memberOf(key op.KeyHash, p keyValue, ok bool) (member, bool) {
	return member{op.Sequence(p.value), p.key&parkedBit != 0}, ok && op.KeyHash(p.key&^parkedBit) == key
}

// firstOf returns the first message of a key.
func (l *lane) firstOf(key op.KeyHash) (member, bool) { return l.after(key, member{}) }

// after returns the message of a key that follows x.
func (l *lane) after(key op.KeyHash, x member) (member, bool) {
	x.seq++
	p, ok := l.keys.byDue.ceiling(x.pair(key))
	return memberOf(key, p, ok)
}

// before returns the message of a key that precedes x.
func (l *lane) before(key op.KeyHash, x member) (member, bool) {
	p, ok := l.keys.byDue.below(x.pair(key))
	return memberOf(key, p, ok)
}

// tally counts what lanes hold: those of one group, or of all.
type tally struct {
	lanes  int
	leases int // entries that are Out
	keyed  int // messages in keys
	parked int
}

// Bytes that lanes take, a little more than in memory.
const (
	laneSize  = 192
	pairsSize = 32 // a message in two sets
)

func (t *tally) bytes() uint64 {
	return uint64(t.lanes)*laneSize + uint64(t.leases+t.keyed+t.parked)*pairsSize
}

func (t *tally) add(x tally, times int) {
	t.lanes += x.lanes * times
	t.leases += x.leases * times
	t.keyed += x.keyed * times
	t.parked += x.parked * times
}

// tally returns what one lane holds.
func (l *lane) tally() tally { return tally{1, l.out.count, l.keys.bySeq.count, l.parked} }
