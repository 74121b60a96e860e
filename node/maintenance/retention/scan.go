package retention

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// One step of a scan makes up to looksPerStep checks, each of a record against
// a group or against its due time. The work meter counts looksPerVisit checks
// as one visit.
const (
	looksPerStep  = 256
	looksPerVisit = 16
)

// scan finds the records of a partition that are no longer needed, but are not
// removed yet. It uses only the state in memory, and reads no record.
type scan struct {
	seq, last op.Sequence // the range that remains to be checked
	dueAfter  int64       // log time; a delayed message that is or was due later must be kept
	keptMax   uint64      // the scan ends early if more records than this must be kept
	// keepsLive says that the live dead letters above expired must be kept.
	keepsLive bool
	expired   op.Sequence

	group op.GroupID // the last group that was found to have settled seq
	run   op.Gap     // the current run of removable records
	kept  uint64
	found []byte // the finished runs, encoded as op.Gaps
}

func (s *scan) isDone() bool { return s.seq > s.last || s.kept > s.keptMax }

func (s *scan) endRun() {
	if s.run.First != 0 {
		s.found = s.run.Append(s.found)
	}
	s.run = op.Gap{}
}

// continueScan takes one step of the scan s, and reports whether the scan is
// finished.
func (p *Planner) continueScan(s *scan) bool {
	r, v := &p.round, &p.round.visit
	p.view.Work().Visit(looksPerStep / looksPerVisit)
	delayed, isDelayed := op.Sequence(0), false // no record below delayed must be kept because of its due time
	for looks := 0; looks < looksPerStep && !s.isDone(); looks++ {
		if next := p.view.Retention().NextKept(r.topic, v.part, s.seq); next > s.seq {
			// Records that are already removed do not count as kept, and do not
			// end the current run.
			s.seq, s.group = next, 0
			continue
		}
		// NextDueAfter examines only a few messages in one call. If it has
		// found none, delayed is only the place to continue, so it is called
		// again when the scan gets there.
		if delayed < s.seq || delayed == s.seq && !isDelayed {
			delayed, isDelayed = p.view.Retention().NextDueAfter(r.topic, v.part, s.seq, s.last, s.dueAfter)
			looks += looksPerVisit
		}

		group, more := p.readerAfter(s.group)
		// isSettled checks for pins too, but a dead-letter topic may have no
		// group for which to call it. Its pinned records must still be kept.
		isPinned := s.group == 0 && !more && p.view.Workflows().PinnedIn(r.topic, v.part, op.Gap{First: s.seq, Last: s.seq}) != 0
		isLive := s.keepsLive && s.seq > s.expired && p.view.DeadLetter(r.topic, v.part, s.seq) == machine.DeadLetterLive
		switch {
		case delayed == s.seq, isPinned, isLive, more && !p.isSettled(group, s.seq):
			s.endRun()
			s.kept++
		case more:
			// Every group must have settled the record. Stay at it, and check
			// the next group.
			s.group = group
			continue
		case s.run.First == 0:
			s.run = op.Gap{First: s.seq, Last: s.seq}
		default:
			s.run.Last = s.seq
		}
		s.seq, s.group = s.seq+1, 0
	}
	if s.isDone() {
		s.endRun()
	}
	return s.isDone()
}
