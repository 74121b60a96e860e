package machine

// This file implements order=key for logs of format 4. Nodes of release 0.3.0
// apply the same ops, so the behaviour must not change. From format 5 on,
// subqueues do this work, and none of this code runs.
//
// A cursor knows the key of a message only once it has reached it. If an
// earlier job of that key is unsettled, the message is parked: deferred without
// a due time. Invariants of the queueIndex:
//
//  1. waiting has the entries that are Waiting, and have no key or are the
//     first of their key.
//  2. keys has the messages with ledger entries, and the parked messages. A
//     parked message is deferred with the due time dueUnblocked if it is the
//     first of its key, and otherwise with dueBlocked.
//  3. The entries of a key that are Out come before the key's other messages,
//     and are leased to one receive.

import (
	"cmp"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/node/machine/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// dueUnblocked is the due time of a parked job that is the first of its key.
const dueUnblocked delayTime = 1

// parkedBit is set in the key hash of a parked job: one that waits behind its
// key and was never delivered. It sorts a key's delivered jobs before its
// parked ones.
const parkedBit = 1

// keyOf returns the key hash that l.keys has for message seq, or 0, and whether
// the message is parked behind its key.
func (l *queueIndex) keyOf(seq op.Sequence) (key op.KeyHash, parked bool) {
	tag := l.keys.dueTime(seq)
	return op.KeyHash(tag &^ parkedBit), tag&parkedBit != 0
}

// job is the position of a message among the messages of its key, in format 4.
// Delivered messages sort before parked ones.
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

// behindAll sorts after every message of a key. It is the position of a job
// that is not in queueIndex.keys yet.
var behindAll = job{math.MaxUint64, true}

func jobOf(key op.KeyHash, p keyValue, ok bool) (job, bool) {
	return job{op.Sequence(p.Value), p.Key&parkedBit != 0}, ok && op.KeyHash(p.Key&^parkedBit) == key
}

// firstOf returns the first message of a key.
func (l *queueIndex) firstOf(key op.KeyHash) (job, bool) { return l.after(key, job{}) }

// after returns the message of a key that follows x.
func (l *queueIndex) after(key op.KeyHash, x job) (job, bool) {
	x.seq++
	p, ok := l.keys.byDue.Ceiling(x.pair(key))
	return jobOf(key, p, ok)
}

// before returns the message of a key that precedes x.
func (l *queueIndex) before(key op.KeyHash, x job) (job, bool) {
	p, ok := l.keys.byDue.Below(x.pair(key))
	return jobOf(key, p, ok)
}

// blockKey removes the first job of key from the jobs that may be dispatched,
// and unblockKey adds whichever job is first then. Changes to the key's jobs go
// between the two calls. Both do nothing for the key 0, which means no key.
func (q queue) blockKey(key op.KeyHash) { q.gate(key, (*pairSet).Remove, dueBlocked) }

func (q queue) unblockKey(key op.KeyHash) { q.gate(key, (*pairSet).Add, dueUnblocked) }

func (q queue) gate(key op.KeyHash, change func(*pairSet, keyValue), due delayTime) {
	if key == 0 {
		return
	}
	first, ok := q.firstOf(key)
	if !ok {
		return
	}
	if first.parked {
		q.c.deferred.setDue(first.seq, due)
	} else if e := q.entry(first.seq); e.state == DeliveryWaiting {
		change(&q.waiting, keyValue{e.due, uint64(e.seq)})
	}
}

// join adds x to the messages of key. The caller must have called blockKey.
// q.keys stores the key hash in the field that is meant for a due time.
func (q queue) join(key op.KeyHash, x job) {
	q.keys.add(dueMessage{x.seq, delayTime(x.pair(key).Key)})
	q.countJob(x, 1)
}

// leave removes x from the messages of key. The caller must have called
// blockKey.
func (q queue) leave(key op.KeyHash, x job) {
	q.keys.remove(dueMessage{x.seq, delayTime(x.pair(key).Key)})
	q.countJob(x, -1)
}

func (q queue) countJob(x job, times int) {
	t := tally{keyed: 1}
	if x.parked {
		t.parked = 1
		q.parked += times
	}
	q.m.shared.count(q.g, t, times)
}

// indexParking is the variant of queue.index for order=key in format 4. It adds
// e to the sets that match its state, or removes it.
func (q queue) indexParking(e *ledgerEntry, key op.KeyHash, change func(*pairSet, keyValue), times int) {
	switch {
	case e.state == DeliveryOut:
		q.indexLease(e, change, times)
	case e.state == DeliveryWaiting && key == 0:
		change(&q.waiting, e.byTime())
	}
}

// stepParking applies an ActionLease or ActionBlock step in a group with
// order=key in format 4. It reports whether the step had the requested effect.
func (q queue) stepParking(s *op.Step, id op.DeliveryID) bool {
	switch {
	case s.Action == op.ActionBlock:
		return q.park(s.Sequence, s.Key)
	case s.Sequence == q.c.next || q.c.deferred.has(s.Sequence):
		return q.leaseUnparked(s, id)
	}
	return q.leaseInKeyOrder(s, id)
}

// leaseUnparked leases a message that was never delivered. If another message
// of its key blocks it by now, it parks the message instead and returns false.
// Parking still advances the cursor, which the later steps of the batch rely
// on.
func (q queue) leaseUnparked(s *op.Step, id op.DeliveryID) bool {
	c, seq := q.c, s.Sequence
	key, parked := q.keyOf(seq)
	position := job{seq, true}
	if !parked {
		key, position = s.Key, behindAll
	}
	if c.count == wire.MaxUnsettled {
		return false
	}
	if !q.mayLease(key, position, seq, s.Receive) {
		q.park(seq, key)
		return false
	}

	q.blockKey(key)
	e := q.m.ledger.add(c, q.g.id, q.part, seq)
	if seq == c.next {
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		q.m.delays.removeDeferred(q.g, c, seq)
	}
	if parked {
		q.leave(key, position)
	}
	if key != 0 {
		q.join(key, job{seq: seq})
	}
	q.beginLease(e, s, id)
	q.list(e, listing{parkedKey: key})
	return true
}

// leaseInKeyOrder leases a message that waits for its next attempt.
func (q queue) leaseInKeyOrder(s *op.Step, id op.DeliveryID) bool {
	n := q.m.ledger.find(q.c, s.Sequence)
	if n == 0 {
		return false
	}
	e := q.m.ledger.At(n)
	key, _ := q.keyOf(e.seq)
	if e.state != DeliveryWaiting || e.retryAt() > q.m.retryTime() || !q.mayLease(key, job{seq: e.seq}, e.seq, s.Receive) {
		return false
	}
	at := q.unlist(e)
	if e.attempts > 0 {
		q.c.retries++
	}
	q.beginLease(e, s, id)
	q.list(e, at)
	return true
}

// mayLease reports whether order=key allows receive to lease the message seq,
// which has the given position among the jobs of its key. It does if the
// message is the first of its key, or if the previous one is leased to the same
// receive.
func (q queue) mayLease(key op.KeyHash, position job, seq op.Sequence, receive op.ReceiveID) bool {
	if key == 0 {
		return true
	}
	before, ok := q.before(key, position)
	if !ok {
		return true
	}
	// A delayed message may join its key behind one with a higher sequence.
	// Entries are ordered by sequence, so leasing it would swap the two.
	return !before.parked && before.seq < seq && q.entry(before.seq).isLeasedTo(receive)
}

// park queues message seq, which was never delivered, behind the other messages
// of key. If the key has no other message by now, the message is ready
// immediately. It reports whether it parked the message.
func (q queue) park(seq op.Sequence, key op.KeyHash) bool {
	c := q.c
	if _, parked := q.keyOf(seq); key == 0 || parked || seq != c.next && !c.deferred.has(seq) {
		return false
	}
	q.blockKey(key)
	if seq == c.next {
		q.m.delays.addDeferred(q.g, c, dueMessage{seq, dueBlocked})
		q.m.moveTo(q.g, q.part, c, seq+1)
	} else {
		c.deferred.setDue(seq, dueBlocked)
	}
	q.join(key, job{seq, true})
	q.unblockKey(key)
	return true
}

// endRun releases the jobs of key that are in flight behind the failed job e.
// They count no failed attempt, because their worker has not started them.
func (q queue) endRun(e *ledgerEntry, key op.KeyHash) {
	for x := (job{seq: e.seq}); key != 0; {
		var ok bool
		if x, ok = q.after(key, x); !ok || x.parked || q.entry(x.seq).state != DeliveryOut {
			break
		}
		behind := q.entry(x.seq)
		q.m.work.Visit(1)
		q.m.checkpoint.saveEntry(behind)
		q.indexParking(behind, key, (*pairSet).Remove, -1)
		behind.waitUntil(q.m.retryTime())
	}
}

// removeParked removes the deferred message seq, which is settled without a
// delivery, from a group with order=key in format 4.
func (q queue) removeParked(seq op.Sequence) {
	key, _ := q.keyOf(seq)
	q.blockKey(key)
	if key != 0 {
		q.leave(key, job{seq, true})
	}
	q.m.delays.removeDeferred(q.g, q.c, seq)
	q.unblockKey(key)
}

// stopParking converts g from format 4's order=key to subqueues, when the log
// is upgraded to format 5. It does so in one step, however many jobs are
// parked.
func (m *Machine) stopParking(g *group) {
	if g.shared == nil || !g.shared.parks {
		return
	}
	g.shared.parks = false
	for p := g.cursors.Next(0); uint16(p) < g.partitions && !m.metadataOnly; p = g.cursors.Next(p + 1) {
		old, c := g.shared.queueIndex(p), g.cursors.Find(p)
		if old == nil && c.deferred == nil {
			continue
		}
		m.changeCursor(g, p) // a checkpoint in progress must save the old keys before they are dropped
		m.dropQueueIndex(g, p)
		m.changeQueue(g, p).unpark(cmp.Or(old, &emptyQueueIndex))
	}
}

// unpark fills a new queueIndex from old, the index of format 4. old does not
// have the keys of delayed jobs, so the leader reads those from their records
// later.
func (q queue) unpark(old *queueIndex) {
	for n := q.c.head; n != 0; n = q.m.ledger.At(n).next {
		seq := q.m.ledger.At(n).seq
		key, _ := old.keyOf(seq)
		q.addTag(seq, jobTag{key: keyIDOf(cmp.Or(key, op.NoKey))})
	}
	for x := range old.keys.bySeq.From(0) {
		seq := op.Sequence(x.Key)
		if key, parked := old.keyOf(seq); parked {
			runs := &q.c.deferred.runs
			runs.pairs.Add(jobRun{seq, seq, jobTag{key: keyIDOf(key)}}.pair())
			runs.jobs++
			q.m.delays.removeDeferred(q.g, q.c, seq)
		}
	}
	q.rebuild()
}

// rebuildParking rebuilds the queueIndex of a group with order=key in format 4
// from the cursor's ledger entries, after a checkpoint was loaded.
func (q queue) rebuildParking() {
	for n := q.c.head; n != 0; n = q.m.ledger.At(n).next {
		e := q.m.ledger.At(n)
		key, _ := q.keyOf(e.seq)
		if first, _ := q.firstOf(key); key != 0 && first == (job{seq: e.seq}) {
			key = 0 // the first job of its key is not blocked, so index it like a job without a key
		}
		q.indexParking(e, key, (*pairSet).Add, 1)
	}
}

// keys loads a tagKeys checkpoint record, which has the key hashes of a
// cursor's messages for order=key in format 4.
func (l *loader) keys(r *table.Reader) error {
	id, p := readIDs(r)
	g := l.m.groups.find(op.GroupID(id))
	ordersByKey := g != nil && g.shared != nil && g.shared.parks
	if !ordersByKey || uint16(p) >= g.partitions {
		return damaged("keys of partition %d of group %d, which has no order by key", p, id)
	}
	q := l.m.changeQueue(g, p)
	for len(r.Rest) > 0 && !r.Bad {
		seq, tag := op.Sequence(r.U64()), r.U64()
		key := op.KeyHash(tag &^ parkedBit)
		if known, _ := q.keyOf(seq); key == 0 || known != 0 {
			return damaged("key of message %d of partition %d of group %d", seq, p, id)
		}
		q.join(key, job{seq, tag&parkedBit != 0})
	}
	return nil
}

// isParked reports whether message seq waits behind an earlier message of its
// key. It implements View.Blocked for order=key in format 4.
func (q *QueueView) isParked(seq op.Sequence) bool {
	key, _ := q.l.keyOf(seq)
	if d, delivered := q.Delivery(seq); key == 0 || (delivered && d.State != DeliveryWaiting) {
		return false
	}
	first, _ := q.l.firstOf(key)
	return first.seq != seq
}

// checkParking verifies the queueIndex of a group with order=key in format 4.
// It returns a description of the first inconsistency, or "".
func (q *QueueView) checkParking() string {
	l, ledger := q.l, &q.m.ledger
	out, waiting, keyed := 0, 0, 0
	for n := q.c.head; n != 0; n = ledger.At(n).next {
		e := ledger.At(n)
		byTime := keyValue{e.due, uint64(e.seq)}
		key, parked := l.keyOf(e.seq)
		before, behind := l.before(key, job{seq: e.seq})
		if key != 0 {
			keyed++
		}
		switch {
		case parked:
			return fmt.Sprintf("entry %d is parked", e.seq)
		case e.state == DeliveryOut:
			out++
			if !l.inFlight.Has(byTime) || !l.byReceive.Has(keyValue{uint64(e.receive()), uint64(e.seq)}) {
				return fmt.Sprintf("entry %d is not listed as in flight", e.seq)
			}
			if at := ledger.find(&q.c, before.seq); behind && (at == 0 || !ledger.At(at).isLeasedTo(e.receive())) {
				return fmt.Sprintf("M15: entry %d is in flight behind %d of its key", e.seq, before.seq)
			}
		case e.state == DeliveryWaiting && !behind:
			waiting++
			if !l.waiting.Has(byTime) {
				return fmt.Sprintf("entry %d is not listed as waiting", e.seq)
			}
		}
	}
	leasesCounted := out == l.inFlight.Len() && out == l.byReceive.Len()
	keysCounted := keyed+l.parked == l.keys.bySeq.Len()
	if !leasesCounted || !keysCounted || waiting != l.waiting.Len() {
		return "the sets have more than the entries"
	}
	return q.checkParked()
}

func (q *QueueView) checkParked() string {
	blocked := 0
	for x := range q.l.keys.bySeq.From(0) {
		seq := op.Sequence(x.Key)
		key, parked := q.l.keyOf(seq)
		if !parked {
			continue
		}
		want := dueUnblocked
		if _, behind := q.l.before(key, job{seq, true}); behind {
			want = dueBlocked
			blocked++
		}
		if !q.c.deferred.has(seq) || q.c.deferred.dueTime(seq) != want {
			return fmt.Sprintf("M15: parked message %d has a wrong due time", seq)
		}
	}
	if d := q.c.deferred; d != nil && d.byDue.CountFrom(uint64(dueBlocked)) != blocked {
		return "a message is blocked without a key"
	}
	return ""
}
