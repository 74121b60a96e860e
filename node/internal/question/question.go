// Package question has typed requests that read the jobs of a shared group.
// Each is a type with a method Answer. It needs no kind of query, and no field
// in inspect.Query or inspect.Answer.
//
// The node has checked the caller's rights, that it still leads, and that the
// group exists. A question bounds its work and counts it, and a long list comes
// in pages. Most are answered in one turn. One that uses Yield or ReadStep
// keeps its progress in itself.
package question

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/activity"
	"github.com/mortarmq/mortarmq/node/internal/jobid"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Of is a question whose answer is a T.
type Of[T any] interface {
	// Answer runs in the node's turn. Its result goes to another goroutine, and
	// must share no memory with the state.
	Answer(*State) T
}

// Func is a question as a query carries it.
type Func func(*State) any

// State is what a question reads. It is borrowed until Answer returns.
type State struct {
	View  machine.View
	Now   op.LogMillis
	Group machine.GroupView
	Tag   wire.JobTag // of the group's topic

	LineageSalt uint32 // see lineage.Info.Salt

	Activity *activity.Board
	Instant  clock.Instant // Now, on the clock of Activity

	// Reserve counts bytes of the answer before they are built. If it returns
	// false, the page is full.
	Reserve func(bytes int) bool
	// TooLarge gives up an answer that has no pages. The question is then asked
	// again, with more room.
	TooLarge func()
	// Refuse ends the question with an error.
	Refuse func(wire.Code, string)

	// If Yield returns true or ReadStep false, Answer returns what it has. That
	// is the answer, or else Answer is called again with Resumed.
	Yield       func() bool
	ReadStep    func(op.Sequence) (format.Record, bool)                 // in op.StepsPartition; 0 gives an empty record
	ReadHistory func(op.Sequence) (format.Record, bool)                 // as ReadStep; a damaged record is empty
	ReadRecord  func(op.PartitionID, op.Sequence) (format.Record, bool) // as ReadStep, in any partition
	Resumed     bool
	// IsOverdue reports whether Answer is called no more, even for a record.
	IsOverdue func() bool

	// AddJob adds a job with its content to the Jobs of the query's answer. If
	// it returns false, the page is full or Answer is called again.
	AddJob func(wire.JobID) bool

	// EncodedHistory returns the first records of a range as they are stored,
	// if they are in memory.
	EncodedHistory func(from, end op.Sequence) (records []byte, n int)

	Wall        clock.WallMillis // Now, on the wall clock
	TagOf       func(op.TopicID) wire.JobTag
	SeesResults func(op.TopicID) bool // private_results does not hide them from the caller

	// needsWholePage makes a page that lacks room TooLarge, instead of shorter.
	needsWholePage bool
}

// isOwn reports whether an id is of a partition of the group.
func (s *State) isOwn(id wire.JobID) bool {
	return id.Partition < s.Group.Partitions && s.View.IsJobID(s.Tag, s.Group.Topic, id)
}

// idSize is what the id of a job takes of an answer, rounded up.
const idSize = 64

// Ended asks which of some jobs have a final end or do not exist.
type Ended struct{ Jobs []wire.JobID }

// Answer returns those jobs. The caller asks again for any that did not fit.
func (q Ended) Answer(s *State) (ended []wire.JobID) {
	s.View.Work().Visit(len(q.Jobs))
	for _, id := range q.Jobs {
		if s.isOwn(id) {
			j, exists := s.View.Job(s.Group.ID, op.PartitionID(id.Partition), op.Sequence(id.Sequence), s.Now)
			if exists && !j.HasFinalEnd() {
				continue
			}
		}
		if !s.Reserve(idSize) {
			break
		}
		ended = append(ended, id)
	}
	return ended
}

// HasJob asks whether an id is that of a job of the group's topic.
type HasJob wire.JobID

// Answer reports it.
func (q HasJob) Answer(s *State) bool { return s.isOwn(wire.JobID(q)) }

// ID asks for the id of the job at a place.
type ID machine.JobPlace

// Answer returns it.
func (q ID) Answer(s *State) wire.JobID {
	return s.View.JobID(s.Tag, s.Group.Topic, q.Partition, q.Sequence)
}

// RowsPerVisit is how many tasks or finished jobs are copied in the time of one
// visit.
const RowsPerVisit = 8

// rowSize is what a task or a finished job takes of an answer at most.
const rowSize = 768

// Rows is an answer from State.Activity.
type Rows[T any] struct {
	Items []T
	Tag   wire.JobTag
	Salts *jobid.Salts
	At    clock.Instant
}

func rowsOf[T any](s *State, items []T) Rows[T] {
	s.View.Work().Visit(len(items) / RowsPerVisit)
	if !s.Reserve(len(items) * rowSize) {
		s.TooLarge()
		return Rows[T]{}
	}
	return Rows[T]{items, s.Tag, s.View.Salts(s.Group.Topic), s.Instant}
}

// Tasks asks for the counts of the group's tasks.
type Tasks struct{}

// Answer returns them in no order.
func (Tasks) Answer(s *State) Rows[activity.Task] { return rowsOf(s, s.Activity.Tasks(s.Group.ID)) }

// Finished asks for the group's last finished jobs.
type Finished struct{}

// Answer returns the newest first.
func (Finished) Answer(s *State) Rows[activity.Finished] {
	jobs := s.Activity.Finished(s.Group.ID)
	for i := range jobs {
		j := &jobs[i]
		if sum, ok := s.View.ReportedCost(op.Origin{Group: s.Group.ID, Partition: j.Partition, Sequence: j.Sequence}); ok {
			j.ReportedCost = new(sum)
		}
	}
	return rowsOf(s, jobs)
}
