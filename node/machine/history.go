package machine

// This file has the state behind the history of jobs (history.md): which queues
// have one, and where a lookup begins. Since version 7.
//
// Invariant (M35): a topic has a row in queues exactly while it records.

import (
	"bytes"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/op"
)

// Apply depends on these, so they never change.
const (
	// rangesBlock stands for the chain of the ends that span blocks.
	rangesBlock = math.MaxUint64
	// The sweep checks so many rows of each table: for a new chain, and for a
	// Trim or new terms.
	historySweepFew  = 4
	historySweepMany = 1024
)

// historyTable is the replicated state of all histories. Its rows may outlive
// their topics, jobs and records until the sweep comes to them.
type historyTable struct {
	common table[historyCommon] // one row, from the first terms on
	queues table[historyQueue]  // by topic
	chains table[historyChain]  // by historyQueue.key of a block
	jobs   table[historyJob]    // by historyQueue.key of a job in the ledger

	// These only save time and memory.
	terms     history.Terms // as in common
	lastQueue historyQueue  // a row of queues, or the zero value
	runners   map[string]*runner
	runnerKey []byte

	recorder recorder
}

type historyCommon struct {
	history.Terms
	nextChain, nextJob keyValue // of the sweep
}

type historyQueue struct {
	topic  op.TopicID
	group  op.GroupID
	serial uint32
	first  op.Sequence // earlier records are erased
	since  uint64      // Unix ms
}

type historyChain struct {
	newest op.Sequence
	oldest op.Sequence // the publish of the block's first job, or 0
}

// historyJob is a job that has started and not ended.
type historyJob struct {
	history.Trail
	repeatedAt uint64 // Unix ms

	// The others are of its last delivery.
	delivery        op.DeliveryID
	started, waited uint64
	runner          *runner
	attempt         uint16
	isRunning       bool
	isRecorded      bool // Trail.Runs counts it
}

// runner never changes, so that rows can share one.
type runner struct{ task, worker, version []byte }

// runnersMax is how many runners are remembered for sharing.
const runnersMax = 4096

func (r *runner) append(b []byte) []byte {
	return putSized(putSized(putSized(b, r.task), r.worker), r.version)
}

// share returns a copy of r, mostly one that other rows have too.
func (h *historyTable) share(r runner) *runner {
	h.runnerKey = r.append(h.runnerKey[:0])
	if known := h.runners[string(h.runnerKey)]; known != nil {
		return known
	}
	if h.runners == nil || len(h.runners) == runnersMax {
		h.runners = map[string]*runner{}
	}
	own := &runner{bytes.Clone(r.task), bytes.Clone(r.worker), bytes.Clone(r.version)}
	h.runners[string(h.runnerKey)] = own
	return own
}

// historyOf is no method, for the reason of workflowsOf.
func historyOf(m *Machine) *historyTable { return m.historyTable.(*historyTable) }

func (h *historyTable) queue(id op.TopicID) (historyQueue, bool) {
	if h.lastQueue.topic != id && h.queues.Len() > 0 {
		h.lastQueue, _ = h.queues.Get(keyValue{Key: uint64(id)})
	}
	return h.lastQueue, h.lastQueue.topic != 0
}

// queueOf returns the history in which a group records. g may be nil.
func (h *historyTable) queueOf(g *group) (historyQueue, bool) {
	if g == nil {
		return historyQueue{}, false
	}
	q, ok := h.queue(g.topic)
	return q, ok && q.group == g.id
}

func (q historyQueue) key(p op.PartitionID, n op.Sequence) keyValue {
	return keyValue{uint64(q.topic)<<48 | uint64(p)<<32 | uint64(q.serial), uint64(n)}
}

// ownerOf is the inverse of historyQueue.key.
func (h *historyTable) ownerOf(key keyValue) (historyQueue, op.PartitionID, bool) {
	q, ok := h.queue(op.TopicID(key.Key >> 48))
	return q, op.PartitionID(key.Key >> 32), ok && q.serial == uint32(key.Key)
}

// historyTime returns the leader's wall clock, in Unix ms.
func (m *Machine) historyTime() uint64 {
	return uint64(max(1, int64(m.logTime)+m.View().HistoryTerms().WallOffset))
}

// setHistoryTerms applies an op.KindHistory.
func (m *Machine) setHistoryTerms(o *op.Op) {
	h := historyOf(m)
	common, existed := h.common.Get(keyValue{})
	before := common.Terms
	common.Terms = history.TermsOf(o.History)
	h.terms = common.Terms
	h.common.Set(keyValue{}, common)
	if !existed || before.IsDefault != common.IsDefault || before.LacksRoom != common.LacksRoom {
		m.work.Visit(len(m.topics.pairs) / pairsPerVisit)
		for i := range m.topics.pairs {
			m.switchHistory(sourceID(i))
		}
	}
	if before.DefaultMillis != common.DefaultMillis || before.KeepsSteps != common.KeepsSteps || before.LacksRoom != common.LacksRoom {
		m.replanHistories()
	}
	m.sweepHistory(historySweepMany)
}

// groupWithHistory returns a topic's default group if the settings ask for a
// history, or else nil.
func (m *Machine) groupWithHistory(id op.TopicID) *group {
	t, dlq := m.topics.find(id)
	if t == nil || dlq != 0 || historyOf(m).common.Len() == 0 {
		return nil
	}
	millis := t.overrides.Get(op.SettingHistory, op.Unset)
	if millis == 0 || millis == op.Unset && !m.View().HistoryTerms().IsDefault {
		return nil
	}
	return m.defaultGroup(t)
}

// switchHistory begins or ends the history of a topic, to keep M35. One that
// begins again shows nothing from before, because it would have a hole.
func (m *Machine) switchHistory(id op.TopicID) {
	h, key := historyOf(m), keyValue{Key: uint64(id)}
	g := m.groupWithHistory(id)
	if g == nil || m.View().HistoryTerms().LacksRoom {
		h.queues.Delete(key)
		h.lastQueue = historyQueue{}
	} else if _, isOn := h.queue(id); !isOn {
		t, _ := m.topics.find(id)
		first := m.topics.lastSeq(id, op.HistoryPartition) + 1
		h.queues.Set(key, historyQueue{topic: id, group: g.id, serial: uint32(t.serial), first: first, since: m.historyTime()})
	}
}

func (m *Machine) firstEvent(q historyQueue) op.Sequence {
	return max(q.first, m.View().FirstSeq(q.topic, op.HistoryPartition))
}

// sweepHistory checks the next rows, and deletes those that nothing needs.
func (m *Machine) sweepHistory(rows int) {
	h := historyOf(m)
	common, ok := h.common.Get(keyValue{})
	if !ok {
		return
	}
	m.work.Visit(min(rows, h.chains.Len()+h.jobs.Len()) / historySweepFew)
	common.nextChain = sweepRows(&h.chains, common.nextChain, rows, func(key keyValue, c historyChain) bool {
		q, _, ok := h.ownerOf(key)
		return ok && c.newest >= m.firstEvent(q)
	})
	common.nextJob = sweepRows(&h.jobs, common.nextJob, rows, func(key keyValue, _ historyJob) bool {
		q, p, ok := h.ownerOf(key)
		return ok && m.entryOfJob(q, JobPlace{p, op.Sequence(key.Value)}) != nil
	})
	h.common.Set(keyValue{}, common)
}

// sweepRows returns the key with which the next sweep begins.
func sweepRows[T row[T]](t *table[T], next keyValue, rows int, stays func(keyValue, T) bool) keyValue {
	for range min(rows, t.Len()) {
		r, ok := t.Ceiling(next)
		if !ok {
			r, _ = t.Ceiling(keyValue{})
		}
		if !stays(r.Key, r.Value) {
			t.Delete(r.Key)
		}
		next = keyValue{r.Key.Key, r.Key.Value + 1}
		if next.Value == 0 {
			next.Key++
		}
	}
	return next
}

// entryOfJob returns the ledger entry of a queue's job, or nil.
func (m *Machine) entryOfJob(q historyQueue, job JobPlace) *ledgerEntry {
	g := m.groups.find(q.group)
	if g == nil { // the deletion of its topic is under way
		return nil
	}
	if n := m.ledger.find(g.cursors.Find(job.Partition), job.Sequence); n != 0 {
		return m.ledger.At(n)
	}
	return nil
}

// checkHistory verifies M35.
func (m *Machine) checkHistory() error {
	if m.groupAt != 0 { // an op is applied in part
		return nil
	}
	for i := range m.topics.pairs {
		g := m.groupWithHistory(sourceID(i))
		q, isOn := historyOf(m).queue(sourceID(i))
		if isOn != (g != nil && !m.View().HistoryTerms().LacksRoom) || isOn && q.group != g.id {
			return fmt.Errorf("machine: M35: topic %d has the history %+v", sourceID(i), q)
		}
	}
	return nil
}

// HistoryTerms returns the last terms, or the zero value.
func (v View) HistoryTerms() history.Terms { return historyOf(v.m).terms }

// KeepsHistory reports whether the runs of a group are recorded.
func (v View) KeepsHistory(id op.GroupID) bool {
	_, ok := historyOf(v.m).queueOf(v.m.groups.find(id))
	return ok
}

// History returns what the history of a topic has.
func (v View) History(id op.TopicID) history.Span {
	last := v.LastSeq(id, op.HistoryPartition)
	q, isOn := historyOf(v.m).queue(id)
	if !isOn {
		return history.Span{LacksRoom: v.m.groupWithHistory(id) != nil, First: last + 1, Last: last}
	}
	span := history.Span{IsOn: true, First: v.m.firstEvent(q), Last: last}
	if span.First == q.first {
		span.Since = q.since
	} else if span.First > last {
		span.Since = v.m.topics.partition(partitionKey{id, op.HistoryPartition}).timestamp + 1
	}
	return span
}

// HistoryEntry returns where the lookup of a job begins.
func (v View) HistoryEntry(id op.TopicID, p op.PartitionID, seq op.Sequence) history.Entry {
	h, entry := historyOf(v.m), history.Entry{Sequence: seq}
	q, isOn := h.queue(id)
	if !isOn {
		return entry
	}
	chain, _ := h.chains.Get(q.key(p, seq/history.Block))
	ranges, _ := h.chains.Get(q.key(p, rangesBlock))
	entry.Chain, entry.Ranges = chain.newest, ranges.newest

	e := v.m.entryOfJob(q, JobPlace{p, seq})
	if e == nil {
		j, exists := v.Job(q.group, p, seq, v.m.logTime)
		entry.HasEnded = exists && j.State.Ended()
		return entry
	}
	job, _ := h.jobs.Get(q.key(p, seq))
	entry.Trail = job.Trail
	if e.state == DeliveryOut {
		job.follow(e)
		entry.Running = &history.Event{Parts: history.HasRun, Partition: p, Sequence: seq, Task: job.runner.task, Run: job.run()}
	}
	return entry
}

// HistoryHasJob reports whether a queue's history has the content of a job from
// a time on. Both times are in Unix ms.
func (v View) HistoryHasJob(id op.TopicID, job JobPlace, published, from uint64) bool {
	h := historyOf(v.m)
	q, _ := h.queue(id)
	first := v.m.firstEvent(q)
	if chain, _ := h.chains.Get(q.key(job.Partition, job.Sequence/history.Block)); chain.oldest >= first && published >= from {
		return true
	}
	row, _ := h.jobs.Get(q.key(job.Partition, job.Sequence))
	return row.Repeat >= first && row.repeatedAt >= from
}

// follow makes j describe the last delivery of an entry. If that began before
// the history, its start and its worker stay unknown.
func (j *historyJob) follow(e *ledgerEntry) {
	if j.delivery != e.delivery {
		*j = historyJob{Trail: j.Trail, repeatedAt: j.repeatedAt, delivery: e.delivery, attempt: e.attempts, runner: unknownRunner}
	}
}

var unknownRunner = &runner{}

// run returns what is known of the last delivery before its end.
func (j *historyJob) run() history.Run {
	run := history.Run{
		Number: j.Runs, Attempt: j.attempt, IsLate: j.isRecorded, Started: j.started, Waited: j.waited, Previous: j.LastRun,
		Worker: j.runner.worker, Version: j.runner.version,
	}
	if !j.isRecorded {
		run.Number++
	}
	return run
}
