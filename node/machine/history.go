package machine

// This file passes ops on to package recorder, and reads the histories of jobs.

import (
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/internal/recorder"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// setHistoryTerms applies an op.KindHistory.
func (m *Machine) setHistoryTerms(o *op.Op) {
	before, terms := m.history.Terms, history.TermsOf(o.History)
	m.history.SetTerms(terms)
	if before.DefaultMillis != terms.DefaultMillis || before.KeepsSteps != terms.KeepsSteps || before.LacksRoom != terms.LacksRoom {
		m.workflows.ReplanHistories()
	}
}

// finishHistory has the recorder write the events of the op that had res.
func (m *Machine) finishHistory(res *Result) {
	a := &res.Append
	appended := recorder.Record{Topic: a.Topic, Partition: a.Partition, Sequence: a.Sequence, Timestamp: a.Timestamp}
	m.history.Finish(recorder.Result{IsOK: res.Code == wire.CodeOK, Spared: res.Spared, TopicID: res.TopicID, Appended: appended})
}

// keepInHistory returns for how long the history of a queue keeps the steps of
// an ended workflow, or 0.
func (m *Machine) keepInHistory(g *group) op.LogMillis {
	terms := m.history.Terms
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
func (v View) StepBytesInHistory() uint64 { return v.m.workflows.BytesInHistory() }

// HistoryRecord is an event that the node must append to the store.
type HistoryRecord struct {
	Append
	Value []byte
}

// HistoryRecords returns the events of the last op, borrowed until the next.
func (v View) HistoryRecords() []HistoryRecord { return v.m.events }

// HistoryTerms returns the last terms, or the zero value.
func (v View) HistoryTerms() history.Terms { return v.m.history.Terms }

// KeepsHistory reports whether the runs of a group are recorded.
func (v View) KeepsHistory(id op.GroupID) bool {
	return v.m.history.HasTerms && v.m.history.KeepsHistory(id)
}

// History returns what the history of a topic has.
func (v View) History(id op.TopicID) history.Span { return v.m.history.Span(id) }

// HistoryEntry returns where the lookup of a job begins.
func (v View) HistoryEntry(id op.TopicID, p op.PartitionID, seq op.Sequence) history.Entry {
	e := v.m.history.Entry(id, p, seq)
	e.LateRuns = v.m.limits.LateRuns
	return e
}

// HistoryHasJob reports whether a queue's history has the content of a job from
// a time on. Both times are in Unix ms.
func (v View) HistoryHasJob(id op.TopicID, job JobPlace, published, from uint64) bool {
	return v.m.history.HasJob(id, job.Partition, job.Sequence, published, from)
}
