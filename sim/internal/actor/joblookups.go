package actor

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// jobLookups looks jobs up as an application does, and records the answers.
type jobLookups struct {
	w    *Actors
	open map[uint64]checker.JobLookup // by query
}

// Each cancel or retry of the keeper has a few of its jobs looked up, at pauses
// that double.
const (
	lookupJobsMax    = 4
	lookupPauseFirst = clock.Millisecond
	lookupPauseLast  = 4 * clock.Second
)

func jobOf(q *inspect.Query, id wire.JobID) checker.Job {
	return checker.Job{Topic: q.Topic, Group: q.Group, Partition: id.Partition, Sequence: id.Sequence}
}

// follow begins to look up the first jobs of a change.
func (l *jobLookups) follow(change *inspect.Query) {
	for _, id := range change.Jobs.IDs[:min(len(change.Jobs.IDs), lookupJobsMax)] {
		q := inspect.Query{Kind: inspect.QueryJob, Topic: change.Topic, Group: change.Group, Jobs: &inspect.JobQuery{IDs: []wire.JobID{id}, Brief: true}}
		for pause := lookupPauseFirst; pause <= lookupPauseLast; pause *= 2 {
			l.w.After(pause, func() { l.ask(q) })
		}
	}
}

// ask asks each node that believes it serves, so a deposed leader too.
func (l *jobLookups) ask(q inspect.Query) {
	if l.open == nil {
		l.open = map[uint64]checker.JobLookup{}
	}
	for _, n := range l.w.nodes {
		if n.Serving() && !l.w.Quiesced {
			l.open[n.Query(q)] = checker.JobLookup{Job: jobOf(&q, q.Jobs.IDs[0]), Call: checker.Time(l.w.Now)}
		}
	}
}

func (l *jobLookups) takeAnswer(a *inspect.Answer) {
	lookup, ok := l.open[a.ID]
	delete(l.open, a.ID)
	if !ok || a.Code != wire.CodeOK {
		return
	}
	l.w.Coverage.Reach("sim.job_looked_up")
	lookup.State, lookup.Cancelling, lookup.Return = a.Jobs[0].State, a.Jobs[0].Cancelling, checker.Time(l.w.Now)
	l.w.Rec.Jobs.Lookups = append(l.w.Rec.Jobs.Lookups, lookup)
}
