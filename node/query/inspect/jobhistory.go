package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/jobfilter"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// readHistory returns a record of a topic's job history, or false while it is
// being read from disk. For an unreadable record it returns an empty one.
func (i *Inspector) readHistory(topic op.TopicID, seq op.Sequence) (format.Record, bool) {
	rec, found := i.source.Record(topic, op.HistoryPartition, seq)
	return rec, found != session.LookupPending
}

// historyLookup is the progress of a LookUpJob through the history.
type historyLookup struct {
	history.Lookup
	began history.Entry
	bytes int // total size of the run events found so far
}

// findHistory adds the job's history events to j. It returns false if the query
// has to wait for a disk read, or for the next turn.
func (s *State) findHistory(w *jobLookup, j *JobInfo) bool {
	g := &s.group
	span, job := s.view.History().Span(g.Topic), g.Origin(j.ID)
	if !span.IsOn || !wire.IsDefaultGroup(g.Name) {
		return true
	}
	entry := s.view.History().Entry(g.Topic, job.Partition, job.Sequence)
	// Start over if the job or one of its runs has ended meanwhile, because the
	// events must agree with the state in the answer.
	if w.history == nil || w.history.began.HasEnded != entry.HasEnded || w.history.began.Trail != entry.Trail {
		w.history = &historyLookup{Lookup: history.Lookup{Entry: entry}, began: entry}
	}
	l := w.history
	for at := l.Next(span.First); at != 0; at = l.Next(span.First) {
		if older := s.view.Erasures().Bridge(g.Topic, op.HistoryPartition, at); older != at {
			l.Skip(older)
			continue
		}
		rec, ok := s.readHistory(g.Topic, at)
		if !ok {
			s.waitUntil(clock.Never)
			return false
		}
		runs := len(l.Found)
		if !l.Take(rec.Value) {
			j.HistoryDamaged = true
			break
		}
		s.view.Work().Visit(1)
		if len(l.Found) > runs {
			l.bytes += len(rec.Value)
			s.view.Work().Copy(len(rec.Value))
		}
		if s.yield() {
			return false
		}
	}

	l.Running = s.presentRun(job, entry.Running)
	j.History, j.historyBytes = &l.Lookup, l.bytes+2*history.ContentMax+wire.MaxJobLog
	if end := l.End; end != nil && end.End.HasResult && !j.HasResult && s.view.History().KeepsSteps(g.ID) {
		j.HasResult, j.Result = true, end.Result
	}
	if l.End != nil && l.End.End.IsResultDropped {
		j.ResultDropped = true
	}
	if j.Parent == nil && l.Job != nil {
		j.Parent = s.formerParent(l.Job.Job.Parent)
	}
	return true
}

// presentRun returns a copy of a run that has not ended, with its log so far.
func (i *Inspector) presentRun(job op.Origin, run *history.Event) *history.Event {
	if run == nil {
		return nil
	}
	d, _ := i.view.Delivery(job.Group, job.Partition, job.Sequence)
	own := history.Event{Parts: history.HasRun, Task: copyOf(run.Task), Run: run.Run}
	own.Run.Worker, own.Run.Version = copyOf(run.Run.Worker), copyOf(run.Run.Version)
	own.Run.Log = copyOf(i.sessions.Activity().Logs.Of(d.Delivery))
	return &own
}

// formerParent returns the parent job that ref, from a history event, refers
// to. It returns nil if there is none, or if the parent's queue was deleted.
func (i *Inspector) formerParent(ref history.Ref) *api.Parent {
	t, ok := i.view.Topic(ref.Topic)
	if ref.Sequence == 0 || !ok || t.Serial != ref.Serial {
		return nil
	}
	id := i.view.JobID(i.sessions.JobTag(t.ID), t.ID, ref.Partition, ref.Sequence)
	return &api.Parent{Queue: t.Name, Job: id.String()}
}

// namesParent reports whether f.Parent identifies parent. A job from before a
// restore has two ids, and either one matches.
func (i *Inspector) namesParent(f *jobfilter.Filter, parent *api.Parent) bool {
	if _, mayBe := f.MayBeParent(parent.Job); !mayBe {
		return false
	}
	t, ok := i.view.TopicByName([]byte(parent.Queue))
	return ok && i.view.IsJobID(i.sessions.JobTag(t.ID), t.ID, f.Parent)
}

// summaryVisits is the work, in visited entries, that summarizing one error
// costs against a turn's budget.
const summaryVisits = 32

// passes reports whether f matches the current state of j, including its last
// error and worker. A nil filter matches every job.
func (i *Inspector) passes(f *jobfilter.Filter, g *JobGroup, j *JobInfo) bool {
	if f == nil {
		return true
	}
	wanted, job := f.Conditions(), g.Origin(j.ID)
	hasParent := wanted&jobfilter.ByParent == 0 || j.Parent != nil && i.namesParent(f, j.Parent)
	if !hasParent || !f.HasTime(max(uint64(j.EndedAt), j.Record.Timestamp)) {
		return false
	}
	wanted &^= jobfilter.ByParent

	e := history.Event{Parts: history.HasJob | history.HasRun, Task: joboption.Task.In(j.Record.Headers)}
	e.Job = history.Job{Key: j.Record.Key, Name: []byte(j.Name), Value: j.Record.Value}
	e.Run = history.Run{Worker: []byte(j.Worker), Error: j.Error}
	if j.State == wire.JobRunning && wire.IsDefaultGroup(g.Name) {
		if run := i.view.History().Entry(g.Topic, job.Partition, job.Sequence).Running; run != nil {
			e.Run.Worker, e.Run.Version = run.Run.Worker, run.Run.Version
		}
	}
	if wanted&jobfilter.ByText != 0 {
		i.view.Work().Copy(len(e.Job.Value) + len(j.Error))
	}
	if wanted&jobfilter.ByError != 0 && len(j.Error) > 0 {
		i.view.Work().Visit(summaryVisits)
	}
	return f.Met(&e, wanted) == wanted
}
