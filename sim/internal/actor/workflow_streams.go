package actor

// This file has what a workflowWorker adds under the knob streams. It writes
// chunks before its requests, and follows the streams of any jobs.

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// followersMax bounds the streams that a worker follows at once.
const followersMax = 24

// workerStreams is that part of a workflowWorker. A crash empties it.
type workerStreams struct {
	life      uint64
	writers   map[uint64]*chunkWriter // by delivery
	followers []*streamReader
}

// chunkWriter waits for no answer. Each write repeats what is not confirmed.
type chunkWriter struct {
	ChunkRun
	lines  [][]byte // of each chunk, after the line with its step
	stored uint32
}

// beginStream begins a run, if the plan and the log have streams.
func (k *workflowWorker) beginStream(receipt wire.Receipt) {
	m := &k.w.workflows
	if !m.streams.isOn {
		return
	}
	if k.streams.life != k.life {
		k.streams = workerStreams{life: k.life, writers: map[uint64]*chunkWriter{}}
	}
	k.streams.writers[receipt.DeliveryID] = &chunkWriter{ChunkRun: ChunkRun{Delivery: op.DeliveryID(receipt.DeliveryID)}}
	k.write(receipt, nil)
	if len(m.open) > 0 && len(k.streams.followers) < followersMax && !k.w.Quiesced && k.rand.Bool(500) {
		r := m.newStreamReader(oneOf(k.rand, m.open...))
		k.streams.followers = append(k.streams.followers, r)
		k.follow(r)
	}
}

// addChunks comes before a request is sent.
func (k *workflowWorker) addChunks(q *wire.WorkflowRequest) {
	switch {
	case k.streams.writers[q.Receipt.DeliveryID] == nil:
	case q.Action == wire.WorkflowSave || q.Action == wire.WorkflowFail:
		k.write(q.Receipt, q.Name)
	default:
		q.SharesStream = q.Action == wire.WorkflowSpawn && k.rand.Bool(700)
		k.write(q.Receipt, nil)
	}
}

// write often writes a few chunks, mostly for a step.
func (k *workflowWorker) write(receipt wire.Receipt, step []byte) {
	w := k.streams.writers[receipt.DeliveryID]
	if k.rand.Bool(400) || len(w.lines) > 60 {
		return
	}
	if k.rand.Bool(30) {
		w = &chunkWriter{ChunkRun: ChunkRun{Delivery: w.Delivery, Rerun: w.Rerun + 1}}
		k.streams.writers[receipt.DeliveryID] = w
	}
	for range k.rand.Weighted(1, 6, 3, 3) {
		name, line := oneOf(k.rand, step, step, step, nil, []byte("step0")), w.Line()
		if w.Next == 3 { // chunks are many, and would leave no large value to the rest
			line = k.w.workflows.enlarge(k.rand, line, mediumSizes)
		}
		if name != nil && k.rand.Bool(60) {
			line = []byte("\n")
		}
		w.lines = append(w.lines, fmt.Appendf(nil, "\t%s\n%s", name, line))
	}
	q := wire.WorkflowRequest{Action: wire.WorkflowWrite, Receipt: receipt, First: w.stored, Millis: uint64(w.Rerun)}
	heading := []byte("\t\n")
	for _, both := range w.lines[w.stored:] {
		q.Value = append(q.Value, bytes.TrimPrefix(both, heading)...)
		heading = both[:bytes.IndexByte(both, '\n')+1]
	}
	sent, m := w.ChunkRun, &k.w.workflows
	k.callWorkflow(&q, func(a *workflowAnswer) {
		if a == nil {
			return
		}
		w.stored = max(w.stored, sent.Next)
		inLog := m.streams.runs[sent.Delivery]
		isMissing := inLog.Rerun < sent.Rerun || inLog.Rerun == sent.Rerun && inLog.Next < sent.Next
		if m.judges(PropertyStreamExact, "a confirmed write is in the log") && isMissing {
			k.w.Fail(PropertyStreamExact, "the write %+v is confirmed, and the log has %+v", sent, inLog)
		}
	})
}

// follow reads a stream until its job has ended for good.
func (k *workflowWorker) follow(r *streamReader) {
	j := r.job
	if !r.isJudged() || r.hasEnded && (!j.canGoOn() || k.w.Quiesced) {
		k.streams.followers = slices.DeleteFunc(k.streams.followers, func(other *streamReader) bool { return other == r })
		return
	}
	id := j.id(oneOf(k.rand, j.first, j.at))
	read := wire.StreamRead{Wait: k.rand.Bool(900), Queue: []byte(j.queue), Job: []byte(id.String()), Cursor: []byte(r.cursor)}
	ref := k.send(core.Input{Kind: core.InputCall, Call: &wire.Call{Method: []byte(wire.MethodStream), Body: read.Append(nil)}})
	sentIn := k.w.ops
	k.calls[ref] = func(c *core.Called) {
		k.w.Trace("stream: %v after %q: %d %.300s%s", j.at, r.cursor, c.Status, c.Body, c.Err.Message)
		pause := clock.Second
		switch {
		case !r.isJudged():
		case c.Status == 200:
			page := r.take(c.Body, k.rand)
			if len(page.Events) == 0 && read.Wait && !page.More && !page.Ended {
				r.fail("waits, and gets an empty page")
			}
			if !page.More && !page.Ended && !read.Wait {
				r.checkResets(sentIn)
			}
			if !page.Ended {
				pause = oneOf[clock.Duration](k.rand, 1, 1, 1, 30, 1500) * clock.Millisecond
			}
		case bytes.Contains(c.Body, []byte(wire.CodeUnknownJob.String())) && k.w.Plan.Knob("max_salts") > 4 && j.canGoOn():
			r.fail("is refused: %s", c.Body)
		}
		r.isRefused = c.Status > 200
		k.within(pause, func() { k.follow(r) })
	}
	if k.rand.Bool(100) {
		k.within(100*clock.Millisecond, func() {
			k.in, k.turnAt = append(k.in, core.Input{Kind: core.InputCancelCall, Ref: ref}), k.w.Now
		})
	}
}

// unfinished keeps the run going until each reader of an ended job knows that.
func (k *workflowWorker) unfinished() string {
	if k.core == nil || k.streams.life != k.life {
		return ""
	}
	for _, r := range k.streams.followers {
		isLate := r.job.end != wire.JobAny && !r.hasEnded && r.isJudged()
		if isLate && !k.w.Waived(PropertyStreamExact, "a reader gets the end", waiver.When(r.isRefused, k.w.faults.IfDamage())) {
			return fmt.Sprintf("a reader of %s %v has not got its end", r.job.queue, r.job.at)
		}
	}
	return ""
}
