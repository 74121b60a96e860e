package node

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// write sends the lines of wire.ChunksByStep, after so many earlier chunks.
func (f *flows) write(j flowJob, written int, lines string) {
	f.t.Helper()
	f.mustCall(j, "", wire.WorkflowRequest{Action: wire.WorkflowWrite, First: uint32(written), Value: []byte(lines)})
}

// streamReader is a connection that reads the stream of a job of q.
type streamReader struct {
	*flows
	job    wire.JobID
	cursor string // of the last page
}

func (f *flows) readerOf(j flowJob) *streamReader {
	own := *f
	own.login("all")
	return &streamReader{flows: &own, job: j.id}
}

func (r *streamReader) request(id int, waits bool) []byte {
	m := wire.StreamRead{Wait: waits, Queue: []byte("q"), Job: []byte(r.job.String()), Cursor: []byte(r.cursor)}
	return (&wire.Call{ID: uint64(id), Method: []byte(wire.MethodStream), Body: m.Append(nil)}).Append(nil)
}

// results returns the pages and refusals that come within a moment. An event is
// the start of its value, its state, or its type.
func (r *streamReader) results() (text string) {
	r.t.Helper()
	r.pass(200 * clock.Millisecond)
	r.p.check(r.node.Check())
	for _, frame := range r.p.frames {
		var result wire.CallResult
		if frame.Op != wire.OpNotice || result.Decode(frame.Payload) != nil {
			continue
		}
		var page api.StreamPage
		var refusal api.Error
		r.p.check(cmp.Or(json.Unmarshal(result.Body, &page), json.Unmarshal(result.Body, &refusal)))
		var events []string
		for _, e := range page.Events {
			events = append(events, cmp.Or(string(e.Value[:min(len(e.Value), 2)]), e.State, e.Type))
		}
		if page.More {
			events = append(events, "more")
		}
		text += "[" + refusal.Name + strings.Join(events, " ") + "]"
		r.cursor = page.Cursor
	}
	r.p.frames = nil
	return text
}

func (r *streamReader) wants(page string) {
	r.t.Helper()
	r.p.send(r.request(1, false))
	r.equal(r.results(), page)
}

func (r *streamReader) setUnwritten(bytes int) {
	r.event(net.Event{Kind: net.EventProgress, Conn: r.p.id, Queued: bytes})
}

// Goal: whatever is news for a reader ends its wait, and nothing else does.
func TestStreamReadWaits(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(f *flows, j flowJob, r *streamReader)
		want string
	}{
		"chunk":  {func(f *flows, j flowJob, _ *streamReader) { f.write(j, 0, "1\n") }, "[1][1]"},
		"status": {func(f *flows, j flowJob, _ *streamReader) { f.setStatus(j, "k", "2") }, "[2][2]"},
		"ack":    {func(f *flows, j flowJob, _ *streamReader) { f.finish(j, "") }, "[done][done]"},
		"reject": {func(f *flows, j flowJob, _ *streamReader) { f.reject(j) }, "[dead][dead]"},
		"step":   {func(f *flows, j flowJob, _ *streamReader) { f.save(j, "a", "1") }, ""},
		"other":  {func(f *flows, _ flowJob, _ *streamReader) { f.write(f.newJob(), 0, "1\n") }, ""},
		"cancel": {func(_ *flows, _ flowJob, r *streamReader) { r.p.ok((&wire.Call{ID: 2, Cancel: true}).Append(nil)) }, "[]"},
		"close":  {func(f *flows, _ flowJob, r *streamReader) { r.p.drop(); f.p.drop() }, ""},
		"delete": {func(f *flows, j flowJob, _ *streamReader) {
			f.p.ok((&wire.Call{ID: 2, Cancel: true}).Append(nil)) // only its own connection can cancel a read
			broker{f.node}.Propose(&op.Op{Kind: op.KindTopicDelete, Topic: op.TopicID(j.TopicID), Name: []byte("q")}, noRef)
			f.turn()
		}, "[UNKNOWN_TOPIC][UNKNOWN_TOPIC]"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFlows(t, nil)
			j := f.newJob()
			r := f.readerOf(j)
			r.p.ok(r.request(1, true))
			r.p.ok(r.request(2, true))
			f.equal(r.results(), "")
			c.act(f, j, r)
			f.equal(r.results(), c.want)
		})
	}
}

// Goal: a bad read is refused at once, and so is one too many.
func TestStreamReadLimits(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	f.equal(f.try((&wire.Call{ID: 1, Method: []byte(wire.MethodStream)}).Append(nil)).Code, wire.CodeMalformedPayload)
	r := f.readerOf(j)
	r.p.ok(r.request(1, true))
	f.equal(r.try(r.request(1, true)).Code, wire.CodeMalformedPayload)

	r = f.readerOf(j)
	for id := 1; id < wire.MaxStreamReadsPerConn; id++ {
		r.p.send(r.request(id, true))
	}
	f.equal(r.results(), "")
	r.p.ok(r.request(wire.MaxStreamReadsPerConn, true))
	f.equal(r.try(r.request(wire.MaxStreamReadsPerConn+1, true)).Code, wire.CodeBackpressure)
}

// Goal: reads take turns at the disk. A client that stops reading holds up no
// other, and gets its pages when it goes on.
func TestStreamReadsShareDisk(t *testing.T) {
	const reads = 40
	f := newFlows(t, nil)
	j := f.newJob()
	f.write(j, 0, "1\n")
	f.restartCold()
	stalled, other := f.readerOf(j), f.readerOf(j)
	for _, r := range []*streamReader{stalled, other} {
		for i := range reads {
			r.p.send(r.request(i+1, true))
		}
		f.turn()
		r.p.check(f.node.Check())
	}
	stalled.setUnwritten(2 << 20)
	f.equal(other.results(), strings.Repeat("[1]", reads))
	f.equal(stalled.results(), "")
	stalled.setUnwritten(0)
	f.until("a page", func() bool { return len(stalled.p.frames) > 0 })
	f.equal(stalled.results(), strings.Repeat("[1]", reads))
}

// Goal: a page ends at its size, also within a write or the status, and the
// next one goes on there.
func TestStreamPageSize(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	large := func(digit string) string { return strings.Repeat(digit, wire.MaxChunk) + "\n" }
	f.write(j, 0, large("1")+large("2")+large("3")+large("4"))
	f.setStatus(j, "k", "5")
	f.write(j, 4, "6\n")
	r := f.readerOf(j)
	for _, page := range []string{"[11 22 more]", "[33 44 more]", "[5 6]", "[]"} {
		r.wants(page)
	}
	f.equal(f.steps(j).HasChunks, true)
}

// Goal: the reader of a plain job follows its retries.
func TestStreamFollowsPlainJob(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	r := f.readerOf(j)
	for range 2 {
		f.reject(j)
		f.pass(clock.Second)
		r.wants("[dead]")
		f.retry(j)
		j = f.receive("q")
	}
	f.write(j, 0, "1\n")
	r.wants("[1]")
}

// Goal: on a full disk the job goes on, and its readers learn of the gap.
func TestStreamOnFullDisk(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	f.write(j, 0, "1\n")
	f.disk.SetCapacity(f.disk.Used() + 1<<16)
	f.until("low space", func() bool { return f.node.space.low })
	f.write(j, 1, "2\n3\n")
	f.write(j, 3, "4\n")
	f.disk.SetCapacity(1 << 40)
	f.until("room", func() bool { return !f.node.space.low })
	f.write(j, 4, "5\n")
	f.readerOf(j).wants("[1 gap 5]")
}

// Goal: retention frees the chunks of ended jobs around those of a living one.
func TestStreamRetention(t *testing.T) {
	f := newFlows(t, nil)
	f.set("q", op.SettingKeepFinished, 1000)
	living, ended := f.newJob(), f.newJob()
	for i := range 90 {
		f.write(ended, i, strings.Repeat("9", 5000)+"\n")
		if i%40 == 39 {
			f.write(living, i/40, strconv.Itoa(i)+"\n")
		}
	}
	isKept := func(seq op.Sequence) bool {
		return f.node.view.Retention().NextKept(op.TopicID(living.TopicID), op.StreamsPartition, seq) == seq
	}
	f.finish(ended, "")
	f.patience = clock.Hour
	f.until("freed chunks", func() bool { return !slices.ContainsFunc([]op.Sequence{1, 60}, isKept) })
	f.readerOf(living).wants("[39 79]")
}

// Goal: a deposed leader does not tell an end, which a retry may have undone.
// Its waiting readers are sent away.
func TestStreamAtDeposedLeader(t *testing.T) {
	c := newLagging(t, nil)
	f := flowsOn(&harness{c.leader()})
	ended, running := f.reject(f.newJob()), f.newJob()
	f.pass(clock.Second)
	readers := []*streamReader{f.readerOf(ended), f.readerOf(ended), f.readerOf(running)}
	readers[0].wants("[dead]")
	c.isolate(c.lead)
	for _, r := range readers {
		r.p.ok(r.request(1, true))
		f.equal(r.results(), "")
	}
	f.pass(20 * clock.Second)
	for _, r := range readers {
		f.equal(r.results(), "[STALE_LEADER_EPOCH]")
	}
}

// Goal: the open chunks of a cancelled descendant are void, although it is
// still running when its chunks stop reaching the stream.
func TestStreamOutlivedByCancelledWriter(t *testing.T) {
	cancel := func(f *flows, j flowJob) { f.mustCall(j, "set", wire.WorkflowRequest{Action: wire.WorkflowCancel}) }
	for name, c := range map[string]struct {
		act  func(f *flows, top, child, writer flowJob)
		want string
	}{
		"no cancel": {func(f *flows, top, _, _ flowJob) { f.finish(top, "") }, "[1 2 done]"},
		"the writer": {func(f *flows, top, child, _ flowJob) {
			cancel(f, child)
			f.finish(top, "")
		}, "[1 done]"},
		"its parent": {func(f *flows, top, _, _ flowJob) {
			cancel(f, top)
			f.finish(top, "")
		}, "[1 done]"},
		"the whole tree": {func(f *flows, top, _, _ flowJob) {
			f.waitForSet(top)
			f.cancel(top)
		}, "[1 cancelled]"},
		"a save after the parent's end": {func(f *flows, _, child, writer flowJob) {
			cancel(f, child)
			f.finish(child, "")
			f.save(writer, "b", "0")
		}, "[1]"},
		"a restart": {func(f *flows, top, _, _ flowJob) {
			cancel(f, top)
			f.mustCall(top, "", wire.WorkflowRequest{Action: wire.WorkflowRestart})
		}, "[1]"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFlows(t, nil)
			start := func(parent flowJob) flowJob {
				f.mustCall(parent, "set", wire.WorkflowRequest{
					Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids"), Children: make([]wire.Pub, 1), SharesStream: true,
				})
				return f.receive("kids")
			}
			top := f.newJob()
			child := start(top)
			writer := start(child)
			f.write(writer, 0, "1\n")
			f.save(writer, "a", "0")
			f.write(writer, 1, "2\n")
			c.act(f, top, child, writer)
			f.readerOf(top).wants(c.want)
		})
	}
}
