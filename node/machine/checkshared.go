package machine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
)

// checkShared verifies the invariants of all queue indexes, and their tallies.
func (m *Machine) checkShared() error {
	var all tally
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil {
			continue
		}
		sum := tally{tats: g.shared.limiters[limiterOfGroup].len() + g.shared.limiters[limiterOfKeys].len()}
		for p := g.cursors.Next(0); uint16(p) < g.partitions; p = g.cursors.Next(p + 1) {
			q, what := m.View().Queue(g.id, p), ""
			if g.shared.parks {
				what = q.checkParking()
			} else {
				what = q.queue().check()
			}
			if what != "" {
				return fmt.Errorf("machine: M14: group %d partition %d: %s", g.id, p, what)
			}
			if q.l != &emptyQueueIndex {
				sum.add(q.l.tally(), 1)
			}
		}
		if sum != g.shared.tally || len(g.members()) > 0 {
			return fmt.Errorf("machine: M14: shared group %d has %d members and %+v, %+v counted", g.id, len(g.members()), sum, g.shared.tally)
		}
		all.add(sum, 1)
	}
	if all != m.shared.tally {
		return fmt.Errorf("machine: M14: shared groups have %+v, %+v counted", all, m.shared.tally)
	}
	return nil
}

// recount is the counters of a queueIndex, counted anew from its cursor.
type recount struct {
	queue
	byKey map[keyID]*keyRecount
	found struct{ inFlight, waiting, tags, tagged, runs, blocked int }
	waits [priorityCount]int
}

type keyRecount struct {
	running, retries, delayed int32
	queued, pairs             int
	delivered                 bool // it has an entry
}

// check returns what is wrong with a queueIndex, or "".
func (q queue) check() string {
	r := recount{queue: q, byKey: map[keyID]*keyRecount{}}
	if what := r.entries() + r.deferred(); what != "" {
		return what
	}
	known := 0
	for _, s := range append(q.subqueues.special[:], q.subqueues.all...) {
		if s == nil {
			continue
		}
		if what := r.subqueue(s); what != "" {
			return fmt.Sprintf("the subqueue of key %d %s", s.key, what)
		}
		known += s.jobs.Len() + int(s.running)
	}
	for _, k := range r.byKey { // order-free: a sum
		known -= k.pairs + int(k.running)
	}

	f := &r.found
	leasesCounted := f.inFlight == q.inFlight.Len() && f.inFlight == q.byReceive.Len()
	tagsCounted := f.tags == q.tags.Len() && f.tagged == q.tagged
	waitingCounted := f.waiting == q.waiting.Len() && f.runs == q.runs && f.blocked == q.blocked && r.waits == q.waits
	if known != 0 || !leasesCounted || !tagsCounted || !waitingCounted {
		return fmt.Sprintf("the index does not have what the cursor has: %+v", *f)
	}
	return ""
}

func (r *recount) of(key keyID) *keyRecount {
	k := r.byKey[key]
	if k == nil {
		k = &keyRecount{}
		r.byKey[key] = k
	}
	return k
}

func (r *recount) isOrdered(key keyID) bool { return r.g.shared.byKey && key >= keyFirst }

func (r *recount) entries() string {
	for n := r.c.head; n != 0; n = r.m.ledger.At(n).next {
		e := r.m.ledger.At(n)
		tag, tagged := r.tagOf(e.seq)
		k, ordered := r.of(tag.key), r.isOrdered(tag.key)
		if tagged {
			r.found.tags++
		}
		if ordered || e.state == DeliveryWaiting {
			k.pairs++
		}
		switch e.state {
		case DeliveryOut:
			k.running++
			r.found.inFlight++
			if !r.inFlight.Has(e.byTime()) || !r.byReceive.Has(keyValue{uint64(e.receive()), uint64(e.seq)}) {
				return fmt.Sprintf("entry %d is not listed as in flight", e.seq)
			}
		case DeliveryWaiting:
			k.retries++
			r.waits[levelOf(tag.priority)]++
			if ordered && k.delivered {
				r.found.blocked++
			} else if r.found.waiting++; !r.waiting.Has(e.byTime()) {
				return fmt.Sprintf("entry %d is not listed as waiting", e.seq)
			}
		case DeliveryDead:
		}
		k.delivered = true
	}
	return ""
}

func (r *recount) deferred() string {
	d := r.c.deferred
	if d == nil {
		return ""
	}
	for p := range d.bySeq.From(0) {
		tag, tagged := r.tagOf(op.Sequence(p.Key))
		k := r.of(tag.key)
		k.delayed++
		k.pairs++
		r.waits[levelOf(tag.priority)]++
		if r.isOrdered(tag.key) {
			k.pairs++
		}
		if tagged {
			r.found.tags++
			r.found.tagged++
		}
	}
	before, jobs := op.Sequence(0), 0
	for p := range d.runs.pairs.From(0) {
		run := runOf(p)
		if run.first <= before || run.last >= r.c.next || d.dueSet.atOrAbove(run.first).Sequence <= run.last {
			return fmt.Sprintf("the run from %d to %d overlaps", run.first, run.last)
		}
		before = run.last
		jobs += run.len()
		k := r.of(run.tag.key)
		k.queued += run.len()
		k.pairs++
		r.found.runs++
		r.waits[levelOf(run.tag.priority)] += run.len()
	}
	if jobs != d.runs.jobs {
		return "the runs are counted wrongly"
	}
	return ""
}

func (r *recount) subqueue(s *subqueue) string {
	k := r.of(s.key)
	if (keyRecount{s.running, s.retries, s.delayed, s.queued, s.jobs.Len(), k.delivered}) != *k {
		return fmt.Sprintf("does not have %+v", *k)
	}
	if s.ordered && (k.delivered || r.firstIsOnHold(s)) {
		r.found.blocked += s.queued
	} else if s.ordered {
		r.found.blocked += max(0, s.queued-1)
	}

	t := &r.subqueues
	if s.key < keyFirst || int(s.at) < t.stale || t.rankedBy != r.policy.ranking {
		return ""
	}
	ranks, _ := r.ranksAt(s, r.m.logTime)
	timerRanOut := s.timer != 0 && s.timer <= r.m.delayTime()
	if s.isEmpty() || ranks != [readySets]rank{} && s.ranks == [readySets]rank{} && !timerRanOut {
		return "is empty, or has a job that could start and no rank"
	}
	return ""
}
