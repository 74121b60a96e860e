package inspect

// This file has the checks of an erasure's request that need no dry run.

import (
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// sampleStride is how many sequences share one sampled record. A key that
	// is at the limit on records has 16 matches in the sample on average.
	sampleStride = machine.HolesMax / 16
	// sampledMatchesMax is the most matches for which no dry run is needed. A
	// key at the limit has more in all but 2 of 100,000 cases, and is otherwise
	// erased all the same.
	sampledMatchesMax = 2
)

// CheckErasure asks whether an erasure may begin. It reads at most a sample of
// the records, and answers true if only a dry run can tell.
type CheckErasure struct{ PlanErasure }

// erasureCheck is the progress of a CheckErasure.
type erasureCheck struct {
	dryRun
	passed  uint64 // the sequences of all finished partitions
	samples uint64 // how many are finished
	matches int
	rules   machine.ErasureCounts
}

// Answer implements query.Of.
func (q CheckErasure) Answer(s *State, needsDryRun *bool) {
	c := progressOf[erasureCheck](s)
	if c.begin == nil && !(c.open(s, &q.PlanErasure) && s.HasRoomForErasure(s.Refuse)) {
		return
	}
	// Only a dry run finds what the caller must decide about. At the limit on
	// holes, only an erasure that removes no record may begin.
	if *needsDryRun = q.Receipt.Job != "" || len(c.undecidedTags) > 0 || s.view.Erasures().Holes() >= machine.HolesMax; *needsDryRun {
		return
	}
	for t, ok := s.view.NextTopic(c.topic); ok; t, ok = s.view.NextTopic(c.topic) {
		if s.yield() || !c.step(s, &t) {
			return
		}
	}
	if refusal := refusalOf(s.view, c.rules); refusal != "" {
		s.Refuse(wire.CodeQuotaExceeded, refusal)
	}
	*needsDryRun = c.matches > sampledMatchesMax
}

// step reads one sampled record, or finishes a partition or the topic. It
// returns false if the record is not loaded yet.
func (c *erasureCheck) step(s *State, t *machine.TopicView) bool {
	s.view.Work().Visit(1)
	if c.part > op.HistoryPartition {
		if key := c.begin.Erasure.Receipt.Key; c.tags[key.In(s.view.TopicDigest(t.ID))] {
			c.rules[machine.ErasedSchedules] += uint64(len(s.view.Erasures().SchedulesOfKey(t.ID, key)))
		}
		c.topic, c.part = t.ID, 0
		return true
	}

	// The sample takes one sequence from each stride of all partitions, laid
	// end to end. A fixed offset could miss a key that alternates with others.
	offset := uint64(op.DigestKey(binary.BigEndian.AppendUint64(nil, c.samples))) % sampleStride
	first, last := s.view.FirstSeq(t.ID, c.part), s.view.LastSeq(t.ID, c.part)
	seq := first + op.Sequence(c.samples*sampleStride+offset-c.passed)
	if seq > last {
		c.passed += uint64(last + 1 - first)
		if c.part++; uint16(c.part) == t.Partitions {
			c.part = op.ResultsPartition
		}
		return true
	}
	// A slow disk shortens the sample. A dry run would be slower still.
	if c.part != op.StepsPartition && s.view.Erasures().IsKept(t.ID, c.part, seq) && !s.isOverdue() {
		rec, found := s.source.Record(t.ID, c.part, seq)
		if found == session.LookupPending {
			s.awaitRead()
			return false
		}
		if found == session.LookupHit && c.matcher.Match(t.ID, c.part, &rec).Number != 0 {
			c.matches++
		}
	}
	c.samples++
	return true
}

// refusalOf says which limit an erasure with the given counts would exceed, or
// returns "".
func refusalOf(v machine.View, counts machine.ErasureCounts) string {
	c := countsOf(counts)
	switch records := c.Messages + c.DeadLetters + c.Results + c.HistoryEvents; {
	case records > machine.HolesMax:
		return fmt.Sprintf("an erasure can remove at most %d records: erase in fewer topics at a time", machine.HolesMax)
	case records > 0 && v.Erasures().Holes() >= machine.HolesMax:
		return fmt.Sprintf("the topics have %d holes, which is the limit for a new erasure: wait until retention has removed older records", machine.HolesMax)
	case c.Schedules > erasedSchedulesMax:
		return fmt.Sprintf("an erasure can delete at most %d schedules: delete some first, or erase in fewer topics at a time", erasedSchedulesMax)
	}
	return ""
}

// HasRoomForErasure reports whether another erasure may begin now. Otherwise it
// calls refuse with a code that clients retry.
func (i *Inspector) HasRoomForErasure(refuse func(wire.Code, string)) bool {
	if i.view.Erasures().Removing() < machine.RemovingMax {
		return true
	}
	refuse(wire.CodeBackpressure, fmt.Sprintf("%d erasures are still removing: try again when some have got further", machine.RemovingMax))
	return false
}
