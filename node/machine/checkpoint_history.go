package machine

import (
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/op"
)

// firstHistoryTable is the number of the first table of the historyTable in a
// record with tagWorkflows.
const firstHistoryTable = 128

// stored returns the tables by their numbers, so a new one goes last.
func (h *historyTable) stored() []storedTable {
	return []storedTable{&h.common, &h.queues, &h.chains, &h.jobs}
}

func (h *historyTable) freeze() (frozen []frozenTable) {
	for i, rows := range h.stored() {
		if rows.Len() > 0 {
			frozen = append(frozen, rows.freeze(byte(firstHistoryTable+i)))
		}
	}
	return frozen
}

// table loads a record with tagWorkflows.
func (l *loader) table(r *reader) error {
	if len(r.b) == 0 || r.b[0] < firstHistoryTable {
		return l.workflows(r)
	}
	h := historyOf(l.m)
	tables, i := h.stored(), int(r.u8())-firstHistoryTable
	if i >= len(tables) {
		return damaged("table %d of the history", i)
	}
	if tables[i] == &h.jobs {
		h.loadJobs(r)
		return nil
	}
	tables[i].load(r)
	common, _ := h.common.Get(keyValue{})
	h.terms = common.Terms
	return nil
}

// loadJobs gives each row a shared runner. The one that was read is borrowed.
func (h *historyTable) loadJobs(r *reader) {
	var block table[historyJob]
	block.load(r)
	for key, job := range block.From(keyValue{}) {
		job.runner = h.share(*job.runner)
		h.jobs.Set(key, job)
	}
}

func (c historyCommon) append(b []byte) []byte {
	return putPair(putPair(putSized(b, c.Terms.Append(nil)), c.nextChain), c.nextJob)
}

func (historyCommon) read(r *reader) historyCommon {
	return historyCommon{history.TermsOf(readSized(r)), keyValue{r.u64(), r.u64()}, keyValue{r.u64(), r.u64()}}
}

func (q historyQueue) append(b []byte) []byte {
	b = putU32(putU16(putU16(b, uint16(q.topic)), uint16(q.group)), q.serial)
	return putU64(putU64(b, uint64(q.first)), q.since)
}

func (historyQueue) read(r *reader) historyQueue {
	return historyQueue{op.TopicID(r.u16()), op.GroupID(r.u16()), r.u32(), op.Sequence(r.u64()), r.u64()}
}

func (c historyChain) append(b []byte) []byte {
	return putU64(putU64(b, uint64(c.newest)), uint64(c.oldest))
}

func (historyChain) read(r *reader) historyChain {
	return historyChain{op.Sequence(r.u64()), op.Sequence(r.u64())}
}

func (j historyJob) append(b []byte) []byte {
	b = putU64(putU64(putU64(putU64(b, j.Runs), uint64(j.LastRun)), uint64(j.EarlyRun)), uint64(j.Repeat))
	b = putU64(putU64(putU64(putU64(b, j.repeatedAt), uint64(j.delivery)), j.started), j.waited)
	b = j.runner.append(b)
	return putBool(putBool(putU16(b, j.attempt), j.isRunning), j.isRecorded)
}

func (historyJob) read(r *reader) historyJob {
	return historyJob{
		Trail:      history.Trail{Runs: r.u64(), LastRun: op.Sequence(r.u64()), EarlyRun: op.Sequence(r.u64()), Repeat: op.Sequence(r.u64())},
		repeatedAt: r.u64(), delivery: op.DeliveryID(r.u64()), started: r.u64(), waited: r.u64(),
		runner:  &runner{readSized(r), readSized(r), readSized(r)},
		attempt: r.u16(), isRunning: r.u8() == 1, isRecorded: r.u8() == 1,
	}
}

func putSized(b, text []byte) []byte { return append(putU16(b, uint16(len(text))), text...) }

func readSized(r *reader) []byte { return r.take(int(r.u16())) }
