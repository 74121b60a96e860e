package machine

// This file keeps ended workflows beyond keep_finished_ms, for the setting
// history_steps (history.md, "Steps"). Since version 8.

import (
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/op"
)

// byteCount is a row that counts bytes.
type byteCount struct{ bytes uint64 }

func (c byteCount) append(b []byte) []byte { return putU64(b, c.bytes) }

func (byteCount) read(r *reader) byteCount { return byteCount{r.u64()} }

// keepInHistory returns for how long the history of a queue keeps the steps of
// an ended workflow, or 0.
func (m *Machine) keepInHistory(g *group) op.LogMillis {
	terms := historyOf(m).terms
	byDefault := uint64(0)
	if terms.KeepsSteps {
		byDefault = 1
	}
	if terms.LacksRoom || !m.hasWorkflows(g) || m.setting(g, op.SettingHistorySteps, byDefault) == 0 {
		return 0
	}
	return op.LogMillis(m.setting(g, op.SettingHistory, terms.DefaultMillis))
}

// KeepsSteps reports whether the history of a group has the steps and the
// results of its workflows.
func (v View) KeepsSteps(id op.GroupID) bool { return v.m.keepInHistory(v.m.groups.find(id)) > 0 }

// StepBytesInHistory returns the size of the workflows that only a history
// keeps.
func (v View) StepBytesInHistory() uint64 { return workflowsOf(v.m).bytesInHistory }

// moveToHistory leaves an ended workflow to its queue's history, or frees it if
// that does not keep it any longer. ended is its row of the agenda.
func (m *Machine) moveToHistory(w *workflow, ended progress) {
	t := workflowsOf(m)
	g, _ := m.partitionOfLane(w.id.lane)
	keep := m.keepInHistory(g)
	until := ended.index + uint32((keep+999)/1000)
	if keep == 0 || retryTime(until)*1000 <= m.retryTime() {
		m.setWorkflowState(w, workflowFreeing)
		return
	}
	t.leaveAgenda(w)
	w.state, w.sweepAt = workflowInHistory, until
	t.inHistory.Set(w.agendaKey(), ended)
	t.put(w)
}

// historyIsDue returns when a sweep must free the first workflow of a history.
func (m *Machine) historyIsDue() retryTime {
	t := workflowsOf(m)
	if t.bytesInHistory > historyOf(m).terms.StepBytes {
		return 0
	}
	return firstDue(&t.inHistory)
}

// replanHistories follows a change of the terms that concerns all queues.
func (m *Machine) replanHistories() {
	t := workflowsOf(m)
	if t.inHistory.Len() == 0 {
		return
	}
	m.work.Visit(t.lanes.Len() / pairsPerVisit)
	for key := range t.lanes.From(keyValue{}) {
		t.replans.Set(key, sequenceRow{})
	}
}

// countOutcome adds the outcome of a child to what its parent will take of a
// history. A workflow's own row counts only the values of its steps.
func (m *Machine) countOutcome(parent jobRef, bytes int) {
	t := workflowsOf(m)
	if g, _ := m.partitionOfLane(parent.lane); bytes > 0 && m.keepInHistory(g) > 0 {
		sum, _ := t.outcomeBytes.Get(parent.key())
		t.outcomeBytes.Set(parent.key(), byteCount{sum.bytes + uint64(bytes)})
	}
}

// describeWorkflow adds to the end of a job that it was a workflow, and its
// result if the history keeps that.
func (r *recorder) describeWorkflow(g *group, job JobPlace, e *history.Event) {
	if r.m.settings.Version < op.VersionEighth {
		return
	}
	t := workflowsOf(r.m)
	ref := jobRef{t.laneOf(g, job.Partition), job.Sequence}
	if ref.lane == 0 {
		return
	}
	w, ok := t.find(ref)
	e.End.IsWorkflow = ok && w.steps > 0
	isItsAck := r.o.Kind == op.KindAck && r.o.Group == g.id && r.o.Partition == job.Partition && r.o.Sequence == job.Sequence
	if e.End.IsWorkflow && isItsAck && r.o.HasResult && r.m.keepInHistory(g) > 0 {
		e.End.HasResult, e.Result = true, r.o.Value
	}
}
