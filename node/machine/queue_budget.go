package machine

import "github.com/mortarmq/mortarmq/node/op"

// awaitedJob is a job whose turn has come, and that its bucket could not pay
// for. Only a record has its job's cost, so the leader remembers this one. The
// zero value is none.
type awaitedJob struct {
	seq   op.Sequence
	cost  uint32
	part  op.PartitionID
	until op.LogMillis // when it may have expired, and must be read again
}

// budget is a key's bucket as a Plan has left it. While the key saves up for a
// job, it starts no other of that priority or a lower one. Otherwise cheap jobs
// would keep the bucket empty.
type budget struct {
	bucket
	saver *subqueue // has the job that the key saves up for, or is nil
	goal  candidate // that job
}

func (b *budget) savesFor(s *subqueue, job *candidate) bool {
	return b.saver == s && b.goal.seq == job.seq
}

// keepAffordable removes the jobs of a subqueue that must wait for the bucket.
// It returns when the first of them can be paid for, or never.
func (b *budget) keepAffordable(s *subqueue, best *[jobKinds]candidate, now op.LogMillis) (wake op.LogMillis) {
	wake = never
	for _, job := range best {
		isAwaited := job.seq != 0 && job.seq == s.awaited.seq && now < s.awaited.until
		if isAwaited && (b.saver == nil || job.priority > b.goal.priority) {
			b.saver, b.goal = s, job
		}
	}
	for kind := range best {
		job, cost := &best[kind], uint32(1)
		switch {
		case job.seq == 0 || job.free:
			continue
		case b.savesFor(s, job):
			cost = s.awaited.cost
			if b.wait(cost) > 0 {
				wake = min(wake, s.awaited.until)
			}
		case b.saver != nil && job.priority <= b.goal.priority:
			*job = candidate{}
			continue
		}
		if wait := b.wait(cost); wait > 0 {
			*job = candidate{}
			wake = min(wake, now+wait)
		}
	}
	return wake
}
