// Package streampage builds the page of events that follow a reader's cursor in
// a job's stream (streams.md, "Reading").
//
// Chunks, resets and gaps come from package streams. The status and end events
// are derived from the job's state, so a job that writes no chunk stores
// nothing for its readers. The package keeps no state, checks no permissions,
// and never waits.
package streampage

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/streams"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/steps"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

const (
	// A page ends after the event that reaches pageBytes, or after pageItems
	// items of the stream.
	pageBytes = 128 << 10
	pageItems = 256
	// retriesMax limits through how many retries a reader follows a job that is
	// no workflow.
	retriesMax = 16
	// budgetMillis is the precision with which a job's wait for a rate limit is
	// reported. A shorter wait is not reported, or a web page would flicker
	// with each start under a fast rate.
	budgetMillis = 1000
)

// Source is the state from which Read builds a page.
type Source struct {
	View machine.View
	Now  op.LogMillis
	Wall uint64      // Now in Unix ms
	Tag  wire.JobTag // the queue's current tag
	// LineageSalt is the result of lineage.Info.Salt. It distinguishes cursors
	// from before a restore or a promotion.
	LineageSalt uint32
	// Record returns a record of the job's topic, or false if it is not loaded
	// yet.
	Record func(op.PartitionID, op.Sequence) (format.Record, bool)
}

// Page is the answer to one read.
type Page struct {
	JSON    []byte    // an api.StreamPage
	Current op.Origin // the job after any retries

	IsIdle  bool // there is nothing new to send until the job Current changes
	IsStuck bool // the read made no progress, because Source.Record returned false
	// MayBeStale says that the page could be wrong if this node is a deposed
	// leader. Other pages have only committed events, which are true on any
	// node.
	MayBeStale bool
}

// builder builds one page. It writes the JSON by hand, so that no chunk has to
// be parsed again.
type builder struct {
	Page
	src    *Source
	stream workflows.StreamView
	cursor Cursor
	status []op.Sequence // the records of the status keys that are still to be sent
	events int
}

// Read appends to buf the page of events that follow the cursor after in the
// stream of job. The job must belong to the default group of a queue.
func Read(buf []byte, src *Source, job op.Origin, after Cursor) Page {
	b := builder{src: src, cursor: after}
	b.cursor.budget = toldBudget{}
	b.JSON = append(buf, `{"events":[`...)
	state := b.findJob(job)
	if state.HasFinalEnd() && b.hasToldEnd() {
		b.MayBeStale = true
		return b.finish(`,"ended":true`)
	}

	b.begin(state.HasFinalEnd())
	b.status = src.View.Workflows().StatusAfter(b.Current, b.cursor.status)
	from := b.cursor
	switch {
	case !b.addItems() || !b.addStatus(math.MaxUint64):
		b.IsStuck = b.events == 0 && b.cursor == from
		return b.finish(`,"more":true`)
	case state.HasFinalEnd():
		b.MayBeStale = true
		b.cursor.endedJob = b.Current.Sequence
		b.addEvent(api.StreamEnd, appendString(nil, "state", state.State.String()), nil)
		return b.finish(`,"ended":true`)
	}

	budget, ok := b.findBudget(state, after.budget)
	if !ok {
		b.IsStuck = b.events == 0
		return b.finish(`,"more":true`)
	}
	b.IsIdle = b.events == 0 && b.cursor.budget == after.budget
	if budget == nil {
		return b.finish("")
	}
	text, _ := json.Marshal(budget) // it has only strings and numbers
	return b.finish(`,"budget":` + string(text))
}

// findBudget returns the job's wait for a rate limit, or nil, and notes it in
// the cursor. told is the wait that the reader already knows. It returns false
// if the job's record has to be loaded first.
func (b *builder) findBudget(state machine.JobView, told toldBudget) (*api.BudgetWait, bool) {
	v, price := b.src.View, uint32(0)
	if told.mark != 0 {
		price = uint32(told.price)
	}
	if state.State != wire.JobReady {
		return nil, true
	}
	budget := v.Budgets().Wait(b.Current, price, b.src.Now, b.src.Wall)
	if budget == nil {
		return nil, true
	}
	if told.mark == 0 {
		if !budget.Paused && budget.WaitMs < budgetMillis {
			return nil, true
		}
		job, ok := b.src.Record(b.Current.Partition, b.Current.Sequence)
		if !ok {
			return nil, false
		}
		price = uint32(joboption.PriceIn(job.Headers))
		budget = v.Budgets().Wait(b.Current, price, b.src.Now, b.src.Wall) // the real price can only make the wait longer
	}
	b.cursor.budget = toldBudget{markOf(budget, b.src.Now), uint64(price)}
	return budget, true
}

// markOf returns a nonzero fingerprint of a wait for a rate limit. It changes
// only if the wait's scope changes, the wait is paused or resumed, or its
// expected end moves to another second.
func markOf(budget *api.BudgetWait, now op.LogMillis) uint64 {
	if budget.Paused {
		return 1
	}
	mark := 2 * (1 + (uint64(now)+budget.WaitMs)/budgetMillis)
	if budget.Scope == api.BudgetOfQueue {
		mark++
	}
	return mark
}

// findJob follows the retries of a job, and returns the state of the last one.
func (b *builder) findJob(job op.Origin) machine.JobView {
	v := b.src.View
	job, _ = v.CurrentJob(job)
	state, _ := v.Job(job.Group, job.Partition, job.Sequence, b.src.Now)
	for i := 0; i < retriesMax && state.Successor != 0; i++ {
		job.Sequence = state.Successor
		state, _ = v.Job(job.Group, job.Partition, job.Sequence, b.src.Now)
	}
	b.Current, b.stream = job, v.Workflows().Stream(job)
	return state
}

func (b *builder) hasToldEnd() bool {
	isSameStream := b.stream.Birth == 0 || b.cursor.tag == tagOf(b.src, b.stream.Birth)
	return isSameStream && b.cursor.hasLineageOf(b.src) && b.cursor.endedJob >= b.Current.Sequence
}

// begin validates the cursor, and moves it into the part of the stream that is
// still stored. It adds a reset event if the reader has to start over, and a
// gap event if the reader has missed chunks.
func (b *builder) begin(hasEnded bool) {
	c, s := &b.cursor, &b.stream
	tag, mayHaveChunks := tagOf(b.src, s.Birth), !c.isAtStart()
	isEarly := c.isAtStart() && c.tag == tagOf(b.src, 0) // the cursor was issued before the stream's first chunk
	isForeign := c.tag != tag && !isEarly || c.position > s.Last || c.position == s.Last && c.chunks > 0

	// If the cursor is from another stream, or the reader has missed a reset
	// that is no longer stored, the broker cannot tell which of the reader's
	// chunks are void. So the reader starts over.
	if isForeign || mayHaveChunks && s.LostReset > max(c.position, c.began) {
		b.MayBeStale = *c != Cursor{}
		*c = Cursor{tag: tag}
		if mayHaveChunks {
			b.addEvent(api.StreamReset, nil, nil)
		}
	}
	c.tag, c.endedJob = tag, 0
	if c.isAtStart() {
		c.began = s.Last
	}
	isGone := hasEnded && s.Birth == 0 && (mayHaveChunks || s.MayBeFreed)
	if c.position < s.Trimmed || isGone {
		c.moveTo(s.Trimmed)
		b.addEvent(api.StreamGap, nil, nil)
	}
}

// addItems adds the chunks, resets and gaps after the cursor to the page. It
// reports whether it has reached the end of the stream.
func (b *builder) addItems() bool {
	c := &b.cursor
	for i := 0; i < pageItems && c.position < b.stream.Last; i++ {
		b.src.View.Work().Visit(1)
		item := b.stream.ItemAfter(c.position)
		if item.Kind == streams.Chunks && !b.addChunks(item) {
			return false
		}
		isNews := item.End > c.began
		c.moveTo(item.End)
		if item.Kind == streams.Gap {
			b.addEvent(api.StreamGap, nil, nil)
		} else if item.Kind == streams.Reset && isNews {
			b.addEvent(api.StreamReset, appendNumber(nil, "span", uint64(item.Span)), nil)
		}
	}
	return c.position == b.stream.Last
}

// addChunks adds the chunks of item's record that the reader lacks, unless a
// reset has retracted them. It returns false if a record is not loaded yet, or
// if the page is full.
func (b *builder) addChunks(item streams.Item) bool {
	stored, ok := b.src.Record(op.StreamsPartition, item.Record)
	if !ok {
		return false
	}
	r, _ := streams.DecodeRecord(stored.Value) // its checksum was verified
	if b.stream.IsVoid(r.Span) {
		return true
	}
	if !b.addStatus(r.LastValue) {
		return false
	}

	fields := appendNumber(make([]byte, 0, 128), "span", uint64(r.Span))
	fields = appendString(fields, "step", string(stored.Key))
	if r.Child.Sequence != 0 {
		fields = appendNumber(appendString(fields, "child", r.Child.String()), "index", uint64(r.Index))
	}
	for n, rest := uint64(1), r.Lines; len(rest) > 0; n++ {
		var chunk []byte
		chunk, rest, _ = bytes.Cut(rest, []byte("\n"))
		if n <= b.cursor.chunks {
			continue
		}
		if len(b.JSON) >= pageBytes {
			return false
		}
		b.cursor.chunks = n
		if len(rest) == 0 {
			b.cursor.moveTo(item.End)
		}
		b.addEvent(api.StreamChunk, fields, chunk)
	}
	return true
}

// addStatus adds an event for each pending status record up to the sequence
// upTo. It returns false if a record is not loaded yet, or if the page is full.
func (b *builder) addStatus(upTo op.Sequence) bool {
	for ; len(b.status) > 0 && b.status[0] <= upTo; b.status = b.status[1:] {
		b.src.View.Work().Visit(1)
		stored, ok := b.src.Record(op.StepsPartition, b.status[0])
		if !ok || len(b.JSON) >= pageBytes {
			return false
		}
		var value bytes.Buffer
		_ = json.Compact(&value, steps.Value(stored.Value)) // only an empty value fails, and is left out
		b.cursor.status = b.status[0]
		b.addEvent(api.StreamStatus, appendString(nil, "key", string(stored.Key)), value.Bytes())
	}
	return true
}

// addEvent appends an event to the page. The event carries the current cursor,
// which must already point after the event.
func (b *builder) addEvent(kind string, fields, value []byte) {
	out := b.JSON
	if b.events > 0 {
		out = append(out, ',')
	}
	out = append(append(out, `{"type":"`...), kind...)
	out = b.cursor.appendText(append(out, `","cursor":"`...))
	out = append(append(out, '"'), fields...)
	if len(value) > 0 {
		out = append(appendName(out, "value"), value...)
	}
	b.JSON = append(out, '}')
	b.events++
}

func (b *builder) finish(fields string) Page {
	out := b.cursor.appendText(append(b.JSON, `],"cursor":"`...))
	b.JSON = append(append(append(out, '"'), fields...), '}')
	b.src.View.Work().Copy(len(b.JSON))
	return b.Page
}

func appendName(b []byte, name string) []byte {
	return append(append(append(b, `,"`...), name...), `":`...)
}

// appendNumber and appendString append a field, unless its value is zero.
func appendNumber(b []byte, name string, n uint64) []byte {
	if n == 0 {
		return b
	}
	return strconv.AppendUint(appendName(b, name), n, 10)
}

func appendString(b []byte, name, text string) []byte {
	if text == "" {
		return b
	}
	quoted, _ := json.Marshal(text) // a string cannot fail
	return append(appendName(b, name), quoted...)
}
