package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// scan is how far a round is in one partition. It has three sources of
// messages: retries, deferred messages, and those that the group has not come
// to. Each of the deal... methods takes one step in one, and reports whether
// more may follow.
type scan struct {
	view machine.QueueView
	part op.PartitionID

	retry, deferred machine.Delayed // the last of each that was looked at
	next            op.Sequence
	firsts, parks   int // steps that add to Handed and to Parked
	unreadable      int
	reading         bool // it waits for a record: nothing may overtake that one
}

// partitionAndKey names a key in a round.
type partitionAndKey struct {
	part op.PartitionID
	key  op.KeyHash
}

// keyRun is what a round has done with a key.
type keyRun struct {
	to   *receive // has all of the key so far, and may have more; else nil
	last op.Sequence
}

// readAhead is how many records a scan asks for behind one that is being read.
// Retries lie anywhere, and each would otherwise cost a round of its own.
const readAhead = 8

// unreadableMax is how many records that cannot be read a source passes over in
// one round.
const unreadableMax = 64

// dealRetry deals a message that waits for its next attempt.
func (r *round) dealRetry(s *scan) bool {
	d, ok := s.view.NextRetry(s.retry)
	if !ok {
		return false
	}
	if d.Due > r.now {
		r.retryAtLogTime(d.Due)
		return false
	}
	s.retry = d
	return r.offerPassed(s, d, s.view.NextRetry, false) && s.unreadable < unreadableMax
}

// dealDeferred deals a message whose delay is over, or whose key has come free.
func (r *round) dealDeferred(s *scan) bool {
	d, ok := s.view.NextDeferred(s.deferred)
	if !ok {
		return false
	}
	if downtime := r.qs.view.Downtime(); d.Due > r.now+downtime {
		r.retryAtLogTime(d.Due - downtime)
		return false
	}
	s.deferred = d
	if r.firstWaits(s) {
		return false
	}
	return r.offerPassed(s, d, s.view.NextDeferred, true) && s.unreadable < 2*unreadableMax
}

// offerPassed offers a message below NextFirst, and reports whether its source
// may go on. If it cannot be read, the others go on without it.
func (r *round) offerPassed(s *scan, d machine.Delayed, next func(machine.Delayed) (machine.Delayed, bool), first bool) bool {
	if !r.look() {
		return false
	}
	if rec, ok := r.read(s, d.Sequence); ok {
		return r.offer(s, &rec, first)
	}
	for n, ok := 0, true; s.reading && n < readAhead; n++ {
		if d, ok = next(d); !ok || !r.look() {
			break
		}
		r.qs.broker.Record(r.g.Topic, s.part, d.Sequence)
	}
	return true
}

// dealNew deals the next message of the log, or moves past it.
func (r *round) dealNew(s *scan) bool {
	if s.next > s.view.Last || !r.look() {
		return false
	}
	if n, due := r.qs.view.NotDue(r.g.Topic, s.part, s.next, r.now, 1); n > 0 {
		if r.qs.deferRoom() <= r.defers {
			r.retryAtLogTime(due)
			r.retryIn(groupsPause)
			return false
		}
		r.defers++
		r.pass(s, op.ActionDefer)
		return true
	}
	if r.firstWaits(s) {
		return false
	}
	rec, ok := r.read(s, s.next)
	if !ok {
		return false
	}
	if only := rec.OnlyGroup(); only != nil && string(only) != r.g.Name {
		r.pass(s, op.ActionSkip)
		return true
	}
	if !r.offer(s, &rec, true) {
		return false
	}
	r.passNext(s)
	return true
}

func (r *round) pass(s *scan, action op.Action) {
	r.deal.AppendStep(op.Step{Action: action, Partition: s.part, Sequence: s.next})
	r.passNext(s)
}

// passNext moves a scan past its next message, and past a gap that follows it.
func (r *round) passNext(s *scan) { s.next = r.qs.view.Gaps(r.g.Topic, s.part).Skip(s.next + 1) }

// firstWaits is env.firstWaits for a shared group.
func (r *round) firstWaits(s *scan) bool {
	handed := s.view.Handed() + s.firsts
	if r.lacksMemory && handed > 0 {
		r.retryIn(groupsPause)
		return true
	}
	return handed >= r.maxUnsettled
}

// read returns a record that is in memory. Otherwise it notes what to wait for.
func (r *round) read(s *scan, seq op.Sequence) (format.Record, bool) {
	rec, found := r.qs.broker.Record(r.g.Topic, s.part, seq)
	switch found {
	case LookupHit:
		return rec, true
	case LookupPending:
		s.reading = true
		r.reading = true
	default: // it may be repaired
		s.unreadable++
		r.qs.stats.Unreadable++
		r.retryIn(unreadablePause * clock.Millisecond)
	}
	return rec, false
}

// offer gives a ready message to the receive whose turn it is, or blocks it
// behind its key. It reports whether it did either.
func (r *round) offer(s *scan, rec *format.Record, first bool) bool {
	key, size := op.KeyHash(0), rec.ContentSize()
	if r.g.ByKey {
		key = op.HashKey(rec.Key)
	}
	if fault.On("keys_of_first_partition") && s.part > 0 {
		key = 0
	}
	// One that has joined its key is offered only as the first of it.
	if key != 0 && !s.view.HasJoinedKey(rec.Sequence) {
		if run, inRound := r.runs[partitionAndKey{s.part, key}]; inRound || s.view.KeyTaken(key) {
			return r.follow(s, rec, key, run)
		}
	}
	x := r.nextTaker(size)
	if x == nil {
		return false
	}
	r.give(x, s, rec.Sequence, key, size)
	if first {
		s.firsts++
	}
	if key != 0 {
		r.noteRun(s, key, r.extendRun(x, s, rec.Sequence, key))
	}
	if len(x.got) < int(x.maxMsgs) {
		r.open.Push(x)
	}
	return true
}

// follow puts a message behind the others of its key: into the same receive if
// that has them all, and otherwise among the blocked ones.
func (r *round) follow(s *scan, rec *format.Record, key op.KeyHash, run keyRun) bool {
	seq, size := rec.Sequence, rec.ContentSize()
	if x := run.to; x != nil && x.conn != nil && seq > run.last && x.hasRoomFor(size) {
		r.give(x, s, seq, key, size)
		s.firsts++
		r.noteRun(s, key, keyRun{x, seq})
		return true
	}
	r.noteRun(s, key, keyRun{})
	if r.lacksMemory {
		r.retryIn(groupsPause)
	}
	if r.lacksMemory || s.view.Parked()+s.parks >= r.maxBlocked {
		return false
	}
	r.deal.AppendStep(op.Step{Action: op.ActionBlock, Partition: s.part, Sequence: seq, Key: key})
	s.parks++
	return true
}

// extendRun gives a receive that accepts runs the messages that wait behind one
// of its key.
func (r *round) extendRun(x *receive, s *scan, seq op.Sequence, key op.KeyHash) keyRun {
	for x.keyRuns {
		next, ready := s.view.NextOfKey(seq, r.now)
		if next == 0 {
			return keyRun{x, seq}
		}
		_, again := s.view.Delivery(next)
		if !ready || !x.hasRoomFor(0) || !again && r.firstWaits(s) || !r.look() {
			break
		}
		rec, found := r.qs.broker.Record(r.g.Topic, s.part, next)
		if found != LookupHit || !x.hasRoomFor(rec.ContentSize()) {
			break
		}
		r.give(x, s, next, key, rec.ContentSize())
		if !again {
			s.firsts++
		}
		seq = next
	}
	return keyRun{}
}

func (r *round) noteRun(s *scan, key op.KeyHash, run keyRun) {
	if r.runs == nil {
		r.runs = map[partitionAndKey]keyRun{}
	}
	r.runs[partitionAndKey{s.part, key}] = run
}
