package history

// This file has what only the leader knows, and passes to Apply in Op.History.

// Terms hold for all queues. They are the content of an op.KindHistory.
type Terms struct {
	WallOffset   int64  // the wall clock less log time, in ms
	SegmentBytes uint64 // of events, after which a segment ends; never 0
	IsDefault    bool   // a queue without history_ms has a history
	LacksRoom    bool   // no queue has one, because the disk is short

	// These are 0 below version 8.
	DefaultMillis uint64 // history_ms of a queue without that setting
	KeepsSteps    bool   // history_steps, likewise
	StepBytes     uint64 // bounds the workflows that only a history keeps
}

// Append appends the encoding of t.
func (t Terms) Append(b []byte) []byte {
	b = putNumbers(b, uint64(t.WallOffset), t.SegmentBytes, bit(t.IsDefault), bit(t.LacksRoom))
	if t.DefaultMillis == 0 && !t.KeepsSteps && t.StepBytes == 0 {
		return b
	}
	return putNumbers(b, t.DefaultMillis, bit(t.KeepsSteps), t.StepBytes)
}

// TermsOf reads what Terms.Append has written.
func TermsOf(b []byte) Terms {
	r := reader{rest: b}
	return Terms{
		WallOffset: int64(r.number()), SegmentBytes: r.number(), IsDefault: r.number() != 0, LacksRoom: r.number() != 0,
		DefaultMillis: r.number(), KeepsSteps: r.number() != 0, StepBytes: r.number(),
	}
}

// Start describes the run that a step of a Deal begins.
type Start struct {
	Step   uint64
	Waited uint64 // as in Run
	// IfLast, unless it is 0, says that Task is right only if the partition has
	// so many jobs. The publish was pending, and one before it may be refused.
	IfLast uint64

	Task, Worker, Version []byte

	HasJob bool // the history needs a repeat of the job
	Job    Job  // without what Apply knows
}

// Append appends the encoding of s. A Deal has one behind the other.
func (s *Start) Append(b []byte) []byte {
	b = putNumbers(b, s.Step, s.Waited, s.IfLast, bit(s.HasJob))
	b = putTexts(b, s.Task, s.Worker, s.Version)
	if s.HasJob {
		b = s.Job.append(b)
	}
	return b
}

// Cut reads the first Start of b, and returns the others.
func (s *Start) Cut(b []byte) (rest []byte) {
	r := reader{rest: b}
	*s = Start{
		Step: r.number(), Waited: r.number(), IfLast: r.number(), HasJob: r.number() != 0,
		Task: r.text(), Worker: r.text(), Version: r.text(),
	}
	if s.HasJob {
		s.Job.read(&r)
	}
	return r.rest
}

// Report is what a worker has said about a run that an op ends.
type Report struct {
	Error []byte // of a reject; a Nack has its own text
	Log   []byte
}

// Append appends the encoding of r, which is empty if r is.
func (r Report) Append(b []byte) []byte {
	if len(r.Error)+len(r.Log) == 0 {
		return b
	}
	return putTexts(b, r.Error, r.Log)
}

// ReportOf reads what Report.Append has written.
func ReportOf(b []byte) Report {
	r := reader{rest: b}
	return Report{Error: r.text(), Log: r.text()}
}
