package machine

// This file brings jobs into the index of a shared group (queues.md, "The
// index"). Apply does that at a publish, where it has key and priority. What it
// leaves out, the leader reads from the records and adds with index steps.

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Bounds of one op, so that no turn is long.
const (
	indexedGroupsMax = 32   // groups of a topic that a publish looks at
	piecesMax        = 2048 // runs and delayed jobs that a publish or an index step adds
	piecesPerVisit   = 4
)

// indexAppended indexes the record that an op has appended, in the groups of
// its topic that need that.
func (m *Machine) indexAppended(o *op.Op, a *Append) {
	if m.settings.Version < op.VersionFifth {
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
		end := q.m.unsettledUntil(q.g, q.part, first, min(last, first+runMax-1))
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
