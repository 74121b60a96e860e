// Package question has typed requests that read the jobs of a shared group.
// Each is a type with a method Answer. It needs no kind of query, and no field
// in inspect.Query or inspect.Answer.
//
// The node has checked the caller's rights, that it still leads, and that the
// group exists. A question is answered in one turn and reads no disk. So it
// bounds its work and counts it, and a long list comes in pages.
package question

import (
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
	Tag   wire.JobTag // of the group's jobs
	// Reserve counts bytes of the answer before they are built. If it returns
	// false, the page is full.
	Reserve func(bytes int) bool
}

// idSize is what the id of a job takes of an answer, rounded up.
const idSize = 64

// Ended asks which of some jobs have a final end or do not exist.
type Ended struct{ Jobs []wire.JobID }

// Answer returns those jobs. The caller asks again for any that did not fit.
func (q Ended) Answer(s *State) (ended []wire.JobID) {
	s.View.Work().Visit(len(q.Jobs))
	for _, id := range q.Jobs {
		if id.Tag == s.Tag && id.Partition < s.Group.Partitions {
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
