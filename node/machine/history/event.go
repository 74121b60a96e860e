// Package history has the events that a queue keeps about its jobs, and finds
// those of one job (docs/design/history.md).
//
// Each event is the value of one record in op.HistoryPartition. Apply writes
// them, and package historytrim removes them.
//
// # Invariants
//
//  1. A link names an earlier record of the same partition, or is 0. That record
//     may be gone.
//  2. Events are removed only from the front, or by an erasure. So a history is
//     complete from its first record on, except for erased jobs.
package history

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Apply depends on these constants, so they must never change.
const (
	// ContentMax is how many bytes of a job's value the history keeps. The same
	// limit applies separately to the headers.
	ContentMax = 4 << 10
	// Block is how many jobs with consecutive sequences share a chain, which is
	// a linked list of their events.
	Block = 64
	// EarlyRuns is how many of a job's first runs a lookup can reach without
	// walking through all later runs.
	EarlyRuns = 5
)

// Parts says which parts an event has. It is the first byte of the encoding.
type Parts uint8

// An event has a Job, a Run, an End, or a Run with the End that it has caused.
const (
	HasJob Parts = 1 << iota
	HasRun
	HasEnd
)

// Event is one entry in a queue's history: a job was published, has run, or has
// ended. After Decode, its slices point into the encoded bytes, and any of Job,
// Run and End that Parts does not list is undefined.
type Event struct {
	Parts     Parts
	Partition op.PartitionID
	Sequence  op.Sequence
	Time      uint64      // Unix ms
	Previous  op.Sequence // the record of the previous event in the same chain, or 0
	Task      []byte      // empty in the End of a job that has never run

	Job Job
	Run Run
	End End

	Result []byte // the workflow's result, if End.HasResult is set
}

// Job is the part of an event that describes a published job. When a job starts
// whose event is old or missing, this part is written again, which is called a
// repeat.
type Job struct {
	Published uint64 // Unix ms; earlier than the event's Time if this part is written again when the job starts
	Size      uint64 // the bytes of the whole value, before truncation
	IsCut     bool   // the value is incomplete, or the headers are left out
	Priority  wire.Priority
	Parent    Ref
	Former    Ref // the dead job that this one retries

	Key, Name, Headers, Value []byte
}

// Ref names another job. Its Sequence is 0 if there is none.
type Ref struct {
	Sequence  op.Sequence
	Serial    uint64 // the topic's serial number, because topic ids are reused
	Topic     op.TopicID
	Partition op.PartitionID
}

// Run is the part of an event that describes one delivery to a handler. The run
// ended at the event's Time.
type Run struct {
	Number   uint64 // counts the job's runs from 1
	Attempt  uint16 // the runs of a workflow have the same attempt until one fails
	Outcome  Outcome
	IsLate   bool        // the worker responded after its lease expired; replaces the Expired run with this Number
	Started  uint64      // Unix ms; 0 if that was before the history began
	Waited   uint64      // ms from the job's due time until Started
	Previous op.Sequence // the record of the job's previous run, or 0

	Worker, Version, Error, Log []byte
}

// Outcome is how a run has ended.
type Outcome uint8

// The outcomes. Their numbers are on disk.
const (
	Running   Outcome = iota // never stored
	Done                     // it was acknowledged
	Failed                   // its worker has asked for a retry
	Rejected                 // its worker has made the job dead
	Expired                  // its lease ran out
	Released                 // it was given back, and no attempt has failed
	Suspended                // its workflow waits
	Cancelled                // the job was cancelled or purged meanwhile
	Held                     // its replay has diverged; since format version 8
)

var outcomeNames = [...]string{"running", "done", "failed", "rejected", "lease_expired", "released", "suspended", "cancelled", "held"}

func (o Outcome) String() string {
	if int(o) >= len(outcomeNames) {
		return "unknown"
	}
	return outcomeNames[o]
}

// End is the part of an event that records the end of the jobs from the event's
// Sequence to Last. It covers several jobs only if none of them has run.
type End struct {
	Last   op.Sequence
	State  wire.JobState // done, dead or cancelled
	Reason wire.JobReason
	Trail

	// IsWorkflow and HasResult exist since format version 8.
	IsWorkflow bool // the job Last had steps
	HasResult  bool // Event.Result has the workflow's result; only with history_steps

	IsResultDropped bool // the broker had no room for the job's result; since format version 10
}

// resultDropped is the bit in the encoded reason of an End that stores
// IsResultDropped.
const resultDropped = 1 << 8

// Trail has the links to a job's runs and repeated Job events, which are not in
// the chain of its block. A link is the sequence of a history record. In an
// End, a link may refer to the event that contains it.
type Trail struct {
	Runs     uint64      // the number of runs that have ended
	LastRun  op.Sequence // the record of the newest run
	EarlyRun op.Sequence // the record of the newest among the first EarlyRuns runs
	Repeat   op.Sequence // the record in which the Job part was last written again
}

// SetContent sets the job's headers and value. It truncates a value that is
// longer than ContentMax, and omits headers that are.
func (j *Job) SetContent(headers, value []byte) {
	j.Size = uint64(len(value))
	published := op.WithoutLabel(headers)
	j.IsCut = len(value) > ContentMax || len(published) > ContentMax
	j.Value = value[:min(len(value), ContentMax)]
	j.Headers = headers
	if len(published) > ContentMax {
		j.Headers = nil
	}
}

// Append appends the encoding of e: its fields in the order below, each number
// as a uvarint, and each text prefixed with its length.
func (e *Event) Append(b []byte) []byte {
	b = putNumbers(b, uint64(e.Parts), uint64(e.Partition), uint64(e.Sequence), e.Time, uint64(e.Previous))
	b = putTexts(b, e.Task)
	if e.Parts&HasJob != 0 {
		b = e.Job.append(b)
	}
	if r := &e.Run; e.Parts&HasRun != 0 {
		b = putNumbers(b, r.Number, uint64(r.Attempt), uint64(r.Outcome), bit(r.IsLate), r.Started, r.Waited, uint64(r.Previous))
		b = putTexts(b, r.Worker, r.Version, r.Error, r.Log)
	}
	if x := &e.End; e.Parts&HasEnd != 0 {
		b = putNumbers(b, uint64(x.Last-e.Sequence), uint64(x.State), uint64(x.Reason)|bit(x.IsResultDropped)*resultDropped)
		b = putNumbers(b, x.Runs, uint64(x.LastRun), uint64(x.EarlyRun), uint64(x.Repeat))
		if x.IsWorkflow {
			b = putTexts(putNumbers(b, bit(x.HasResult)), e.Result)
		}
	}
	return b
}

// Decode reads the value of a record, and reports whether it is an event. It
// allocates nothing.
func (e *Event) Decode(b []byte) bool {
	r := reader{rest: b}
	e.Parts = Parts(r.number())
	e.Partition = op.PartitionID(r.number())
	e.Sequence = r.sequence()
	e.Time = r.number()
	e.Previous = r.sequence()
	e.Task = r.text()
	if e.Parts&HasJob != 0 {
		e.Job.read(&r)
	}
	if e.Parts&HasRun != 0 {
		e.Run = Run{
			Number: r.number(), Attempt: uint16(r.number()), Outcome: Outcome(r.number()), IsLate: r.number() != 0,
			Started: r.number(), Waited: r.number(), Previous: r.sequence(),
			Worker: r.text(), Version: r.text(), Error: r.text(), Log: r.text(),
		}
	}
	if e.Parts&HasEnd != 0 {
		e.End = End{Last: e.Sequence + r.sequence(), State: wire.JobState(r.number())}
		reason := r.number()
		e.End.Reason, e.End.IsResultDropped = wire.JobReason(reason&^resultDropped), reason&resultDropped != 0
		e.End.Trail = Trail{Runs: r.number(), LastRun: r.sequence(), EarlyRun: r.sequence(), Repeat: r.sequence()}
		if len(r.rest) > 0 {
			e.End.IsWorkflow, e.End.HasResult, e.Result = true, r.number() != 0, r.text()
		}
	}
	return !r.bad && len(r.rest) == 0
}

func (j *Job) append(b []byte) []byte {
	b = putNumbers(b, j.Published, j.Size, bit(j.IsCut), uint64(uint8(j.Priority)))
	b = j.Former.append(j.Parent.append(b))
	return putTexts(b, j.Key, j.Name, j.Headers, j.Value)
}

func (j *Job) read(r *reader) {
	*j = Job{
		Published: r.number(), Size: r.number(), IsCut: r.number() != 0, Priority: wire.Priority(r.number()),
		Parent: readRef(r), Former: readRef(r),
		Key: r.text(), Name: r.text(), Headers: r.text(), Value: r.text(),
	}
}

func (x Ref) append(b []byte) []byte {
	if x.Sequence == 0 {
		return putNumbers(b, 0)
	}
	return putNumbers(b, uint64(x.Sequence), x.Serial, uint64(x.Topic), uint64(x.Partition))
}

func readRef(r *reader) Ref {
	seq := r.sequence()
	if seq == 0 {
		return Ref{}
	}
	return Ref{Sequence: seq, Serial: r.number(), Topic: op.TopicID(r.number()), Partition: op.PartitionID(r.number())}
}
