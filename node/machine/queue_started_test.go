package machine

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func (l *workflowLog) limitStarted(g op.GroupID, most uint64) {
	l.must(op.NewSet(l.topicOf(g), 0, op.Overrides("").With(op.SettingMaxStarted, most)))
}

// wantNoStart checks that a new job is neither planned nor leased, and that
// autoscalers do not count it.
func (l *workflowLog) wantNoStart(job op.Origin) {
	l.t.Helper()
	l.want("the next job", l.next(job.Group).Sequence, op.Sequence(0))
	l.want("leases", l.must(l.lease(job)).Count, uint64(0))
	l.want("startable", l.v.Startable(job.Group, 1, l.h.LogTime), uint64(0))
	l.want("full", l.v.Budgets().Limits(job.Group, l.h.LogTime).StartedFull, true)
}

func (l *workflowLog) wantRejected(parent op.Origin) {
	l.t.Helper()
	res := l.do(l.plain(parent, op.WorkflowSpawn, "rejected"))
	if res.Code != wire.CodeMalformedPayload || !strings.Contains(res.Message, "max_started") {
		l.t.Fatalf("the child gets %v %s", res.Code, res.Message)
	}
}

// Goal: a job counts towards max_started through a wait, a retry and a restart,
// and a redriven job waits like a new one.
func TestMaxStarted(t *testing.T) {
	l := newWorkflowLog(t)
	l.limitStarted(l.parents, 1)
	first, second := l.add(l.parents), l.add(l.parents)
	l.want("startable", l.v.Startable(l.parents, 2, l.h.LogTime), uint64(1))
	child := l.fanOut(l.start(first), 1)[0]
	l.wantNoStart(second)

	l.must(l.answer(op.KindAck, l.start(child)))
	l.want("startable after the wake", l.v.Startable(l.parents, 2, l.h.LogTime), uint64(1))
	l.must(l.answer(op.KindNack, l.start(first)))
	l.must(l.plain(l.start(first), op.WorkflowRestart, ""))
	l.start(first)
	l.wantNoStart(second)

	l.must(l.answer(op.KindDeadLetter, first))
	l.start(second)
	again := l.redrive(first)
	l.wantNoStart(again)
	l.must(l.answer(op.KindAck, second))
	l.start(again)
}

// Goal: one plan starts no more jobs than the limit in all partitions together.
func TestMaxStartedInPartitions(t *testing.T) {
	l := newWorkflowLog(t)
	c := op.Configuration{Topic: "wide", Create: true, Queue: true, Partitions: 3, Settings: op.Overrides("").With(op.SettingMaxStarted, 2)}
	g := l.must(c.Op()).Group
	for i := range op.PartitionID(9) {
		l.must(op.Op{Kind: op.KindPublish, Topic: l.topicOf(g), Partition: i % 3})
	}
	var plan Plan
	plan.Begin(l.v, g, l.h.LogTime, false)
	starts := 0
	for _, ok := plan.Next(); ok; _, ok = plan.Next() {
		plan.Take()
		starts++
	}
	l.want("starts", starts, 2)
	l.want("a pending job starts", plan.TakePending(new(l.v.Queue(g, 0)), 0, 0, true), false)
}

// Goal: a job that counts can have no descendant in any queue with the limit.
// Any other job can.
func TestMaxStartedRejectsChildren(t *testing.T) {
	l := newWorkflowLog(t)
	limited, other, unlimited := l.parents, l.queue("other"), l.children
	l.limitStarted(limited, 5)
	l.limitStarted(other, 5)

	l.children = limited
	job := l.start(l.fanOut(l.start(l.add(unlimited)), 1)[0])
	l.wantRejected(job)
	l.children = other
	l.wantRejected(job)

	l.children = unlimited
	below := l.start(l.fanOut(job, 1)[0])
	l.children = limited
	l.wantRejected(below)
}

// Goal: workflows that are older than the limit count towards it, unless they
// have descendants that it could keep from starting.
func TestMaxStartedAddedLater(t *testing.T) {
	l := newWorkflowLog(t)
	g := l.parents
	elsewhere := l.start(l.add(g))
	l.fanOut(elsewhere, 1)
	l.children = g
	waiting, sleeping := l.start(l.add(g)), l.start(l.add(g))
	l.must(l.change(sleeping, op.WorkflowWaitSignal, "nap", op.WorkflowChange{Millis: op.NoTimeout}))
	child := l.fanOut(waiting, 1)[0]
	counts := func() [2]int {
		limits := l.v.Budgets().Limits(g, l.h.LogTime)
		return [2]int{limits.InProgress, limits.Exempt}
	}

	l.limitStarted(g, 3)
	l.wantNoStart(child)
	l.sweep(0)
	l.want("counted and exempt after the sweep", counts(), [2]int{2, 1})

	// The child is new, but its tree is not.
	grandchild := l.fanOut(l.start(child), 1)[0]
	l.must(l.answer(op.KindAck, l.start(grandchild)))
	l.must(l.answer(op.KindAck, l.start(child)))

	// A raised limit is no new one, and a retried workflow stays exempt.
	l.limitStarted(g, 4)
	l.must(l.answer(op.KindDeadLetter, l.start(waiting)))
	l.start(l.redrive(waiting))
	l.want("after the redrive", counts(), [2]int{2, 1})

	l.must(l.plain(sleeping, op.WorkflowSignal, "go"))
	late := l.fanOut(l.start(sleeping), 1)[0]
	l.want("after a late child", counts(), [2]int{1, 2})
	l.start(late)
	l.wantRejected(l.start(l.add(g)))
}

// Goal: if two queues wait for each other, a limit on both blocks neither.
func TestMaxStartedAddedToCycle(t *testing.T) {
	l := newWorkflowLog(t)
	a, b := l.parents, l.children
	inA, inB := l.start(l.add(a)), l.start(l.add(b))
	ofA := l.fanOut(inA, 1)[0]
	l.children = a
	ofB := l.fanOut(inB, 1)[0]
	l.limitStarted(a, 1)
	l.sweep(0)
	l.limitStarted(b, 1)
	l.sweep(0)

	l.must(l.answer(op.KindAck, l.start(ofB)))
	l.must(l.answer(op.KindAck, l.start(inB)))
	l.start(ofA)
}
