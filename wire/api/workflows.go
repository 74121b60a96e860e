package api

import "encoding/json"

// The kinds of a workflow's steps.
const (
	StepValue  = "step"   // a saved value
	StepSet    = "set"    // a set of children
	StepWait   = "wait"   // a wait for a time
	StepSignal = "signal" // a wait for a signal
	StepFirst  = "first"  // a wait for the first of several sets and signals
)

// The states of a step. The last three are final.
const (
	StepSpawning = "spawning" // its set is not sealed
	StepBegun    = "begun"    // the start of its function is recorded, but no outcome
	StepWaiting  = "waiting"
	StepRetrying = "retrying" // its function has failed, and has attempts left
	StepFailed   = "failed"   // it is out of attempts, or children have failed; a retry may still change that
	StepDone     = "done"
	StepTimedOut = "timed_out"
	StepCaught   = "caught" // it has failed, and its handler has gone on
)

// Step is what a workflow has recorded under one name.
type Step struct {
	Name  string `json:"name"`
	Kind  string `json:"kind"`
	State string `json:"state"`
	Time  string `json:"time,omitempty"`  // when it was first recorded
	Until string `json:"until,omitempty"` // the deadline of a wait
	Ended string `json:"ended,omitempty"` // of a set or a wait

	// Signal is the name of the signal that it waits for.
	Signal string `json:"signal,omitempty"`
	// Value is the saved value, or that of the signal. With the parameter cut,
	// Preview has the start of a longer one in its place.
	Value   json.RawMessage `json:"value,omitempty"`
	Preview string          `json:"preview,omitempty"`

	// Only a set has these. While it is spawning, Mark is what its parent has
	// noted after the first Marked children. The parent goes on from there.
	Queue    string       `json:"queue,omitempty"`
	Children *ChildCounts `json:"children,omitempty"`
	Mark     string       `json:"mark,omitempty"`
	Marked   uint32       `json:"marked,omitempty"`
	// Revision changes when a redrive takes back the outcome of a child.
	Revision uint32 `json:"revision,omitempty"`
	// Cancelled says that the parent has cancelled the set's child.
	Cancelled bool `json:"cancelled,omitempty"`
	// Child is the only child of a set that is done. A page of steps has it if
	// its result is short, which saves each replay a request.
	Child *Child `json:"child,omitempty"`

	// Failures counts the failed attempts of a step, and Error is the last.
	Failures int        `json:"failures,omitempty"`
	Error    *StepError `json:"error,omitempty"`

	// Winner has ended a step of the kind StepFirst.
	Winner *Winner `json:"winner,omitempty"`
	// WakeMask tells which signals and sets wake an open StepFirst. It is 64
	// bits in hexadecimal. The bit of a name is the eighth byte of its SHA-256,
	// modulo 64. Each repeat of the wait replaces the mask.
	WakeMask string `json:"wake_mask,omitempty"`
	// Offer is the number of a signal that the wait has not taken yet. Value
	// and Winner are then that signal's.
	Offer uint32 `json:"offer,omitempty"`

	// Order grows within a workflow. A call gets it when a run ends the call,
	// or first finds it ended. Each failed attempt and a catch give a new one.
	// For a set it is that of the wait. Its start and cancel have their own.
	Order       uint32 `json:"order,omitempty"`
	StartOrder  uint32 `json:"start_order,omitempty"`
	CancelOrder uint32 `json:"cancel_order,omitempty"`
	// DurationMs is how long the last attempt of its function took.
	DurationMs uint32 `json:"duration_ms,omitempty"`

	// Facts is what the worker has recorded about the call, so that a replay
	// can compare it. Only a page without the parameter cut has it.
	Facts json.RawMessage `json:"facts,omitempty"`
	// Question says that the wait takes only a signal that arrives while it is
	// open.
	Question bool `json:"question,omitempty"`
	// QuestionID is the ID of that Question. Only a page of steps has it.
	QuestionID string `json:"question_id,omitempty"`
}

// StepError is the failure of a step's function.
type StepError struct {
	Type    string `json:"type"`
	Message string `json:"message"`
}

// Winner is the set or the signal that came first.
type Winner struct {
	Kind string `json:"kind"` // StepSet or StepSignal
	Name string `json:"name"`
}

// ChildCounts are those of a set. Its other children have not ended.
type ChildCounts struct {
	Spawned uint32 `json:"spawned"`
	Done    uint32 `json:"done"`
	Failed  uint32 `json:"failed"`
}

// Steps is a page of a workflow's steps, oldest first. Unless Next is empty, it
// goes into the next request's after.
type Steps struct {
	Items   []Step          `json:"items"`
	Signals []PendingSignal `json:"signals,omitempty"`
	Next    string          `json:"next,omitempty"`

	// Only the first page has these. Arguments replace the job's value, and are
	// encoded as in Content.
	Restarts          uint32  `json:"restarts,omitempty"`
	Arguments         *string `json:"arguments,omitempty"`
	ArgumentsEncoding string  `json:"arguments_encoding,omitempty"`

	// Only the first page has these too, from format version 8 on. Proceed says
	// that an operator has let the job go on, and no run has recorded anything
	// since. Holds is Hold.Count. HasChunks says that the job, or a child that
	// shares its stream, has written to a stream.
	Place     *ReplayPlace `json:"place,omitempty"`
	Proceed   bool         `json:"proceed,omitempty"`
	Holds     uint32       `json:"holds,omitempty"`
	Patches   []Patch      `json:"patches,omitempty"`
	HasChunks bool         `json:"has_chunks,omitempty"`

	// Failures has the steps whose function has failed and may run again. They
	// are not in Items, where an older worker would take them for saved.
	Failures []Step        `json:"failures,omitempty"`
	Status   []StatusEntry `json:"status,omitempty"`

	// Begun has the steps in the state StepBegun.
	Begun []Step `json:"begun,omitempty"`
	// HasForgotten says that this page leaves out a step or a set that may have
	// had an effect, because the job was retried from an earlier step.
	HasForgotten bool `json:"has_forgotten,omitempty"`

	// CacheToken is on the first page, from format version 9 on. A reader that
	// keeps all pages can send it later as the parameter cached.
	CacheToken string `json:"cache_token,omitempty"`
	// Incremental says that those pages are still valid. This page then leaves
	// out Arguments, and the Items that were already final.
	Incremental bool `json:"incremental,omitempty"`
}

// StatusEntry is one key of a workflow's status. Preview has the start of a
// long value in its place.
type StatusEntry struct {
	Key     string          `json:"key"`
	Version uint32          `json:"version"`
	Time    string          `json:"time"`
	Value   json.RawMessage `json:"value,omitempty"`
	Preview string          `json:"preview,omitempty"`
}

// JobStatus is the answer to a request for one key of a job's status.
type JobStatus struct {
	Found bool            `json:"found"`
	Value json.RawMessage `json:"value,omitempty"`
	Ended bool            `json:"ended"` // the job is done, dead or cancelled
}

// Question is a workflow's question that waits for an answer.
type Question struct {
	// ID changes when the workflow asks again under the same name, as after a
	// restart.
	ID      string          `json:"id"`
	Name    string          `json:"name"`
	Subject json.RawMessage `json:"subject"`

	_ struct{}
}

// Questions are the open questions of a job, oldest first.
type Questions struct {
	Items []Question `json:"items"`
	Ended bool       `json:"ended"` // the job is done, dead or cancelled

	_ struct{}
}

// PendingSignal is a signal that no wait has taken yet.
type PendingSignal struct {
	Name string `json:"name"`
	Time string `json:"time"`
	// SetAside says that a worker could not convert its value.
	SetAside bool `json:"set_aside,omitempty"`
	// Unasked says that it answers a question, but came too early or too late.
	// No wait will take it.
	Unasked bool `json:"unasked,omitempty"`
}

// ChildLiving is the state of a child that has not ended.
const ChildLiving = "living"

// Child is the outcome of one child of a set.
type Child struct {
	Index uint32 `json:"index"`
	Job   string `json:"job,omitempty"` // unless its queue was reset or deleted before the set was final
	State string `json:"state"`         // ChildLiving, JobDone, JobDead or JobCancelled

	// These are as in Job. Preview is as in Step.
	Result         *string `json:"result,omitempty"`
	ResultEncoding string  `json:"result_encoding,omitempty"`
	ResultWithheld bool    `json:"result_withheld,omitempty"`
	Preview        string  `json:"preview,omitempty"`
	Reason         string  `json:"reason,omitempty"`
	Error          string  `json:"error,omitempty"`
	ErrorSummary   string  `json:"error_summary,omitempty"`
}

// Children is a page of a set. Unless Next is empty, it goes into the next
// request's after. A page may be empty and not be the last.
type Children struct {
	Items []Child `json:"items"`
	Next  string  `json:"next,omitempty"`
}

// Parent is the workflow that has spawned a job.
type Parent struct {
	Queue string `json:"queue"`
	Job   string `json:"job"`
	Set   string `json:"set,omitempty"`
	Index uint32 `json:"index"`
}

// Signal is a value for a workflow, which takes it with a wait.
type Signal struct {
	Name  string          `json:"signal"`
	Value json.RawMessage `json:"value,omitempty"`
	// A second signal with this ID is dropped, so the request is safe to
	// repeat.
	ID string `json:"id,omitempty"`
	// Question is the ID of a Question, in place of Name. The signal is then
	// the answer to it, and is rejected unless that very question is open. It
	// needs format version 10.
	Question string `json:"question,omitempty"`
}

// Signalled is the answer to a signal.
type Signalled struct {
	Job          string `json:"job"`
	Deduplicated bool   `json:"deduplicated"`
}
