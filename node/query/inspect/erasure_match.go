package inspect

// This file says what an erasure matches. The eraser and the dry run share it.

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// Matcher finds the erasure that a record belongs to.
type Matcher struct {
	View machine.View
	// JobTag may be nil if Doomed knows no marks.
	JobTag func(op.TopicID) wire.JobTag
	// Doomed has the meaning of machine.ErasureView.Doomed.
	Doomed func(op.TopicID, op.PartitionID, op.Sequence, ...op.OwnerTag) uint32
}

// Match is what a Matcher has found out about a record.
type Match struct {
	Job      machine.JobPlace // the job or the record whose content it has
	Previous op.Sequence      // its link in its chain
	Number   uint32           // the erasure that removes it, or 0
	// Adopter is the erasure that must mark Job, because only this record
	// connects the two, or 0.
	Adopter uint32
}

// Match examines rec, a record of partition p.
func (x *Matcher) Match(topic op.TopicID, p op.PartitionID, rec *format.Record) (m Match) {
	var event history.Event
	if m.Job, m.Previous = subjectOf(p, rec, &event); m.Job.Sequence == 0 {
		return m
	}
	digest := x.View.TopicDigest(topic)
	tags := rec.OwnerTags(digest, p)
	switch m.Number = x.Doomed(topic, m.Job.Partition, m.Job.Sequence, tags[:]...); {
	case m.Number != 0:
	case p < op.ResultsPartition:
		if m.Adopter = x.doomedEnded(rec.Headers); topic.IsTwin() {
			from, _ := format.DecodeEnvelope(rec.Envelope)
			m.Adopter = cmp.Or(x.Doomed(topic.Source(), from.Partition, from.Sequence), m.Adopter)
		}
	case event.Parts&history.HasJob != 0:
		// An event from before format version 12 has no tags.
		label := op.LabelOf(digest, event.Job.Key, event.Job.Headers)
		m.Adopter = cmp.Or(x.Doomed(topic, m.Job.Partition, m.Job.Sequence, label.Own, label.Root), x.doomedEnded(event.Job.Headers))
		for _, ref := range [...]history.Ref{event.Job.Parent, event.Job.Former} {
			if t, ok := x.View.Topic(ref.Topic); ok && t.Serial == ref.Serial {
				m.Adopter = cmp.Or(m.Adopter, x.Doomed(ref.Topic, ref.Partition, ref.Sequence))
			}
		}
	}
	return m
}

// subjectOf returns the job or the record that rec, a record of partition p,
// has the content of, and the link of rec in its chain. It decodes a history
// event into event. The Sequence is 0 if rec has no content.
func subjectOf(p op.PartitionID, rec *format.Record, event *history.Event) (_ machine.JobPlace, previous op.Sequence) {
	switch p {
	case op.ResultsPartition:
		key, _ := format.ResultKeyOf(rec)
		return machine.JobPlace{Partition: key.Partition, Sequence: key.Sequence}, key.Previous
	case op.HistoryPartition:
		if !event.Decode(rec.Value) || event.Parts == history.HasEnd && len(event.Task) == 0 && !event.End.HasResult {
			return machine.JobPlace{}, 0
		}
		return machine.JobPlace{Partition: event.Partition, Sequence: event.Sequence}, event.Previous
	}
	return machine.JobPlace{Partition: p, Sequence: rec.Sequence}, 0
}

// doomedEnded returns the erasure that has marked the job whose hook has the
// given stored headers, or 0.
func (x *Matcher) doomedEnded(headers wire.Headers) uint32 {
	if !op.IsHook(headers) || x.JobTag == nil {
		return 0
	}
	t, ok := x.View.TopicByName(headers.Get(joboption.HeaderEndedQueue))
	id, err := wire.ParseJobID(string(headers.Get(joboption.HeaderEndedJob)))
	if !ok || err != nil || !x.View.IsJobID(x.JobTag(t.ID), t.ID, id) {
		return 0
	}
	return x.Doomed(t.ID, op.PartitionID(id.Partition), op.Sequence(id.Sequence))
}

var needTexts = [...]string{
	workflows.NeedToRun:    "needs the outcome of the erased child to go on: let it finish, or cancel it, which also cancels its unfinished children",
	workflows.NeedForRetry: "is dead, and its retry needs the outcome of the erased child: retry it, or cancel it, which also cancels its unfinished children",
	workflows.NeedForHook:  "has ended, but its hook may read the outcome of the erased child: let its children stop and its hook finish",
}

// DescribeNeed names the workflow that needs o, and says what to do about it.
func (x *Matcher) DescribeNeed(o *workflows.Outcome) string {
	return x.describeKeeper(o) + " " + needTexts[o.Need]
}

func (x *Matcher) describeKeeper(o *workflows.Outcome) string {
	g, _ := x.View.Group(o.Keeper.Group)
	t, _ := x.View.Topic(g.Topic)
	id := x.View.JobID(x.JobTag(t.ID), t.ID, o.Keeper.Partition, o.Keeper.Sequence)
	return fmt.Sprintf("the workflow %s in the queue %s", id, t.Name)
}
