package inspect

// This file looks up the errors of children that a job's error or log refers to
// (workflows.md, "Quoted errors").

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/errorline"
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/machine/jobid"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/steps"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/session/joberror"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/permission"
)

const (
	// quoteReadsMax limits the records that are read for the texts of one job.
	// The references beyond it are shown as they are stored.
	quoteReadsMax = 512
	// nestingMax limits quotes within quotes. No more fit into a quoted line.
	nestingMax = 4
	// knownQuotesMax limits State.quotes.
	knownQuotesMax = 1024
	// topicsPerVisit is how many compared job tags count as one visit.
	topicsPerVisit = 16
)

// jobQuote is a quote in a text of job.
type jobQuote struct {
	job op.Origin
	joberror.Quote
}

// quoteLookup looks up the quotes in the texts of one job.
type quoteLookup struct {
	*State
	job       op.Origin // zero if it is not known
	reads     int
	nesting   int
	added     int  // the bytes that the quotes have added to the texts
	isPending bool // a record is being read, so the texts must be looked up again
}

// addQuotes completes the error of j, and the errors and logs in its history.
// It returns false while a record is being read from disk.
func (s *State) addQuotes(j *JobInfo) bool {
	l := quoteLookup{State: s, job: s.group.Origin(j.ID)}
	if j.Error = l.complete(j.Error); j.Held != nil && j.Held.Error != "" {
		j.Held.Error = string(j.Error)
	}
	if h := j.History; h != nil {
		complete := func(r *history.Run) {
			r.Error, r.Log = l.complete(r.Error), l.complete(r.Log)
		}
		if h.Running != nil {
			complete(&h.Running.Run)
		}
		// Later turns of the lookup reuse the events, and must find them as
		// they are stored.
		j.History = new(*h)
		j.History.Found = slices.Clone(h.Found)
		for i := range h.Found {
			complete(&j.History.Found[i].Run)
		}
		j.historyBytes += l.added
	}
	return !l.isPending
}

// complete returns text with the quotes that it refers to.
func (l *quoteLookup) complete(text []byte) []byte {
	if !joberror.HasReference(text) {
		return text
	}
	shown := joberror.WithQuotes(text, l.line)
	l.view.Work().Copy(len(shown))
	l.added += max(0, len(shown)-len(text))
	return shown
}

// line returns the quoted line of an error, or "" if that cannot be shown. The
// question remembers it, because further reads may evict its record.
func (l *quoteLookup) line(q joberror.Quote) string {
	key := jobQuote{l.job, q}
	line, isKnown := l.quotes[key]
	if isKnown || l.reads >= quoteReadsMax || l.nesting == nestingMax {
		return line
	}
	wasPending := l.isPending
	l.isPending = false
	var text []byte
	l.job, text = l.errorOf(q)
	l.nesting++
	// A handler may have put its whole ChildFailed on one line, which then has
	// a reference itself.
	line = errorline.Quoted(string(l.complete([]byte(errorline.Quoted(string(text))))))
	l.job, l.nesting = key.job, l.nesting-1
	if l.isPending {
		return ""
	}
	if l.quotes == nil || len(l.quotes) == knownQuotesMax {
		l.quotes = map[jobQuote]string{}
	}
	l.quotes[key], l.isPending = line, wasPending
	return line
}

// errorOf returns the job that q refers to, and its stored error or nil.
//
// A worker can write any reference. So the way down to a cause follows only the
// references in the errors on that way, which the libraries would have quoted.
func (l *quoteLookup) errorOf(q joberror.Quote) (op.Origin, []byte) {
	job, step := l.job, q
	for depth := 0; step.HasChild && depth <= wire.MaxWorkflowDepth; depth++ {
		var text []byte
		if job, text = l.outcome(job, step); text == nil && !l.isPending {
			job, text = l.ownError(step.Child)
		}
		if q.Cause.Sequence == 0 || q.Cause == step.Child || l.isPending {
			return job, text
		}
		step, _ = joberror.FirstQuote(text)
	}
	return l.ownError(q.Cause)
}

// outcome returns the child that q names, and its error as the parent keeps it.
// The error is nil if the parent has no such child any more.
func (l *quoteLookup) outcome(parent op.Origin, q joberror.Quote) (_ op.Origin, text []byte) {
	g, ok := l.view.Group(parent.Group)
	if !ok {
		return op.Origin{}, nil
	}
	child, ok := steps.DeadChild(l.view, l.sessions.JobTag, parent, q.Index, q.Child)
	if l.reads++; !ok {
		return op.Origin{}, nil
	}
	if queue, hasQueue := l.view.Group(child.Job.Group); child.Record != 0 && (!hasQueue || l.seesResults(queue.Topic)) {
		if text = l.read(g.Topic, op.StepsPartition, child.Record); len(text) > 0 {
			return child.Job, text
		}
	}
	return child.Job, joberror.Of(child.State, child.Reason, wire.JobID{})
}

// ownError returns a dead job and its error, if the caller may look that job
// up. A parent no longer has the error of a child that was retried.
func (l *quoteLookup) ownError(id wire.JobID) (_ op.Origin, text []byte) {
	g, ok := l.readableQueueOf(id)
	if !ok || !l.hasJobs(&g, []wire.JobID{id}, func(wire.Code, string) {}) {
		return op.Origin{}, nil
	}
	l.view.Work().Visit(1)
	j := l.Job(&g, id)
	switch {
	case j.Reason == wire.JobReasonErased:
		return g.Origin(id), j.Error
	case j.Letter.Sequence != 0:
		l.reads++
		found := l.readPublished(&g, &j)
		if l.isPending = found == session.LookupPending; l.isPending || j.HasRecord {
			return g.Origin(id), j.Error
		}
	}
	return g.Origin(id), l.lastError(g.Topic, g.Origin(id))
}

// readableQueueOf returns the queue that a job id belongs to.
func (l *quoteLookup) readableQueueOf(id wire.JobID) (JobGroup, bool) {
	compared := 0
	for t, ok := l.view.NextTopic(0); ok && id.Sequence != 0; t, ok = l.view.NextTopic(t.ID) {
		if compared++; compared%topicsPerVisit == 0 {
			l.view.Work().Visit(1)
			l.reads++
		}
		if jobid.IsOfTopic(l.sessions.JobTag(t.ID), id) {
			g, isQueue := l.view.DefaultGroup(t.Name)
			return l.JobGroupOf(g), isQueue && l.May(permission.Read|permission.Consume|permission.Operate, t.Name)
		}
	}
	return JobGroup{}, false
}

// lastError returns the error of a job's last run in the history, or nil.
func (l *quoteLookup) lastError(topic op.TopicID, job op.Origin) []byte {
	span := l.view.History().Span(topic)
	events := history.Lookup{Entry: l.view.History().Entry(topic, job.Partition, job.Sequence)}
	for at := events.Next(span.First); span.IsOn && at != 0 && l.reads < quoteReadsMax; at = events.Next(span.First) {
		if older := l.view.Erasures().Bridge(topic, op.HistoryPartition, at); older != at {
			events.Skip(older)
		} else if !events.Take(l.read(topic, op.HistoryPartition, at)) {
			return nil
		} else if len(events.Found) > 0 {
			return events.Found[0].Run.Error
		}
	}
	return nil
}

// read returns the value of a record, or nil if that is not loaded yet or is
// unreadable. The value is borrowed until the turn ends.
func (l *quoteLookup) read(topic op.TopicID, p op.PartitionID, seq op.Sequence) []byte {
	l.reads++
	l.view.Work().Visit(1)
	rec, found := l.source.Record(topic, p, seq)
	l.isPending = l.isPending || found == session.LookupPending
	return rec.Value
}
