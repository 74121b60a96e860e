package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine/jobid"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/activity"
	"github.com/mortarmq/mortarmq/wire"
)

// rowsPerVisit is how many copied tasks or finished jobs count as one visit on
// the work meter.
const rowsPerVisit = 8

// rowSize is the most bytes that a task or a finished job takes in an answer.
const rowSize = 768

// Rows is the answer to Tasks and to Finished. Items are copied from
// the leader's activity.Board at the time At. Tag and Salts let the caller
// compute job ids.
type Rows[T any] struct {
	Items []T
	Tag   wire.JobTag
	Salts *jobid.Salts
	At    clock.Instant
}

func rowsOf[T any](s *State, items []T) Rows[T] {
	s.view.Work().Visit(len(items) / rowsPerVisit)
	if !s.require(len(items) * rowSize) {
		return Rows[T]{}
	}
	return Rows[T]{items, s.group.Tag, s.view.Salts(s.group.Topic), s.source.Now().Mono}
}

// Tasks asks for the counts of the group's tasks.
type Tasks struct{ In }

// Answer returns the statistics of each task, in no particular order.
func (Tasks) Answer(s *State, a *Rows[activity.Task]) {
	*a = rowsOf(s, s.sessions.Activity().Tasks(s.group.ID))
}

// Finished asks for the group's last finished jobs.
type Finished struct{ In }

// Answer returns the finished jobs with their reported costs, the newest first.
func (Finished) Answer(s *State, a *Rows[activity.Finished]) {
	jobs := s.sessions.Activity().Finished(s.group.ID)
	for i := range jobs {
		j := &jobs[i]
		if sum, ok := s.view.Budgets().ReportedCost(op.Origin{Group: s.group.ID, Partition: j.Partition, Sequence: j.Sequence}); ok {
			j.ReportedCost = new(sum)
		}
	}
	*a = rowsOf(s, jobs)
}
