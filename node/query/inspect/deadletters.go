package inspect

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/jobid"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/eventid"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/session/joberror"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// ListDeadLetters asks for a page of the dead letters of a topic.
type ListDeadLetters struct {
	Topic string
	// Named reads Topic itself, a named dead-letter topic, in place of its .dlq
	// topic.
	Named  bool
	States DeadLetterStates
	Values bool      // include the keys and values
	From   Positions // the default is the first dead letter that was not purged
	Max    int
}

func (q ListDeadLetters) About() query.About { return query.About{Topic: q.Topic} }

// LetterPage is the answer to ListDeadLetters.
type LetterPage struct {
	DeadLetters []DeadLetter
	Progress
	Bytes int // the approximate size of DeadLetters
}

// Progress is how far a request has come through the dead letters of a topic.
// For each partition, Next is the sequence to continue from, and Until is the
// last sequence to cover.
type Progress struct{ Next, Until []uint64 }

// Done reports whether the end of every partition is reached.
func (p Progress) Done() bool {
	return slices.EqualFunc(p.Next, p.Until, func(next, until uint64) bool { return next > until })
}

// DeadLetterStates is a set of states of dead letters; empty means all of them.
type DeadLetterStates uint8

// The states of a dead letter. It is live until it is redriven or purged.
const (
	DeadLettersLive DeadLetterStates = 1 << iota
	DeadLettersRedriven
	DeadLettersPurged
)

// DeadLetter is a record of a dead-letter topic, with its state. If the record
// has no envelope that this release can decode, Envelope is zero and Unreadable
// is set.
//
// A "named topic" is a dead-letter topic that a user has chosen in place of
// NAME.dlq.
type DeadLetter struct {
	Partition   uint16
	State       string // live, redriven or purged; in a named topic, live or settled
	SourceTopic string // in a named topic: the source that the message's headers claim
	Redrivable  bool   // in a named topic: a redrive would move it to SourceTopic
	Unreadable  bool
	Envelope    format.Envelope
	Record      format.Record // Key and Value only if the query asked for them
	// Job is the id of the job that died. It is set only in a named dead-letter
	// topic, and only if the job is still known.
	Job wire.JobID
	// Salts are for computing job ids. They belong to the source topic or, in a
	// named dead-letter topic, to that topic itself.
	Salts *jobid.Salts
	// EventID is the event id with which subscribers received the message, or
	// "".
	EventID string
	// IsWorkflow says that the job that died has saved steps.
	IsWorkflow bool
}

// has reports whether the query asked for dead letters in state s.
func (d DeadLetterStates) has(s machine.DeadLetterState) bool {
	if d == 0 {
		return s != machine.DeadLetterNone
	}
	switch s {
	case machine.DeadLetterLive:
		return d&DeadLettersLive != 0
	case machine.DeadLetterRedriven:
		return d&DeadLettersRedriven != 0
	case machine.DeadLetterPurged:
		return d&DeadLettersPurged != 0
	case machine.DeadLetterNone:
	}
	return false
}

func deadLetterStateName(s machine.DeadLetterState) string {
	switch s {
	case machine.DeadLetterRedriven:
		return "redriven"
	case machine.DeadLetterPurged:
		return "purged"
	case machine.DeadLetterLive, machine.DeadLetterNone:
	}
	return "live"
}

// TwinOf returns the built-in dead-letter topic NAME.dlq. name may be either
// NAME or NAME.dlq.
func TwinOf(view machine.View, name string) (machine.TopicView, bool) {
	t, ok := view.TopicByName([]byte(name))
	if ok && !t.IsTwin {
		t, ok = view.Topic(t.ID + 1)
	}
	return t, ok
}

// deadLettersVisitedMax limits the dead letters that one answer examines,
// including those in states that the query did not ask for.
const deadLettersVisitedMax = work.EntriesMax / 2

// Answer reads the dead letters in the requested states from all partitions of
// a dead-letter topic. A partition's page ends at the first
// record that has to be read from disk, so none is skipped. The query waits for
// reads only while it has no dead letter to return.
func (q ListDeadLetters) Answer(s *State, a *LetterPage) {
	*a = LetterPage{} // an earlier turn has found no dead letter
	t, ok := TwinOf(s.view, q.Topic)
	if q.Named {
		t, ok = s.view.TopicByName([]byte(q.Topic))
	}
	if !ok {
		s.Refuse(wire.CodeUnknownTopic, TextNoTopic)
		return
	}
	salts := s.view.Salts(t.ID)
	if !q.Named {
		salts = s.view.Salts(t.ID - 1)
	}
	queue, _ := s.view.DefaultGroup(t.Name)
	limit := min(max(q.Max, 1), recordsMax)
	valueBytes, visited := 0, 0
	reading := false
	for p := range t.Partitions {
		part := op.PartitionID(p)
		last := s.view.LastSeq(t.ID, part)
		next, gaps := s.view.Retention().NextKept(t.ID, part, s.firstDeadLetter(&q, t.ID, queue.ID, p)), s.view.Retention().GapSet(t.ID, part)
		for ; next <= last && len(a.DeadLetters) < limit && valueBytes < pageBytesMax && visited < deadLettersVisitedMax && !s.isFull; next = gaps.Skip(next + 1) {
			visited++
			state := s.deadLetterState(t.ID, queue.ID, part, next)
			if !q.States.has(state) {
				continue
			}
			rec, found := s.source.Record(t.ID, part, next)
			if found == session.LookupPending {
				reading = true
				break
			}
			if found != session.LookupHit {
				s.Refuse(wire.CodeInternal, s.source.Unreadable(t.ID, part, next))
				return
			}
			eventID := eventid.OfLetter(s.view, s.sessions, workflows.Letter{Topic: t.ID, Partition: part, Sequence: next}, &rec)
			d := makeDeadLetter(p, state, &rec, q.Values)
			d.Salts = salts
			d.EventID = eventID
			failed, _ := s.view.GroupByName(d.Envelope.GroupName)
			if !t.IsTwin {
				origin := d.readOrigin(&rec)
				_, hasTarget := origin.RedriveTarget(s.view, s.Call)
				group, hasGroup := origin.FailedGroup(s.view)
				failed = group
				d.Redrivable = hasTarget && hasGroup
				d.Job = s.jobOfLetter(&origin, t.ID, part, next)
			}
			d.IsWorkflow = s.isWorkflow(&failed, &d.Envelope, workflows.Letter{Topic: t.ID, Partition: part, Sequence: next})
			quotes := quoteLookup{State: s}
			if d.IsWorkflow {
				quotes.job = op.Origin{Group: failed.ID, Partition: d.Envelope.Partition, Sequence: d.Envelope.Sequence}
			}
			if len(a.DeadLetters) > 0 && joberror.HasReference(d.Envelope.Text) && s.view.Work().Full(work.Queries) {
				break
			}
			if d.Envelope.Text = quotes.complete(d.Envelope.Text); quotes.isPending {
				reading = true
				break
			}
			size := deadLetterSize + len(rec.Envelope) + len(eventID) + quotes.added
			if q.Values || q.Named {
				size += contentSize(&rec)
			}
			if !s.reserve(size) {
				break
			}
			valueBytes += contentSize(&rec)
			a.DeadLetters = append(a.DeadLetters, d)
		}
		a.Next = append(a.Next, uint64(next))
		a.Until = append(a.Until, uint64(last))
	}
	s.view.Work().Visit(visited)
	s.view.Work().Copy(valueBytes)
	a.Bytes = s.Reply.Bytes
	s.endPage(len(a.DeadLetters), reading)
}

// isWorkflow reports whether letter is the dead letter of a job of g that has
// saved steps. e says where the letter claims to come from.
func (i *Inspector) isWorkflow(g *machine.GroupView, e *format.Envelope, letter workflows.Letter) bool {
	if !g.Shared || uint16(e.Partition) >= g.Partitions {
		return false
	}
	if w, _ := i.view.Workflows().Workflow(op.Origin{Group: g.ID, Partition: e.Partition, Sequence: e.Sequence}); w.Steps == 0 {
		return false
	}
	j, _ := i.view.Job(g.ID, e.Partition, e.Sequence, i.source.LogTime())
	return j.Letter.Topic == letter.Topic && j.Letter.Partition == letter.Partition && j.Letter.Sequence == letter.Sequence
}

// jobOfLetter returns the id of the job whose dead letter is the message at t,
// p and seq in a named dead-letter topic, or the zero id. It checks that the
// job points back to this message, because origin alone proves nothing: its
// queue may have been recreated since, and any publisher can write the origin
// headers.
func (i *Inspector) jobOfLetter(origin *Origin, t op.TopicID, p op.PartitionID, seq op.Sequence) wire.JobID {
	g, _ := i.view.DefaultGroup(origin.Topic)
	if len(origin.GroupName) > 0 {
		g, _ = i.view.GroupByName(origin.GroupName)
	}
	if !g.Shared || uint16(origin.Partition) >= g.Partitions {
		return wire.JobID{}
	}
	j, _ := i.view.Job(g.ID, origin.Partition, origin.Sequence, i.source.LogTime())
	if l := j.Letter; l.Topic != t || l.Partition != p || l.Sequence != seq {
		return wire.JobID{}
	}
	return i.view.JobID(i.sessions.JobTag(g.Topic), g.Topic, origin.Partition, origin.Sequence)
}

// deadLetterState returns the state of a dead letter. In a named dead-letter
// topic, a dead letter is live until the default group, queue, has settled it.
// Then it counts as purged.
func (i *Inspector) deadLetterState(t op.TopicID, queue op.GroupID, p op.PartitionID, seq op.Sequence) machine.DeadLetterState {
	switch {
	case t.IsTwin():
		return i.view.DeadLetter(t, p, seq)
	case i.view.Settled(queue, p, seq):
		return machine.DeadLetterPurged
	}
	return machine.DeadLetterLive
}

// firstDeadLetter returns the sequence at which q begins in partition p. That
// is q.From if it is given. Otherwise a query for live dead letters begins
// after the purged or settled prefix, and any other query at 1.
func (i *Inspector) firstDeadLetter(q *ListDeadLetters, t op.TopicID, queue op.GroupID, p uint16) op.Sequence {
	if from := q.From.Of(p); from > 0 {
		return from
	}
	if q.States != DeadLettersLive {
		return 1
	}
	if !t.IsTwin() {
		c, _ := i.view.Cursor(queue, op.PartitionID(p))
		return c.Floor + 1
	}
	v, _ := i.view.Partition(t, op.PartitionID(p))
	return v.PurgedTo + 1
}

func makeDeadLetter(p uint16, state machine.DeadLetterState, rec *format.Record, values bool) DeadLetter {
	d := DeadLetter{Partition: p, State: deadLetterStateName(state), Record: *rec}
	env, err := format.DecodeEnvelope(copyOf(rec.Envelope))
	d.Envelope, d.Unreadable = env, err != nil
	d.Record.Envelope, d.Record.Key, d.Record.Value, d.Record.Headers = nil, nil, nil, nil
	if values {
		d.Record.Key, d.Record.Value, d.Record.Headers = copyOf(rec.Key), copyOf(rec.Value), copyOf(rec.Headers)
	}
	return d
}

// readOrigin fills in d from the origin headers of rec, and returns the origin.
// It is for a named dead-letter topic, whose records have those headers instead
// of an envelope.
func (d *DeadLetter) readOrigin(rec *format.Record) Origin {
	origin, own := SplitOrigin(rec.Headers)
	d.SourceTopic = origin.Topic
	d.Envelope = origin.Envelope
	d.Envelope.Time = rec.Timestamp
	d.Unreadable = origin.Sequence == 0
	if len(d.Record.Headers) > 0 {
		d.Record.Headers = own
	}
	if d.State != "live" {
		d.State = "settled"
	}
	return origin
}
