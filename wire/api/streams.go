package api

import (
	"encoding/json"
	"slices"
)

// Chunk is a value that a run writes to its job's stream.
type Chunk struct {
	Step  string          `json:"step,omitempty"` // the step that is running, or "" outside steps
	Value json.RawMessage `json:"value,omitempty"`
	// Reset, in place of a value, voids the chunks that Step has written in
	// this run, because the run calls it again.
	Reset bool `json:"reset,omitempty"`
}

// The types of a StreamEvent.
const (
	StreamChunk  = "chunk"
	StreamReset  = "reset"  // the chunks of Span are void; without a Span, all that the reader has
	StreamStatus = "status" // Key has a new Value
	StreamGap    = "gap"    // chunks are missing here
	StreamEnd    = "end"    // the job has ended in State
)

// StreamEvent is an event of a job's stream.
type StreamEvent struct {
	Type   string `json:"type"`
	Cursor string `json:"cursor"` // resumes after this event

	// Span is the same for the chunks that a reset can only void together.
	Span  uint64 `json:"span,omitempty"`
	Step  string `json:"step,omitempty"`  // that wrote the chunk
	Child string `json:"child,omitempty"` // the id of the child that wrote the chunk
	Index uint32 `json:"index,omitempty"` // of that child in its set

	Key   string          `json:"key,omitempty"`
	Value json.RawMessage `json:"value,omitempty"`
	State string          `json:"state,omitempty"`
}

// Apply returns the chunks that count after the event, given those before it.
// It appends a chunk, removes what a reset voids, and ignores other events.
// Like append, it may change the array of chunks.
func (e StreamEvent) Apply(chunks []StreamEvent) []StreamEvent {
	switch e.Type {
	case StreamChunk:
		return append(chunks, e)
	case StreamReset:
		return slices.DeleteFunc(chunks, func(c StreamEvent) bool { return e.Span == 0 || c.Span == e.Span })
	}
	return chunks
}

// StreamPage has the events that follow a cursor.
type StreamPage struct {
	Events []StreamEvent `json:"events"`
	Cursor string        `json:"cursor"`         // for the next read
	More   bool          `json:"more,omitempty"` // the page stops before the newest event
	// Ended says that Cursor is after the job's end. Only a retry of the job
	// adds further events.
	Ended bool `json:"ended,omitempty"`
	// Budget is set while the job waits for a budget, unless the page has More.
	// A read that waits also returns when this changes.
	Budget *BudgetWait `json:"budget,omitempty"`
}
