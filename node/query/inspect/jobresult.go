package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// jobLookup is the progress of a LookUpJob, which may take several reads.
type jobLookup struct {
	job       JobInfo
	next      op.Sequence  // the record that is read next in the chain of results, or 0
	publisher op.Publisher // as the job's result has it

	history *historyLookup
}

func (l *jobLookup) begin(s *State, q *LookUpJob) {
	l.job, l.next = s.Job(&s.group, q.ID), 0
	if job := s.group.Origin(q.ID); q.Result && l.job.State == wire.JobDone {
		l.next = s.view.Results().Newest(job.Group, job.Partition, job.Sequence)
		l.job.HadResult = s.view.Results().Had(job.Group, job.Partition, job.Sequence)
	}
}

// findResult follows the linked result records from l.next, and stores the
// job's result in l.job if it finds one. It returns LookupHit when the search
// is finished, even without a result, and otherwise the status of the read that
// stopped it.
func (i *Inspector) findResult(g *JobGroup, l *jobLookup) session.Lookup {
	j := &l.job
	for {
		if l.next = i.view.Erasures().Bridge(g.Topic, op.ResultsPartition, l.next); l.next < i.view.FirstSeq(g.Topic, op.ResultsPartition) {
			return session.LookupHit
		}
		i.view.Work().Visit(1)
		rec, found := i.source.Record(g.Topic, op.ResultsPartition, l.next)
		if found != session.LookupHit {
			return found
		}
		key, ok := format.ResultKeyOf(&rec)
		if !ok {
			return session.LookupDamaged
		}
		l.next = key.Previous
		if uint64(key.Sequence) != j.ID.Sequence {
			continue
		}
		l.next, l.publisher, j.HadResult = 0, key.Publisher, true
		// Check the expiry here, because retention runs with a delay, and
		// follows the group that keeps results longest.
		if rec.Timestamp+uint64(i.view.Results().KeepFinished(g.ID)) > uint64(i.source.Now().Wall) {
			j.HasResult, j.Result, j.EndedAt = true, copyOf(rec.Value), clock.WallMillis(rec.Timestamp)
		}
	}
}
