package machine

import (
	"cmp"
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// HistoryRecord is an event that the node must append to the store.
type HistoryRecord struct {
	Append
	Value []byte
}

// HistoryRecords returns the events of the last op, borrowed until the next.
func (v View) HistoryRecords() []HistoryRecord { return historyOf(v.m).recorder.records }

// recorder makes the events of one op. It compares the state before and after,
// so the rules of delivery know nothing of it, and cannot depend on it.
type recorder struct {
	m *Machine
	h *historyTable
	o *op.Op // nil between ops, and before the first terms

	topic  op.TopicID  // of the op's group, which it may delete
	before ledgerEntry // of the delivery that the op may end; seq is 0 for none

	records []HistoryRecord
	values  []byte
}

// begin comes before an op is applied.
func (r *recorder) begin(m *Machine, o *op.Op) {
	h := historyOf(m)
	if h.common.Len() == 0 {
		return
	}
	*r = recorder{m: m, h: h, o: o, records: r.records[:0], values: r.values[:0]}
	job, delivery := deliveryEndedBy(o)
	q, ok := h.queueOf(m.groups.find(job.Group))
	if !ok {
		return
	}
	r.topic = q.topic
	if delivery == 0 {
		return
	}
	if e := m.entryOfJob(q, JobPlace{job.Partition, job.Sequence}); e != nil && e.delivery == delivery {
		r.before = *e
	}
}

// deliveryEndedBy returns the job that an op names, and its delivery if the op
// may end that.
func deliveryEndedBy(o *op.Op) (op.Origin, op.DeliveryID) {
	job := op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}
	switch {
	case len(o.Workflow) > 0:
		c := o.WorkflowChange()
		return c.Job, c.Delivery
	case o.Kind == op.KindAck, o.Kind == op.KindNack, o.Kind == op.KindExpire, o.Kind == op.KindDeadLetter && o.Cause == op.CauseReject:
		return job, o.Delivery
	}
	return job, 0
}

// finish comes after the op.
func (r *recorder) finish(res *Result) {
	if r.o != nil && res.Code == wire.CodeOK {
		r.recordChanges(res)
	}
	r.o = nil
}

func (r *recorder) recordChanges(res *Result) {
	if a := &res.Append; a.Present && a.Partition < op.ResultsPartition {
		r.recordPublish(a)
	}
	switch o := r.o; {
	case r.before.seq != 0:
		r.recordReturn(res)
	case o.Kind == op.KindDeal && r.topic != 0:
		r.noteStarts()
	case o.Kind == op.KindTrim && o.Partition == op.HistoryPartition:
		r.m.sweepHistory(historySweepMany)
	case o.Kind.Metadata():
		r.m.switchHistory(cmp.Or(res.TopicID, r.topic, o.Topic))
	}
}

func (r *recorder) recordPublish(a *Append) {
	q, ok := r.h.queue(a.Topic)
	if !ok {
		return
	}
	o := r.o
	e := history.Event{Parts: history.HasJob, Partition: a.Partition, Sequence: a.Sequence, Task: joboption.Task.In(o.Headers)}
	e.Job = history.Job{Published: a.Timestamp, Priority: o.Priority, Key: o.Key}
	e.Job.SetContent(o.Headers, o.Value)
	if o.Origin.Group == q.group {
		e.Job.Former = r.refTo(o.Origin)
	}
	r.chain(q, &e, a.Sequence/history.Block)
	r.appendJob(q, e)
}

// appendJob adds what a job's record lacks, and appends the event.
func (r *recorder) appendJob(q historyQueue, e history.Event) {
	var name nameBuffer
	e.Job.Name = r.m.groups.find(q.group).names(e.Partition).nameOf(e.Sequence, &name)
	if parent, ok := r.m.View().Parent(op.Origin{Group: q.group, Partition: e.Partition, Sequence: e.Sequence}); ok {
		e.Job.Parent = r.refTo(parent.Job)
	}
	r.append(q, &e)
}

func (r *recorder) refTo(job op.Origin) history.Ref {
	id := r.m.groups.find(job.Group).topic
	t, _ := r.m.topics.find(id)
	return history.Ref{Sequence: job.Sequence, Serial: t.serial, Topic: id, Partition: job.Partition}
}

// noteStarts keeps the leader's notes on the leases of a Deal that had effect.
func (r *recorder) noteStarts() {
	q, _ := r.h.queue(r.topic)
	o, now := r.o, r.m.historyTime()
	var s history.Start
	for notes := o.History; len(notes) > 0; {
		notes = s.Cut(notes)
		if s.Step >= uint64(o.Steps()) {
			return
		}
		step := o.Step(int(s.Step))
		e := r.m.entryOfJob(q, JobPlace{step.Partition, step.Sequence})
		if e == nil || e.delivery != o.Delivery+op.DeliveryID(s.Step) {
			continue
		}
		if s.IfLast != 0 && s.IfLast != uint64(r.m.topics.lastSeq(q.topic, e.partition)) {
			s.Task = nil
		}

		key := q.key(e.partition, e.seq)
		job, _ := r.h.jobs.Get(key)
		job.follow(e)
		job.started, job.waited = now, s.Waited
		job.runner = r.h.share(runner{s.Task, s.Worker, s.Version})
		job.isRunning = true
		if s.HasJob {
			job.Repeat, job.repeatedAt = r.next(q), now
			r.appendJob(q, history.Event{Parts: history.HasJob, Partition: e.partition, Sequence: e.seq, Task: s.Task, Job: s.Job})
		}
		r.h.jobs.Set(key, job)
	}
}

// recordReturn records a run if the op has ended it, and the job lives on.
func (r *recorder) recordReturn(res *Result) {
	q, _ := r.h.queue(r.topic)
	before := &r.before
	e := r.m.entryOfJob(q, JobPlace{before.partition, before.seq})
	if e == nil || e.state == DeliveryOut {
		return
	}
	if e.state == before.state && e.hasExpired() == before.hasExpired() { // the op is a repeat
		return
	}
	key := q.key(e.partition, e.seq)
	job, _ := r.h.jobs.Get(key)
	job.follow(before)
	job.isRunning = false
	if outcome, hasRun := r.outcomeOf(e, res); hasRun {
		event := history.Event{Partition: e.partition, Sequence: e.seq, Task: job.runner.task}
		r.addRun(q, &event, &job, outcome)
		r.addReport(&event.Run)
		r.append(q, &event)
	}
	r.h.jobs.Set(key, job)
}

// outcomeOf returns how the op has ended the delivery of e. One that no handler
// has seen is no run, unless it counts as a failure.
func (r *recorder) outcomeOf(e *ledgerEntry, res *Result) (outcome history.Outcome, hasRun bool) {
	switch o := r.o; {
	case o.Kind == op.KindExpire:
		return history.Expired, true
	case o.WorkflowChange().Action == op.WorkflowDiverge:
		return history.Held, true
	case o.Kind != op.KindNack:
		return history.Suspended, e.wasSuspended()
	case o.Reason == op.NackReject:
		return history.Rejected, true
	case o.Reason == op.NackRetry && !res.Spared, e.failures > r.before.failures:
		return history.Failed, true
	default:
		return history.Released, o.Reason < op.NackUnseen
	}
}

// addRun adds a job's last delivery to the event that is appended next.
func (r *recorder) addRun(q historyQueue, e *history.Event, job *historyJob, outcome history.Outcome) {
	e.Parts |= history.HasRun
	e.Run = job.run()
	e.Run.Outcome = outcome
	job.isRecorded = true
	job.Runs, job.LastRun = e.Run.Number, r.next(q)
	if job.Runs <= history.EarlyRuns {
		job.EarlyRun = job.LastRun
	}
}

func (r *recorder) addReport(run *history.Run) {
	report := history.ReportOf(r.o.History)
	run.Error, run.Log = report.Error, report.Log
	if r.o.Kind == op.KindNack {
		run.Error = r.o.Text
	} else if c := r.o.WorkflowChange(); c.Action == op.WorkflowDiverge {
		run.Error = c.Value
	}
}

// endsInHistory has the state after each kind of end, and the outcome of a run
// that ends with it.
var endsInHistory = [...]struct {
	state   wire.JobState
	outcome history.Outcome
}{
	endCancelled: {wire.JobCancelled, history.Cancelled},
	endDead:      {wire.JobDead, history.Rejected},
	endBuried:    {wire.JobDead, history.Rejected},
	endDone:      {wire.JobDone, history.Done},
	endSkipped:   {wire.JobForgotten, history.Cancelled},
}

// recordEnd is a part of endJobs.
func (r *recorder) recordEnd(g *group, p op.PartitionID, kind endSet, first, last op.Sequence, reason wire.JobReason) {
	if r.o == nil {
		return
	}
	q, ok := r.h.queueOf(g)
	if !ok {
		return
	}
	e, end := history.Event{Parts: history.HasEnd, Partition: p, Sequence: first}, endsInHistory[kind]
	var job historyJob
	if first == last {
		job, _ = r.h.jobs.Get(q.key(p, first))
		r.h.jobs.Delete(q.key(p, first))
	}
	if b := &r.before; b.seq == first && b.partition == p && b.group == g.id {
		job.follow(b)
		r.addRun(q, &e, &job, end.outcome)
		r.addReport(&e.Run)
	} else if job.isRunning {
		r.addRun(q, &e, &job, history.Cancelled)
	}
	if job.runner != nil {
		e.Task = job.runner.task
	}
	e.End = history.End{Last: last, State: end.state, Reason: reason, Trail: job.Trail}
	r.describeWorkflow(g, JobPlace{p, last}, &e)

	block := first / history.Block
	if block != last/history.Block {
		block = rangesBlock
	}
	r.chain(q, &e, block)
	r.append(q, &e)
}

// next returns the sequence of the event that is appended next.
func (r *recorder) next(q historyQueue) op.Sequence {
	return r.m.topics.lastSeq(q.topic, op.HistoryPartition) + 1
}

// chain makes that event the newest of a block.
func (r *recorder) chain(q historyQueue, e *history.Event, block op.Sequence) {
	key := q.key(e.Partition, block)
	c, exists := r.h.chains.Get(key)
	if !exists {
		r.m.sweepHistory(historySweepFew)
	}
	e.Previous, c.newest = c.newest, r.next(q)
	if e.Parts == history.HasJob && e.Sequence == max(1, block*history.Block) {
		c.oldest = c.newest
	}
	r.h.chains.Set(key, c)
}

// Space comes back by whole segments. So those of a young history have about an
// eighth of it, but are worth a file.
const (
	historySegmentShare = 8
	historySegmentMin   = 256 << 10
)

func (r *recorder) append(q historyQueue, e *history.Event) {
	m, start := r.m, len(r.values)
	e.Time = m.historyTime()
	r.values = e.Append(r.values)
	value := r.values[start:]
	m.work.Copy(len(value))

	t, _ := m.topics.find(q.topic)
	key := partitionKey{q.topic, op.HistoryPartition}
	p := m.partitionForAppend(t, 0, key)
	before := p.bytes
	var res Result
	m.appendRecord(p, &op.Op{Timestamp: e.Time, Value: value}, key, &res)

	size := min(m.View().HistoryTerms().SegmentBytes, max(before/historySegmentShare, historySegmentMin))
	shift := bits.Len64(size / 2)
	// Erased events share no segment with later ones.
	if p.last > 1 && (before>>shift != p.bytes>>shift || p.last == q.first) {
		res.Append.First = true
	}
	r.records = append(r.records, HistoryRecord{res.Append, value})
}
