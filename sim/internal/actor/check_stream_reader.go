package actor

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// streamReader applies the events of a job's stream as a web client does, and
// compares each event with the model. A page of events may be older than the
// model's state.
type streamReader struct {
	m      *workflowWatch
	job    *workflowJob
	cursor string

	held      []heldChunk
	next      int // the index in job.chunks of the next expected chunk
	status    map[string]string
	afterGap  bool
	hasEnded  bool
	isRefused bool     // its last read was rejected
	cluster   [16]byte // the cluster id when its cursor last advanced
}

type heldChunk struct {
	*modelChunk
	span uint64
}

func (m *workflowWatch) newStreamReader(j *workflowJob) *streamReader {
	return &streamReader{m: m, job: j, status: map[string]string{}}
}

func (r *streamReader) fail(format string, args ...any) {
	r.m.fail(PropertyStreamExact, r.job, "its reader at %q %s", r.cursor, fmt.Sprintf(format, args...))
}

func (r *streamReader) isJudged() bool {
	return !r.m.w.Waived(PropertyStreamExact, "a reader gets the chunks that count", cmp.Or(r.m.lost, r.job.unjudged))
}

// take applies the page of events in body, and returns the decoded page.
// Sometimes it applies only the first events, as if its connection had broken,
// and returns the shortened page with More set.
func (r *streamReader) take(body []byte, rand *prng.Rand) (page api.StreamPage) {
	if err := json.Unmarshal(body, &page); err != nil {
		r.fail("gets %.200q: %v", body, err)
	}
	if n := len(page.Events); n > 1 && rand.Bool(200) {
		last := rand.Intn(n - 1)
		page = api.StreamPage{Events: page.Events[:last+1], Cursor: page.Events[last].Cursor, More: true}
	}
	for i := range page.Events {
		r.apply(&page.Events[i])
		r.cursor = page.Events[i].Cursor
	}
	if page.Ended && !r.hasEnded {
		r.fail("is stopped without an end")
	}
	if r.cursor != page.Cursor || len(page.Events) > 0 {
		r.cluster = r.m.w.ClusterID
	}
	r.cursor = page.Cursor
	return page
}

func (r *streamReader) apply(e *api.StreamEvent) {
	r.hasEnded = e.Type == api.StreamEnd
	switch e.Type {
	case api.StreamChunk:
		r.addChunk(e)
	case api.StreamReset:
		r.reset(e.Span)
	case api.StreamStatus:
		r.status[e.Key] = string(e.Value)
	case api.StreamGap:
		r.m.w.Coverage.Reach("sim.stream_gap")
		r.afterGap = true
		if !r.mayBeFreed() && r.trimmable() <= r.next && !slices.ContainsFunc(r.job.chunks[r.next:], func(c *modelChunk) bool { return c.isDropped }) {
			r.fail("gets a gap, and nothing is missing")
		}
	case api.StreamEnd:
		if e.State == api.JobDead || e.State == api.JobForgotten { // a dead job may have been retried since
			return
		}
		if e.State != r.job.end.String() && r.job.end != wire.JobForgotten {
			r.fail("gets the end %s, and the job is %q", e.State, r.job.end)
		}
		r.checkWhole()
	default:
		r.fail("gets the event %+v", *e)
	}
}

func (r *streamReader) addChunk(e *api.StreamEvent) {
	at := slices.IndexFunc(r.job.chunks, func(c *modelChunk) bool { return c.value == string(e.Value) })
	if at < r.next {
		r.fail("gets %.30s, which is chunk %d, and waits for %d", e.Value, at, r.next)
		return
	}
	r.checkSkipped(at)
	c := r.job.chunks[at]
	r.checkResets(c.writtenIn)
	child, _ := wire.ParseJobID(e.Child)
	namesWriter := c.writer == r.job && e.Child == "" || c.writer != r.job && child.Sequence == uint64(c.writer.first.Sequence)
	if e.Step != c.step || !namesWriter || int(e.Index) != c.index || e.Span == 0 {
		r.fail("gets %.30s with step %q, child %q, index %d and span %d", e.Value, e.Step, e.Child, e.Index, e.Span)
	}
	r.held, r.next, r.afterGap = append(r.held, heldChunk{c, e.Span}), at+1, false
}

func (r *streamReader) reset(span uint64) {
	if span == 0 {
		if r.cluster == r.m.w.ClusterID && !r.mayBeFreed() && r.trimmable() < max(r.next, 1) {
			r.fail("must start over without cause")
		}
		r.held, r.next = nil, 0
	}
	r.held = slices.DeleteFunc(r.held, func(c heldChunk) bool {
		if c.span != span {
			return false
		}
		r.m.w.Coverage.Reach("sim.stream_reset")
		if c.voidIn == 0 {
			r.fail("loses %.30s, which counts", c.value)
		}
		return true
	})
}

// mayBeFreed reports whether the job has ended, and the broker's background
// cleanup may have freed its stream.
func (r *streamReader) mayBeFreed() bool {
	return r.job.isStreamOverdue || r.m.streams.freedEarly && (r.job.end != wire.JobAny || r.job.at != r.job.first)
}

// trimmable returns how many of the stream's oldest chunks the broker may have
// removed because of max_stream_bytes.
func (r *streamReader) trimmable() int {
	n := len(r.job.chunks)
	for room := int(r.m.w.Plan.Knob("max_stream_bytes")); n > 0 && room > 0; n-- {
		if c := r.job.chunks[n-1]; !c.isDropped {
			room -= len(c.value)
		}
	}
	return n
}

// checkSkipped checks that the reader was allowed to miss the chunks from
// r.next up to, but excluding, end. Each must be void, or covered by a gap.
func (r *streamReader) checkSkipped(end int) {
	trimmable := r.trimmable()
	for i := r.next; i < end; i++ {
		c := r.job.chunks[i]
		isExcused := r.afterGap && (c.isDropped || i < trimmable || r.mayBeFreed()) || r.next == 0 && r.job.isStreamOverdue
		if c.voidIn == 0 && !isExcused {
			r.fail("misses %.30s", c.value)
		}
	}
}

// checkResets checks that the reader has dropped every chunk that was already
// void (retracted) when the given number of ops had been applied.
func (r *streamReader) checkResets(ops int) {
	for _, c := range r.held {
		if c.voidIn != 0 && c.voidIn <= ops {
			r.fail("keeps %.30s, which is void", c.value)
		}
	}
}

// checkWhole checks a reader that has caught up. It must have every valid
// chunk, no void chunk, and the current value of each status key.
func (r *streamReader) checkWhole() {
	r.checkSkipped(len(r.job.chunks))
	r.checkResets(r.m.w.ops)
	for _, key := range slices.Concat(sharedNames[:], []string{workflowStatusKey}) {
		got, isTold := r.status[key]
		want, isSet := r.job.status[key]
		if isSet && !r.mayBeFreed() && (!isTold || got != want.text && got != `"`+want.text+`"`) {
			r.fail("has %q for the status %s, which is %q", got, key, want.text)
		}
	}
}

// stateReader reads a stream directly from the state machine after an op, so
// its pages are never stale.
type stateReader struct {
	*streamReader
	isSlow bool // it reads at random times, and not as soon as it is woken
	isIdle bool // it has caught up, so a real read would be waiting at the broker
}

const stateReadersMax = 12

func (m *workflowWatch) runStateReaders(v machine.View) {
	s := &m.streams
	if len(m.open) > 0 && s.rand.Bool(150) {
		j := oneOf(s.rand, m.open...)
		if other := oneOf(s.rand, m.open...); len(other.chunks) > len(j.chunks) {
			j = other
		}
		s.readers = append(s.readers, &stateReader{streamReader: m.newStreamReader(j), isSlow: s.rand.Bool(400)})
	}
	if len(s.readers) > stateReadersMax {
		leaver := s.rand.Intn(stateReadersMax)
		s.readers = slices.Delete(s.readers, leaver, leaver+1)
	}
	s.readers = slices.DeleteFunc(s.readers, func(r *stateReader) bool {
		// The deletion of a topic removes its groups over several turns.
		_, exists := v.Group(r.job.at.Group)
		return !exists || r.job.unjudged != "" && !r.isJudged()
	})
	for _, r := range s.readers {
		r.isIdle = r.isIdle && !wakes(v, r.job.at) && r.cluster == m.w.ClusterID
		if isDue := !r.isIdle && !r.isSlow && !r.hasEnded || s.rand.Bool(30); isDue && r.isJudged() {
			r.read(v)
		}
	}
}

// wakes reports whether the last op wakes the readers of a job.
func wakes(v machine.View, job op.Origin) bool {
	compare := func(a, b op.Origin) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Sequence, b.Sequence))
	}
	for _, jobs := range v.Workflows().ChangedStreams() {
		if compare(jobs.First, job) <= 0 && compare(job, jobs.Last) <= 0 {
			return true
		}
	}
	return false
}

func (r *stateReader) read(v machine.View) {
	s, j := &r.m.streams, r.job
	g, _ := v.Group(j.at.Group)
	record := func(p op.PartitionID, seq op.Sequence) (format.Record, bool) {
		rec, ok := s.records[recordPlace{g.Topic, p, seq}]
		isJob := p == j.at.Partition && seq == j.at.Sequence // the job's own record, which is read to learn the job's cost
		if !ok && !isJob || v.Retention().NextKept(g.Topic, p, seq) != seq {
			r.fail("needs record %d of partition %d, which is gone", seq, p)
		}
		return rec, !s.rand.Bool(30) // false simulates a record that must first be read from disk
	}
	before := r.next
	page := r.take(session.StreamPage(v, v.JobTag(g.Topic, wire.ClusterTag(r.m.w.ClusterID)), j.first, r.cursor, record), s.rand)
	switch {
	case r.isIdle && len(page.Events) > 0:
		r.fail("was not woken for its next event, a %s", page.Events[0].Type)
	case r.next > before && j.chunks[r.next-1].voidIn != 0:
		r.fail("gets %.30s after its reset", j.chunks[r.next-1].value)
	case page.More:
	case page.Ended != (j.end != wire.JobAny):
		r.fail("has ended: %t, and the job is %q", page.Ended, j.end)
	case !page.Ended || len(page.Events) > 0:
		r.checkWhole()
	}
	r.isIdle = !page.More && !page.Ended
}
