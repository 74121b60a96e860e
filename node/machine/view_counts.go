package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Counts divides the unsettled messages of a shared group in one partition. The
// sum of the first five is CursorView.Unsettled.
type Counts struct {
	Ready    uint64 // also those that wait for a limit, and those whose keys the group has not looked at yet
	InFlight uint64
	Delayed  uint64 // wait for a delay or a backoff
	Blocked  uint64 // are known to wait behind their keys
	Dead     uint64 // wait for their dead letters

	// OldestReady is the lowest of the ready messages that would be delivered
	// next, 0 if none is ready. OldestBlocked is the lowest blocked message
	// that was never delivered, or 0.
	OldestReady, OldestBlocked op.Sequence

	Retrying  uint64 // of Delayed, those that wait for a backoff
	Suspended uint64 // of Delayed, the workflows that wait
}

func (n *Counts) noteReady(seq op.Sequence) {
	if n.OldestReady == 0 || seq < n.OldestReady {
		n.OldestReady = seq
	}
}

// lagMax bounds the messages that Counts visits because they became due after
// the last op. The others count as delayed until the next one, a second later.
const lagMax = 1024

// Counts returns the counts of a shared group in a partition at now.
func (v View) Counts(id op.GroupID, p op.PartitionID, now op.LogMillis) (n Counts) {
	g := v.m.groups.find(id)
	if g == nil || g.shared == nil || uint16(p) >= g.partitions {
		return n
	}
	q := v.Queue(id, p)
	q.countDelivered(&n, now)
	if q.c.deferred != nil {
		q.countDelayed(&n, v.m.delayTimeAt(now))
		q.findOldestQueued(&n)
	}
	q.countUnreached(&n, v.m.delayTimeAt(now))
	// countCancelledDelays may have missed some.
	n.Delayed = min(n.Delayed, q.unsettled()-n.InFlight-n.Dead-n.Blocked)
	n.Ready = q.unsettled() - n.InFlight - n.Dead - n.Delayed - n.Blocked
	if n.Ready == 0 { // countUnreached may have found a cancelled job
		n.OldestReady = 0
	}
	return n
}

func (q *QueueView) unsettled() uint64 {
	c := &q.c
	return uint64(q.Last+1-c.next) - q.m.gapsAhead(q.g, q.part, c) - q.g.ends(q.part).countAhead() + uint64(c.count) + uint64(c.deferred.len())
}

func (q *QueueView) countDelivered(n *Counts, now op.LogMillis) {
	l := q.l
	q.m.work.Visit(1 + len(l.waiting.Blocks())/container.BlockMax)
	n.InFlight = uint64(l.inFlight.Len())
	n.Dead = uint64(q.c.dead.count)
	n.Delayed = uint64(l.waiting.CountFrom(uint64(q.m.retryTimeAt(now)) + 1))
	n.Suspended = uint64(l.suspended.CountFrom(uint64(q.m.retryTimeAt(now)) + 1))
	n.Retrying = n.Delayed - n.Suspended
	n.Blocked = uint64(l.blocked)
	if q.g.shared.parks {
		n.Blocked = uint64(q.c.count) - n.InFlight - n.Dead - uint64(l.waiting.Len())
	}
	if d, ok := q.NextRetry(Delayed{}); ok && d.Due <= now {
		n.noteReady(d.Sequence)
	}
}

// countDelayed counts the dueSet of the cursor.
func (q *QueueView) countDelayed(n *Counts, now delayTime) {
	d := q.c.deferred
	q.m.work.Visit(2 * len(d.byDue.Blocks()) / container.BlockMax)
	parked := d.byDue.CountFrom(uint64(dueBlocked))
	n.Blocked += uint64(parked)
	n.Delayed += uint64(d.byDue.CountFrom(uint64(now)+1) - parked)
	if first, ok := d.after(dueMessage{Due: dueBlocked}); ok {
		n.OldestBlocked = first.Sequence
	}
	if d.delayed() > 0 && d.earliest().Due <= now {
		n.noteReady(d.earliest().Sequence)
	}
}

// runsSeen bounds the runs that findOldestQueued looks at.
const runsSeen = 64

// findOldestQueued looks for the oldest ready and blocked jobs in the runs.
func (q *QueueView) findOldestQueued(n *Counts) {
	queue, seen, foundReady := q.queue(), 0, false
	for p := range q.c.deferred.runs.pairs.From(0) {
		r := runOf(p)
		s := queue.subqueues.find(r.tag.key)
		_, delivered := s.next(sectionDelivered, keyValue{})
		blocked := r.first
		if !s.ordered || !delivered && queue.nextQueued(s, &position{}).seq == r.first && !q.IsOnHold(r.first) {
			n.noteReady(r.first)
			foundReady = true
			blocked++
		}
		if s.ordered && blocked <= r.last && n.OldestBlocked == 0 {
			n.OldestBlocked = blocked
		}
		if seen++; seen == runsSeen || foundReady && (n.OldestBlocked != 0 || q.l.blocked == 0) {
			break
		}
	}
	q.m.work.Visit(seen / pairsPerVisit)
	if foundReady {
		return
	}
	// The ready ones are behind many blocked ones.
	for kind := range jobKinds {
		if first, ok := queue.subqueues.ready[kind].Ceiling(keyValue{}); ok {
			s := queue.subqueues.byKey[keyID(first.Value)]
			if _, delivered := s.next(sectionDelivered, keyValue{}); s.queued > 0 && !(s.ordered && delivered) {
				n.noteReady(queue.nextQueued(s, &position{}).seq)
			}
		}
	}
}

// countUnreached counts the jobs that the group has not reached.
func (q *QueueView) countUnreached(n *Counts, now delayTime) {
	next, ahead := q.c.next, q.firstUnreached()
	if s := q.m.delays.pending[partitionKey{q.g.topic, q.part}]; s != nil {
		q.m.work.Visit(len(s.bySeq.Blocks()) / container.BlockMax)
		n.Delayed += uint64(s.bySeq.CountFrom(uint64(next))) - q.countCancelledDelays(s, now)
		visits := 0
		for x := range s.byDue.From(0) {
			if visits++; x.Key > uint64(now) || visits > lagMax {
				break
			}
			if x.Value >= uint64(next) && !s.isFreed(op.Sequence(x.Value)) {
				n.Delayed--
				ahead = min(ahead, op.Sequence(x.Value))
			}
		}
		q.m.work.Visit(visits / pairsPerVisit)
	}
	if ahead <= q.Last {
		n.noteReady(ahead)
	}
}

// countCancelledDelays counts, in up to lagMax steps, the jobs ahead of the
// cursor that are cancelled and not due. They keep their delays while another
// group waits for them.
func (q *QueueView) countCancelledDelays(s *dueSet, now delayTime) (n uint64) {
	e, seq, steps := q.g.ends(q.part), q.c.next, 0
	for ; steps < lagMax; steps++ {
		job := s.atOrAbove(seq)
		x, ok := e.aheadFrom(job.Sequence)
		if !ok {
			break
		}
		if x.First <= job.Sequence && job.Due > now {
			n++
		}
		seq = max(x.First, job.Sequence+1)
	}
	q.m.work.Visit(steps / pairsPerVisit)
	return n
}

// firstUnreached returns the first job from the cursor's next on that has no
// due time. It may be above the last one.
func (q *QueueView) firstUnreached() op.Sequence {
	key := partitionKey{q.g.topic, q.part}
	if q.m.delays.pending[key] == nil {
		return q.c.next
	}
	return q.m.View().firstUndelayed(key, q.c.next)
}

// This section tells autoscalers how many jobs more workers could start.

const (
	// demandKeysMax bounds the keys that Startable looks at.
	demandKeysMax = 256
	// demandMillis is how far Startable looks ahead under a rate. A group that
	// works at its rate seldom has room, but still needs its workers.
	demandMillis = 1000
)

// Startable returns how many of the ready jobs of a shared group its pause, its
// limits and its order allow to start at now. Where it would take long to tell,
// it counts too many: too few could leave a job without a worker for ever.
func (v View) Startable(id op.GroupID, ready uint64, now op.LogMillis) uint64 {
	g := v.m.groups.find(id)
	if ready == 0 || g == nil || g.shared == nil || v.m.policyOf(g).paused {
		return 0
	}
	policy, d := v.m.policyOf(g), demand{m: v.m, g: g, now: now}
	d.keyless = d.keyRoom(keyNone, g.shared.tally.keyless)
	n := 0
	for p := range op.PartitionID(g.partitions) {
		if q := v.Queue(id, p); q.unsettled() > 0 {
			n = min(n+d.ofPartition(&q), unlimited)
		}
	}
	v.m.work.Visit((int(g.partitions) + d.keys) / pairsPerVisit)
	n = min(n, d.retries+policy.roomToStart(g.shared))
	return min(ready, uint64(min(n, roomUnder(policy.maxRunning, g.shared.tally.leases), d.rateRoom(limiterOfGroup, 0)+d.free)))
}

// demand is the progress of Startable.
type demand struct {
	m   *Machine
	g   *group
	now op.LogMillis

	keys    int // that it has looked at
	retries int // due jobs that have started before, which max_started does not hold back
	free    int // due jobs that may be free wakes, which no rate holds back
	keyless int // room left for jobs without a key, which all partitions share
}

// rateRoom counts each job with a cost of 1.
func (d *demand) rateRoom(which int, key keyID) int {
	b := d.m.bucketOf(d.g, which, key, d.now+demandMillis)
	switch {
	case !b.limits():
		return unlimited
	case b.debt() > 0:
		return 0
	}
	return max(int(b.balance()), int(demandMillis*nanosPerMilli/b.interval))
}

func (d *demand) keyRoom(key keyID, running int) int {
	return min(d.m.roomOfKey(d.g, key, running), d.rateRoom(limiterOfKeys, key))
}

func (d *demand) ofPartition(view *QueueView) int {
	q := view.queue()
	retries := q.waiting.Len() - q.waiting.CountFrom(uint64(d.m.retryTimeAt(d.now))+1)
	d.retries += retries
	firsts := min(view.unsettled()-uint64(q.c.count), uint64(roomUnder(q.policy.maxUnsettled, q.unacked())))
	n := min(retries+int(firsts), roomUnder(wire.MaxUnsettled, q.inFlight.Len()))
	free := min(retries, q.free)
	d.free += free

	// A job that the index is still to take may have any key.
	if !q.policy.keyed || d.g.shared.parks || view.LacksIndex() && view.IndexRoom() > 0 && !view.IndexSuffices() {
		return n
	}
	ofKeys := d.ofKeys(q) + free
	if view.LacksIndex() {
		// Only a waiting receive makes the leader look behind a full index.
		ofKeys++
	}
	return min(n, ofKeys)
}

// ofKeys counts what the order and the limits per key allow in a partition.
func (d *demand) ofKeys(q queue) (n int) {
	if s := q.subqueues.find(keyNone); s != nil {
		n = min(d.dueIn(q, s), d.keyless)
		d.keyless -= n
	}
	all := q.subqueues.all
	seen := min(len(all), demandKeysMax-d.keys)
	d.keys += seen
	for _, s := range all[:seen] {
		n += min(d.dueIn(q, s), d.keyRoom(s.key, int(s.running)))
	}

	// Each further key counts as one that has not used its room.
	each := d.keyRoom(keyUnread, 0)
	if d.g.shared.byKey {
		each = 1
	} else if d.g.shared.keyLimits.keys > 0 {
		each = unlimited
	}
	return int(min(int64(n)+int64(len(all)-seen)*int64(each), unlimited))
}

// dueIn counts the jobs of a key that wait neither for a time nor for another
// job. If one delay or backoff has ended, all count as ended.
func (d *demand) dueIn(q queue, s *subqueue) int {
	best, _ := q.candidates(s, &position{}, &budget{}, d.now)
	switch {
	case best[kindDue].seq == 0 && best[kindNew].seq == 0:
		return 0
	case s.ordered:
		return 1
	case best[kindDue].seq == 0:
		return s.queued
	}
	return s.waiting()
}
