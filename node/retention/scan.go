package retention

import "github.com/mortarmq/mortarmq/node/op"

// A step of a scan has so many looks at a record, for a group or for its due
// time. looksPerVisit of them count as one visit.
const (
	looksPerStep  = 256
	looksPerVisit = 16
)

// scan finds the records of a partition that nobody needs, and that are not
// removed yet. It reads none of them.
type scan struct {
	seq, last op.Sequence // what is left to look at
	dueAfter  int64       // log time; a message that is or was due later stays
	keptMax   uint64      // it ends early if more records stay

	group op.GroupID // the last one that has settled seq
	run   op.Gap     // of records that go, since the last one that stays
	kept  uint64
	found []byte // op.Gaps
}

func (s *scan) isDone() bool { return s.seq > s.last || s.kept > s.keptMax }

func (s *scan) endRun() {
	if s.run.First != 0 {
		s.found = s.run.Append(s.found)
	}
	s.run = op.Gap{}
}

// continueScan takes one step, and reports whether that was the last.
func (p *Planner) continueScan(s *scan) bool {
	r, v := &p.round, &p.round.visit
	p.view.Work().Visit(looksPerStep / looksPerVisit)
	delayed, isDelayed := op.Sequence(0), false // no record below it stays for its due time
	for looks := 0; looks < looksPerStep && !s.isDone(); looks++ {
		if next := p.view.NextKept(r.topic, v.part, s.seq); next > s.seq {
			s.seq, s.group = next, 0
			continue
		}
		if delayed < s.seq || delayed == s.seq && !isDelayed {
			delayed, isDelayed = p.view.NextDueAfter(r.topic, v.part, s.seq, s.last, s.dueAfter)
			looks += looksPerVisit
		}

		group, more := p.readerAfter(s.group)
		// A pin also holds a dead letter, which may have no group to ask.
		isPinned := s.group == 0 && !more && p.view.PinnedIn(r.topic, v.part, op.Gap{First: s.seq, Last: s.seq}) != 0
		switch {
		case delayed == s.seq, isPinned, more && !p.isSettled(group, s.seq):
			s.endRun()
			s.kept++
		case more:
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
