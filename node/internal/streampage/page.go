// Package streampage tells a reader the events of a job's stream that follow
// its cursor (streams.md, "Reading").
//
// Chunks, resets and gaps come from package streams. The status and the end
// follow from the job's state, so a job that writes no chunk stores nothing for
// its readers. The package keeps no state, checks no right, and never waits.
package streampage

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/steps"
	"github.com/mortarmq/mortarmq/node/internal/streams"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// A page ends after the event that reaches pageBytes, or after pageItems.
	pageBytes = 128 << 10
	pageItems = 256
	// retriesMax bounds the retries across which a plain job is followed.
	retriesMax = 16
	// budgetMillis is the precision of a wait for a budget. A shorter wait is
	// not announced, or a page would flicker with each start under a fast rate.
	budgetMillis = 1000
)

// Source is what a page is made of.
type Source struct {
	View machine.View
	Now  op.LogMillis
	Wall uint64      // Now in Unix ms
	Tag  wire.JobTag // that the queue has today
	// LineageSalt is that of lineage.Info.
	LineageSalt uint32
	// Record returns a record of the job's topic, if it is at hand.
	Record func(op.PartitionID, op.Sequence) (format.Record, bool)
}

// Page is the answer to one read.
type Page struct {
	JSON    []byte    // an api.StreamPage
	Current op.Origin // the job after any retries

	IsIdle  bool // there is nothing to tell until Current changes
	IsStuck bool // it got nowhere, because Source.Record returned false
	// MayBeStale says that a deposed leader could be wrong about it. Other
	// pages have only committed events, which are true on any node.
	MayBeStale bool
}

// builder writes the JSON itself, so that no chunk is parsed again.
type builder struct {
	Page
	src    *Source
	stream workflows.StreamView
	cursor Cursor
	status []op.Sequence // the records of the keys that are left to tell
	events int
}

// Read appends to buf the page of a job after a cursor. The job is one of a
// default group.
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
	b.status = src.View.Streams().StatusAfter(b.Current, b.cursor.status)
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

// findBudget returns the budget that the job waits for, or nil, and notes it in
// the cursor. It returns false if it needs the job's record first.
func (b *builder) findBudget(state machine.JobView, told toldBudget) (*api.BudgetWait, bool) {
	v, price := b.src.View, uint32(0)
	if told.mark != 0 {
		price = uint32(told.price)
	}
	// An older node could not read the cursor.
	if state.State != wire.JobReady || v.Settings().Version < feature.Budgets {
		return nil, true
	}
	budget := v.BudgetWait(b.Current, price, b.src.Now, b.src.Wall)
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
		budget = v.BudgetWait(b.Current, price, b.src.Now, b.src.Wall) // a price can only make it longer
	}
	b.cursor.budget = toldBudget{markOf(budget, b.src.Now), uint64(price)}
	return budget, true
}

// markOf returns a number above 0 that stays the same while a wait does.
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
	b.Current, b.stream = job, v.Streams().Stream(job)
	return state
}

func (b *builder) hasToldEnd() bool {
	isSameStream := b.stream.Birth == 0 || b.cursor.tag == tagOf(b.src, b.stream.Birth)
	return isSameStream && b.cursor.hasLineageOf(b.src) && b.cursor.endedJob >= b.Current.Sequence
}

// begin moves the cursor into the part of the stream that is kept.
func (b *builder) begin(hasEnded bool) {
	c, s := &b.cursor, &b.stream
	tag, mayHaveChunks := tagOf(b.src, s.Birth), !c.isAtStart()
	isEarly := c.isAtStart() && c.tag == tagOf(b.src, 0) // it came before the first chunk
	isForeign := c.tag != tag && !isEarly || c.position > s.Last || c.position == s.Last && c.chunks > 0

	// Nobody knows which of such a reader's chunks are void, so it starts over.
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

// addItems reports whether it has come to the end of the stream.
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

// addChunks reports whether the reader has all that it needs of a record.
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

// addStatus reports whether it has told all keys up to a record.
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

// addEvent adds an event that ends at the cursor.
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
