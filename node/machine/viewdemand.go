package machine

// This file tells autoscalers how many jobs more workers could start.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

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
	return min(ready, uint64(min(n, roomUnder(policy.maxRunning, g.shared.tally.leases), d.rateRoom(limiterOfGroup, policy.rate, 0))))
}

// demand is the progress of Startable.
type demand struct {
	m   *Machine
	g   *group
	now op.LogMillis

	keys    int // that it has looked at
	keyless int // room left for jobs without a key, which all partitions share
}

func (d *demand) rateRoom(which int, r rate, key keyID) int {
	if !r.limits() {
		return unlimited
	}
	n, _ := d.m.rateRoom(d.g, which, r, key, d.now+demandMillis)
	return max(n, int(demandMillis*nanosPerMilli/r.interval))
}

func (d *demand) keyRoom(key keyID, running int) int {
	policy := d.m.policyOf(d.g)
	return min(roomUnder(policy.maxRunningPerKey, running), d.rateRoom(limiterOfKeys, policy.ratePerKey, key))
}

func (d *demand) ofPartition(view *QueueView) int {
	q := view.queue()
	retries := q.waiting.Len() - q.waiting.CountFrom(uint64(d.m.retryTimeAt(d.now))+1)
	firsts := min(view.unsettled()-uint64(q.c.count), uint64(roomUnder(q.policy.maxUnsettled, int(q.c.count))))
	n := min(retries+int(firsts), roomUnder(wire.MaxUnsettled, q.inFlight.Len()))

	// A job that the index is still to take may have any key.
	if !q.policy.keyed || d.g.shared.parks || view.LacksIndex() && view.IndexRoom() > 0 {
		return n
	}
	ofKeys := d.ofKeys(q)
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
	}
	return int(min(int64(n)+int64(len(all)-seen)*int64(each), unlimited))
}

// dueIn counts the jobs of a key that wait neither for a time nor for another
// job. If one delay or backoff has ended, all count as ended.
func (d *demand) dueIn(q queue, s *subqueue) int {
	best, _ := q.candidates(s, &position{}, d.now)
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
