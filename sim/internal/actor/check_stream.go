package actor

// This file has the part of workflowWatch that models which chunks each stream
// has, and which of them are void (retracted). Unlike the broker, it tracks
// every chunk individually and does not group them into spans.

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// streamModel is the state that workflowWatch keeps about all job streams.
type streamModel struct {
	rand       *prng.Rand                 // nil unless the knob "streams" is set
	runs       map[op.DeliveryID]ChunkRun // each delivery's chunk numbering, after its last write
	records    map[recordPlace]format.Record
	readers    []*stateReader
	closed     []*workflowJob // ended jobs whose keep_finished_ms has not passed yet
	freedEarly bool           // a sweep may have freed streams before their time
}

func newStreamModel(p *plan.Plan) streamModel {
	if p.Knob("streams") == 0 {
		return streamModel{}
	}
	return streamModel{rand: prng.New(p.Seed).Fork("streams"), runs: map[op.DeliveryID]ChunkRun{}, records: map[recordPlace]format.Record{}}
}

type recordPlace struct {
	topic     op.TopicID
	partition op.PartitionID
	sequence  op.Sequence
}

// jobStream is the part of a workflowJob that models the chunks that it writes
// and the chunks in its own stream.
type jobStream struct {
	sharesStream bool
	openChunks   []*modelChunk // chunks that it has written and that are neither final nor void yet
	claims       []chunkClaim  // chunks that become void if an operator discards its steps; cleared by a restart
	// claimedIn counts the writes that have added claims. It is an upper bound
	// of the chunk ranges (spans) that the broker tracks for the job, which
	// max_spans limits.
	claimedIn int

	chunks          []*modelChunk // the chunks in its own stream
	unjudged        waiver.Reason // why the model cannot check this stream, or ""
	closedIn        int           // the count of applied ops (Actors.ops) when the job ended permanently, or 0
	closedAt        op.LogMillis
	isStreamOverdue bool // a sweep has run after its keep_finished_ms, so the stream may be freed
}

type modelChunk struct {
	value, step    string
	writer, target *workflowJob
	delivery       op.DeliveryID
	index          int // the writer's index in its parent's set of children
	isDropped      bool
	writtenIn      int // the count of applied ops (Actors.ops) when the chunk was written
	voidIn         int // the count of applied ops when the chunk became void (was retracted), or 0
}

// chunkClaim describes when a chunk becomes void if an operator discards steps
// of a job, as a retry from a step does.
type chunkClaim struct {
	*modelChunk
	owner *workflowStep // the chunk is void if this step or set is discarded
	// before is used for a chunk outside any step, and lists the steps that
	// existed before the chunk. The chunk is void if all later steps are
	// discarded.
	before []*workflowStep
}

// ChunkRun numbers the chunks that one delivery of a job writes. Rerun counts
// how often the handler was restarted under that delivery, and Next is the
// index of the next chunk.
type ChunkRun struct {
	Delivery    op.DeliveryID
	Rerun, Next uint32
}

// Line returns the content of the next chunk, and advances Next. The content is
// a line of JSON that differs from that of every other chunk.
func (r *ChunkRun) Line() []byte {
	r.Next++
	sum := prng.Mix(uint64(r.Delivery), uint64(r.Rerun)<<32|uint64(r.Next))
	width := 16
	if sum%16 == 0 {
		width = 3000
	}
	return fmt.Appendf(nil, "\"%x.%d.%d %0*x\"\n", uint64(r.Delivery), r.Rerun, r.Next, width, sum)
}

// skipsChunks reports whether write c would leave a hole in its run's chunks,
// because it has overtaken an earlier write.
func (m *workflowWatch) skipsChunks(c *op.WorkflowChange) bool {
	run := m.streams.runs[c.Delivery]
	return c.Rerun > run.Rerun && c.Index > 0 || c.Rerun == run.Rerun && c.Index > run.Next
}

// followWrite adds the chunks of a stream write that the node has accepted to
// the model.
func (m *workflowWatch) followWrite(j *workflowJob, c *op.WorkflowChange, res *machine.Result) {
	if m.skipsChunks(c) {
		m.fail(PropertyStreamExact, j, "a write from chunk %d on is accepted after %+v", c.Index, m.streams.runs[c.Delivery])
	}
	values := m.newChunks(j, c)
	path := j.pathToStream()
	if s := j.step(c.Name); len(values) == 0 || len(path) == 0 || s != nil && s.isFinal() {
		return
	}
	target, mayLackRoom := path[len(path)-1], c.Flags&op.WorkflowNoRoom != 0
	for _, member := range path {
		member.claimedIn++
		mayLackRoom = mayLackRoom || member.claimedIn > int(m.w.Plan.Knob("max_spans"))
	}
	if !res.StepRecord.Present && !mayLackRoom && target.unjudged == "" {
		m.fail(PropertyStreamExact, j, "the chunk %.30s is dropped without cause", values[0])
	}
	m.noteSaved(values[0])
	for _, value := range values {
		chunk := &modelChunk{value: value, step: string(c.Name), writer: j, target: target, delivery: c.Delivery, writtenIn: m.w.ops}
		chunk.isDropped = !res.StepRecord.Present
		target.chunks, j.openChunks = append(target.chunks, chunk), append(j.openChunks, chunk)
		if chunk.step == "" {
			j.claims = append(j.claims, chunkClaim{modelChunk: chunk, before: slices.Clone(j.steps)})
		}
		for _, child := range path[:len(path)-1] {
			m.w.Coverage.Reach("sim.stream_shared")
			chunk.index = slices.Index(j.in.children, j)
			child.parent.claims = append(child.parent.claims, chunkClaim{modelChunk: chunk, owner: child.in})
		}
	}
}

// newChunks advances the chunk numbering of the write's delivery, and returns
// the chunks that were not written before. It voids open chunks if the write
// reports that the handler or a step runs again.
func (m *workflowWatch) newChunks(j *workflowJob, c *op.WorkflowChange) (values []string) {
	run := m.streams.runs[c.Delivery]
	if c.Rerun < run.Rerun {
		return nil
	}
	if c.Rerun > run.Rerun {
		m.voidOpen(j, anyChunk)
		run = ChunkRun{Rerun: c.Rerun}
	}
	run.Delivery = c.Delivery
	if len(c.Value) == 0 && len(c.Name) > 0 && c.Index == run.Next {
		run.Next++
		m.voidOpen(j, ofStep(c.Name))
	}
	for i, line := range slices.Collect(bytes.Lines(c.Value)) {
		if c.Index+uint32(i) == run.Next {
			want := run.Line()
			if len(line) > wire.MaxChunk {
				want = padded(want, len(line))
			}
			if c.Flags&op.WorkflowNoRoom == 0 && !bytes.Equal(line, want) {
				m.fail(PropertyStreamExact, j, "the log has the chunk %.30s in the place of %.30s", line, want)
			}
			values = append(values, string(bytes.TrimSpace(want)))
		}
	}
	m.streams.runs[c.Delivery] = run
	return values
}

// pathToStream returns j and its ancestors up to the job whose stream gets j's
// chunks. It returns nil if the chunks must not appear in any stream that the
// model checks.
func (j *workflowJob) pathToStream() []*workflowJob {
	path := []*workflowJob{j}
	for ; j.sharesStream; j = j.parent {
		if j.parent != nil && j.parent.end == wire.JobForgotten {
			for above := j.parent; above != nil; above = above.parent {
				above.unjudged = "only a later sweep finds a dead letter gone"
			}
		}
		if j.parent == nil || !j.parent.canGoOn() || j.in.isFinal() {
			j.unjudged = "a child that has lost its parent may have a stream of its own"
			return nil
		}
		path = append(path, j.parent)
	}
	return path
}

func anyChunk(*modelChunk) bool { return true }

func ofStep(name []byte) func(*modelChunk) bool {
	return func(c *modelChunk) bool { return c.step == string(name) }
}

// closeChunks removes the matching chunks from j.openChunks, and returns them.
func (j *workflowJob) closeChunks(matches func(*modelChunk) bool) (closed []*modelChunk) {
	for _, c := range j.openChunks {
		if matches(c) {
			closed = append(closed, c)
		}
	}
	j.openChunks = slices.DeleteFunc(j.openChunks, matches)
	return closed
}

func (m *workflowWatch) voidOpen(j *workflowJob, matches func(*modelChunk) bool) {
	for _, c := range j.closeChunks(matches) {
		m.void(c)
	}
}

// endsUnordered is the waiver for a stream whose job ended in the same op as a
// child that writes to it, for example in a purge.
const endsUnordered = "the order of its end and a child's failure is not known"

func (m *workflowWatch) void(c *modelChunk) {
	switch t := c.target; {
	case c.voidIn != 0:
	case t.closedIn == 0:
		c.voidIn = m.w.ops
	case t.closedIn == m.w.ops || t.end == wire.JobForgotten:
		t.unjudged = endsUnordered
	}
}

// followCallInStream makes a job's open chunks final or void as workflow call c
// requires. Call it before c moves the job's place, the call at which a replay
// resumes.
func (m *workflowWatch) followCallInStream(j *workflowJob, c *op.WorkflowChange) {
	s := j.step(c.Name)
	switch c.Action {
	case op.WorkflowSave:
		for _, chunk := range j.closeChunks(ofStep(c.Name)) {
			j.claims = append(j.claims, chunkClaim{modelChunk: chunk, owner: s})
		}
	case op.WorkflowCatch:
		m.voidOpen(j, ofStep(c.Name))
		// The call at which a replay resumes does not change, so the replay
		// writes the chunks outside steps again.
		if slices.Contains(j.place, s.ownCall()) {
			return
		}
	default:
	}
	j.closeChunks(ofStep(nil))
}

// voidCancelledBelow voids the open chunks of j's cancelled descendants. It is
// called when j ends or restarts, because j's stream accepts no more chunks
// from its descendants after that.
func (m *workflowWatch) voidCancelledBelow(j *workflowJob) {
	if slices.ContainsFunc(j.chunks, func(c *modelChunk) bool { return c.writer != j && c.voidIn == m.w.ops }) {
		m.w.Coverage.Reach("sim.stream_ends_with_writer")
	}
	for _, c := range j.claims {
		if c.writer == j || !slices.Contains(c.writer.openChunks, c.modelChunk) {
			continue
		}
		isCancelled := j.end == wire.JobCancelled || j.cancelledByParent
		for below := c.writer; below != nil && below != j; below = below.spawner {
			isCancelled = isCancelled || below.end == wire.JobAny && below.isCancelling
		}
		switch {
		case j.end == wire.JobForgotten:
			c.target.unjudged = "only a later sweep finds a dead letter gone"
		case isCancelled:
			m.w.Coverage.Reach("sim.stream_outlived")
			m.void(c.modelChunk)
		case j.isCancelling && j.mayBeSwept():
			c.target.unjudged = "a job that is done in spite of its cancel passes on only that of an ancestor"
		}
	}
}

func (j *workflowJob) restartStream() {
	j.closeChunks(ofStep(nil))
	j.claims, j.claimedIn = nil, len(j.openChunks)
}

// voidForgotten voids the chunks of the steps that an operator has just
// discarded from j.
func (m *workflowWatch) voidForgotten(j *workflowJob) {
	for _, c := range j.claims {
		isLost := !slices.Contains(j.steps, c.owner)
		if c.owner == nil {
			isLost = len(j.steps) == 0 || slices.Contains(c.before, j.steps[len(j.steps)-1])
		}
		if isLost && !slices.Contains(j.openChunks, c.modelChunk) { // open chunks are voided by the method redrive instead
			m.w.Coverage.Reach("sim.stream_forgotten")
			m.void(c.modelChunk)
		}
	}
}

// endStream makes the open chunks of job j final or void when the job has
// ended. isDone is true if it was acknowledged.
func (m *workflowWatch) endStream(v machine.View, j *workflowJob, isDone bool) {
	if isDone {
		j.closeChunks(ofStep(nil))
	}
	m.voidOpen(j, func(c *modelChunk) bool { return isDone || c.target != j })
	if !j.canGoOn() {
		m.voidCancelledBelow(j)
		j.closedIn, j.closedAt = m.w.ops, m.now
		m.streams.closed = append(m.streams.closed, j)
	}
}

// loseStream stops the checks of the streams that j is involved in, after its
// queue was reset or deleted.
func (j *workflowJob) loseStream() {
	j.unjudged = "its queue was reset or deleted"
	for _, c := range j.openChunks {
		c.target.unjudged = "only a later sweep ends a child whose queue is gone"
	}
	for _, c := range j.claims {
		if slices.Contains(c.writer.openChunks, c.modelChunk) {
			c.target.unjudged = "only a later sweep ends a child whose queue is gone"
		}
	}
}

// followStreams updates the stream model and runs its readers. Call it after
// the rest of the workflow model has processed the op.
func (m *workflowWatch) followStreams(v machine.View, c *op.WorkflowChange, res *machine.Result) {
	if m.streams.rand == nil {
		return
	}
	if a := res.StepRecord; a.Present && c.Action == op.WorkflowWrite {
		m.streams.records[recordPlace{a.Topic, a.Partition, a.Sequence}] = format.Record{Key: bytes.Clone(c.Key()), Value: bytes.Clone(v.Workflows().StreamRecord())}
	} else if a.Present && c.Action == op.WorkflowStatus {
		m.streams.records[recordPlace{a.Topic, a.Partition, a.Sequence}] = format.Record{Key: bytes.Clone(c.Key()), Value: bytes.Clone(c.Value)}
	}
	if c.Action == op.WorkflowSweep {
		m.streams.freedEarly = m.streams.freedEarly || c.Flags&op.WorkflowEarly != 0
		m.streams.closed = slices.DeleteFunc(m.streams.closed, func(j *workflowJob) bool {
			j.isStreamOverdue = m.jobs[j.at] != j || m.now-j.closedAt >= v.Results().KeepFinished(j.at.Group)
			return j.isStreamOverdue
		})
	}
	for _, j := range m.open {
		if j.end == wire.JobAny {
			m.voidOpen(j, func(c *modelChunk) bool { return c.delivery != j.delivery.Delivery })
		}
	}
	m.runStateReaders(v)
}
