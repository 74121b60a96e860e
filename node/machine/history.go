package machine

// This file passes ops on to package recorder, and reads the histories of jobs.

import (
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/machine/recorder"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// setHistoryTerms applies an op.KindHistory, which sets the cluster-wide
// parameters ("terms") of job histories.
func (m *Machine) setHistoryTerms(o *op.Op) {
	before, terms := m.history.Terms, history.TermsOf(o.History)
	m.history.SetTerms(terms)
	if before.DefaultMillis != terms.DefaultMillis || before.KeepsSteps != terms.KeepsSteps || before.LacksRoom != terms.LacksRoom {
		// These terms decide how long the steps of ended workflows are kept.
		m.workflows.ReplanHistories()
	}
}

// finishHistory tells the recorder the outcome res of the op that was just
// applied, so that it can write the op's history events.
func (m *Machine) finishHistory(res *Result) {
	m.history.Finish(recorder.Result{IsOK: res.Code == wire.CodeOK, Spared: res.Spared, TopicID: res.TopicID})
}

// recordPublish records the job that an op has appended, if any.
func (m *Machine) recordPublish(res *Result) {
	if a := &res.Append; res.Code == wire.CodeOK && a.Sequence != 0 && a.Partition < op.ResultsPartition {
		m.history.RecordPublish(&recorder.Record{Topic: a.Topic, Partition: a.Partition, Sequence: a.Sequence, Timestamp: a.Timestamp})
	}
}

// keepInHistory returns how long the history of queue g keeps the steps of an
// ended workflow, or 0 if it does not keep them.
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
func (v HistoryView) KeepsSteps(id op.GroupID) bool {
	return v.m.keepInHistory(v.m.groups.find(id)) > 0
}

// HistoryRecord is an event of a job's history, which the node must append to
// the store.
type HistoryRecord struct {
	Append
	Value []byte
}

// Records returns the history events that the last op has produced. The
// slice is borrowed until the next Apply.
func (v HistoryView) Records() []HistoryRecord { return v.m.events }

// Terms returns the cluster-wide parameters of job histories that the
// last op.KindHistory has set, or the zero value if there was no such op.
func (v HistoryView) Terms() history.Terms { return v.m.history.Terms }

// Keeps reports whether group id records a history of its jobs' runs.
func (v HistoryView) Keeps(id op.GroupID) bool {
	return v.m.history.HasTerms && v.m.history.KeepsHistory(id)
}

// Span returns whether topic id records a job history, and which records and
// period that history covers.
func (v HistoryView) Span(id op.TopicID) history.Span { return v.m.history.Span(id) }

// Entry returns the positions in the history of topic id at which a
// lookup of job seq in partition p starts to read.
func (v HistoryView) Entry(id op.TopicID, p op.PartitionID, seq op.Sequence) history.Entry {
	e := v.m.history.Entry(id, p, seq)
	e.LateRuns = v.m.limits.LateRuns
	return e
}

// HasJob reports whether the history of topic id has recorded the
// content of job at the time from or later. published is when the job was
// published. Both times are in Unix ms.
func (v HistoryView) HasJob(id op.TopicID, job JobPlace, published, from uint64) bool {
	return v.m.history.HasJob(id, job.Partition, job.Sequence, published, from)
}
