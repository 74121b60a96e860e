package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

func keepFor(queue string, millis uint64) op.Op {
	c := op.Configuration{Topic: queue, Settings: op.Overrides("").With(op.SettingKeepFinished, millis)}
	return c.Op()
}

func (l *workflowLog) finishOne(g op.GroupID) {
	job := l.start(l.add(g))
	l.must(l.change(job, op.WorkflowSave, "a", op.WorkflowChange{Value: []byte("v")}))
	l.must(l.answer(op.KindAck, job))
}

func (l *workflowLog) wantEndedAfter(millis op.LogMillis, want int) {
	l.t.Helper()
	l.sweep(millis)
	l.want("ended workflows", l.v.Workflows().Ended, want)
}

// Goal: a changed keep_finished_ms counts from the end of each workflow, and
// only in its own queue.
func TestWorkflowKeepChanges(t *testing.T) {
	l := newWorkflowLog(t)
	l.finishOne(l.parents)
	l.finishOne(l.children)
	l.wantEndedAfter(30_000, 2)
	l.finishOne(l.parents)

	l.must(keepFor("parents", 20_000))
	l.wantEndedAfter(0, 2)
	l.wantEndedAfter(19_000, 2)
	l.must(keepFor("parents", 40_000))
	l.wantEndedAfter(20_000, 2)
	l.wantEndedAfter(3000, 1)
}

// Goal: version 6 keeps its rule. After the upgrade, the time of its workflows
// counts from the change.
func TestWorkflowKeepOfVersionSix(t *testing.T) {
	l := newWorkflowLogOf(t, op.VersionSixth)
	l.finishOne(l.parents)
	l.must(keepFor("parents", 1000))
	l.wantEndedAfter(0, 1)
	l.wantEndedAfter(30_000, 1)

	l.m.settings.Version = op.VersionSeventh
	l.must(keepFor("parents", 10_000))
	l.wantEndedAfter(0, 1)
	l.wantEndedAfter(9000, 1)
	l.wantEndedAfter(3000, 0)
}
