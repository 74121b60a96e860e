package question

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// workflowsVisitedMax bounds the workflows that a page looks at. Most of a
	// queue's may have ended.
	workflowsVisitedMax = 65_536
	// rereadsMax bounds how often the steps of one workflow are begun again
	// because it has moved on. A busy one must not hold up the list.
	rereadsMax = 3
)

// Workflows asks for at most Max workflows that live or can be retried, by
// their first jobs and from From on. Their current jobs go to State.AddJob.
type Workflows struct {
	From machine.JobPlace
	Max  int

	answer WorkflowPage
	visits int
	next   listedWorkflow
}

// WorkflowPage has the first page of steps for each job that was added.
type WorkflowPage struct {
	Steps []api.Steps
	Next  machine.JobPlace // where the list goes on, unless it is Done
	Done  bool
	Total int // in the whole queue
	// Applied is the node's last entry.
	Applied op.Number
}

// listedWorkflow is the progress of the workflow at WorkflowPage.Next.
type listedWorkflow struct {
	view     machine.WorkflowView // when its steps were begun
	restarts uint32               // likewise
	rereads  int
	steps    *Steps // nil until they are begun
	hasSteps bool   // all are read
}

// Answer returns those of partition after partition.
func (q *Workflows) Answer(s *State) WorkflowPage {
	if !s.Resumed {
		*q = Workflows{From: q.From, Max: q.Max, answer: WorkflowPage{Next: q.From}}
		s.View.Work().Visit(int(s.Group.Partitions) / RowsPerVisit)
		for p := range op.PartitionID(s.Group.Partitions) {
			q.answer.Total += s.View.WorkflowsIn(s.Group.ID, p)
		}
	}
	q.answer.Applied, _, _ = s.View.Applied()
	for at := &q.answer.Next; uint16(at.Partition) < s.Group.Partitions; {
		if len(q.answer.Steps) >= q.Max || q.visits >= workflowsVisitedMax || s.Yield() {
			return q.answer
		}
		s.View.Work().Visit(1)
		q.visits++
		first := s.View.NextWorkflow(op.Origin{Group: s.Group.ID, Partition: at.Partition, Sequence: at.Sequence})
		if first.Sequence != at.Sequence {
			q.next = listedWorkflow{}
		}
		if first.Sequence == 0 {
			*at = machine.JobPlace{Partition: at.Partition + 1}
			continue
		}
		at.Sequence = first.Sequence
		if !q.add(s, first) {
			return q.answer
		}
		at.Sequence++
		q.next = listedWorkflow{}
	}
	q.answer.Done = true
	return q.answer
}

// add adds a workflow to the page if it can go on, and reports whether the next
// one may follow.
func (q *Workflows) add(s *State, first op.Origin) bool {
	w, _ := s.View.Workflow(first)
	if w.Steps == 0 || w.State > machine.WorkflowDead {
		return true
	}
	if w.State == machine.WorkflowDead {
		// The workflow outlasts its dead letter until a sweep notices.
		if j, _ := s.View.Job(first.Group, first.Partition, w.Current, s.Now); !j.LetterLive {
			return true
		}
	}
	id := s.View.JobID(s.Tag, s.Group.Topic, first.Partition, w.Current)

	// A place from one moment and steps from another would look like a run
	// that has diverged.
	n := &q.next
	restarts, _ := s.View.Restarts(first)
	hasMoved := n.view != w || n.restarts != restarts
	if hasMoved && n.rereads <= rereadsMax {
		*n = listedWorkflow{view: w, restarts: restarts, rereads: n.rereads + 1}
	}

	// One that does not fit ends the page. Only the first needs more room.
	inner, isCut := *s, false
	inner.needsWholePage = true
	inner.TooLarge = func() {
		isCut = true
		if len(q.answer.Steps) == 0 {
			s.TooLarge()
		}
	}
	inner.Yield = func() bool {
		isCut = isCut || s.Yield()
		return isCut
	}
	inner.IsOverdue = func() bool { return false } // the list goes on at this workflow
	inner.ReadStep = func(seq op.Sequence) (format.Record, bool) {
		rec, ok := s.ReadStep(seq)
		isCut = isCut || !ok
		return rec, ok
	}
	if !n.hasSteps {
		inner.Resumed = n.steps != nil
		if n.steps == nil {
			n.steps = &Steps{Job: id, Max: wire.MaxWorkflowSteps, WithResults: true}
		}
		n.steps.Answer(&inner)
		n.hasSteps = !isCut
	}
	if !n.hasSteps || !s.AddJob(id) {
		return false
	}
	q.answer.Steps = append(q.answer.Steps, n.steps.answer)
	return true
}
