package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"time"
)

// JobWaitMax bounds how long one request waits for the end of a job.
const JobWaitMax = time.Minute

// JobIDsMax bounds the jobs that one request waits for.
const JobIDsMax = 1000

// JobIDs names jobs of one queue: those that a request waits for, and in its
// answer those that have ended.
type JobIDs struct {
	Jobs []string `json:"jobs" max:"1000"`
}

// The states of a job. The last four are its ends.
const (
	JobDelayed   = "delayed"   // its delay has not ended, or it is suspended
	JobReady     = "ready"     // it waits for a worker, or for a limit
	JobBlocked   = "blocked"   // it waits for an earlier job of its key or its name, or for its dead letter
	JobRunning   = "running"   // a worker has its lease
	JobRetrying  = "retrying"  // it was given back, and is not due again yet
	JobDone      = "done"      // it was acknowledged
	JobDead      = "dead"      // it has become a dead letter
	JobCancelled = "cancelled" // by a cancel, a replace, a purge, forced retention or its expiry
	JobForgotten = "forgotten" // it has ended, and it is no longer known how
)

// JobSuspended selects the workflows that wait, which JobDelayed leaves out. It
// is never the State of a Job: see Job.Suspended.
const JobSuspended = "suspended"

// JobHeld selects the workflows whose code no longer fits their steps. It is
// never the State of a Job either: see Job.Held.
const JobHeld = "held"

// JobDiverged is JobHeld, under the name that the manual uses.
const JobDiverged = JobHeld

// Job is a job of a queue, or of another shared group. What does not apply to
// its state, or is no longer stored, is left out.
type Job struct {
	ID        string `json:"job"`
	State     string `json:"state"`
	Partition uint16 `json:"partition"`
	Sequence  Uint64 `json:"sequence"`
	// Attempts counts its deliveries. It is 0 again once the job is done or
	// cancelled.
	Attempts uint16 `json:"attempts"`

	// Name is shown until the job has ended, and in the answer to a request by
	// that name.
	Name string `json:"name,omitempty"`

	Published string `json:"published,omitempty"`
	Due       string `json:"due,omitempty"`        // of a delayed, retrying or suspended job
	LeaseEnds string `json:"lease_ends,omitempty"` // of a running job
	Ended     string `json:"ended,omitempty"`      // of a dead or cancelled job, and of one with a result

	Worker string `json:"worker,omitempty"` // that has it or had it last, if the leader knows
	// Cancelling says that a running job is cancelled, and its worker has not
	// stopped yet.
	Cancelling bool `json:"cancelling,omitempty"`
	// Suspended says that a delayed job is a workflow that waits for children,
	// a signal or a time.
	Suspended bool `json:"suspended,omitempty"`
	// Dying says that a blocked job starts no more, and waits for its dead
	// letter. Until that is written, a late ack can make it done.
	Dying bool `json:"dying,omitempty"`
	// Reason says why a job has an end other than done: rejected, failed,
	// lease_expired, cancelled, replaced, purged, retention, too_late
	// or unknown.
	Reason string `json:"reason,omitempty"`
	// ReplacedBy is the job whose publish has replaced this one.
	ReplacedBy string `json:"replaced_by,omitempty"`
	// Error is that of the last failed attempt. A dead or cancelled job without
	// one has its Reason here, as a sentence.
	Error string `json:"error,omitempty"`
	// ErrorSummary is one line of Error: of a stack trace, the type of the
	// exception and the first line of its message.
	ErrorSummary string `json:"error_summary,omitempty"`
	// DeadLetter is set for a dead job that can be retried. Successor is the
	// job that a retry or a redrive has made of it.
	DeadLetter *Place `json:"dead_letter,omitempty"`
	Successor  string `json:"successor,omitempty"`
	// Current is the last job that retries have made of it, at least while that
	// lives or can be retried.
	Current string `json:"current,omitempty"`
	// Warning says, in the answer to a retry, that Successor lacks the name. It
	// also says why a cancel or a retry has left a dead job as it is.
	Warning string `json:"warning,omitempty"`

	// These are encoded as in Content. Only the lookup of one job has Value and
	// Headers. The answer to a cancel or a retry has none of them.
	Priority      string   `json:"priority,omitempty"`
	Key           string   `json:"key,omitempty"`
	KeyEncoding   string   `json:"key_encoding,omitempty"`
	Value         *string  `json:"value,omitempty"`
	ValueEncoding string   `json:"value_encoding,omitempty"`
	Headers       []Header `json:"headers,omitempty"`
	Options
	// MaxAttempts is the job's option attempts, if it has that.
	MaxAttempts json.Number `json:"max_attempts,omitempty"`

	// Result is what the ack of a done job has carried, encoded as Value is.
	// Only the lookup of one job has it.
	Result         *string `json:"result,omitempty"`
	ResultEncoding string  `json:"result_encoding,omitempty"`
	// ResultWithheld says that it has a result which the caller may not see.
	ResultWithheld bool `json:"result_withheld,omitempty"`
	// ResultDropped says that the job is done, but a full disk has cost it a
	// result other than null. It needs format version 10.
	ResultDropped bool `json:"result_dropped,omitempty"`

	// Progress is what the worker of a running job has reported last. Only a
	// caller who may see the job's result gets it.
	Progress json.RawMessage `json:"progress,omitempty"`
	// Preview is the start of the value, if that is text. It ends with an
	// ellipsis if it is cut. Only a list has it.
	Preview string `json:"preview,omitempty"`

	// Only a search and the history of a job have these. Version and RunMs are
	// of its last run.
	Queue   string `json:"queue,omitempty"`
	Version string `json:"version,omitempty"`
	RunMs   int64  `json:"run_ms,omitempty"`
	// Only the history of a job has these. ValueCut says that Value is only
	// the start of what was published.
	ValueCut bool      `json:"value_cut,omitempty"`
	Runs     []Run     `json:"runs,omitempty"` // oldest first
	Covered  *Coverage `json:"covered,omitempty"`
	// StepsGone says that the job was a workflow whose steps are no longer
	// kept: see keep_finished_ms and history_steps.
	StepsGone bool `json:"steps_gone,omitempty"`

	// Hooks are those that its end has started, and that have not ended.
	Hooks []Hook `json:"hooks,omitempty"`
	// Restarts counts how often its workflow has begun anew.
	Restarts uint32 `json:"restarts,omitempty"`
	// UntakenSignals counts the signals that an ended job has left.
	UntakenSignals int `json:"untaken_signals,omitempty"`

	// Workflow is the id of its workflow, if it has steps or signals. WaitsFor
	// is the step at which it is suspended.
	Workflow string  `json:"workflow,omitempty"`
	WaitsFor *Step   `json:"waits_for,omitempty"`
	Parent   *Parent `json:"parent,omitempty"`
	// Children sums up the sets for which it is suspended.
	Children *ChildCounts `json:"children,omitempty"`
	// NeedsNewerWorker says that workers of 0.5.0 or older do not get the job,
	// because they would misread its steps.
	NeedsNewerWorker bool `json:"needs_newer_worker,omitempty"`
	// Checked says that its replays are checked, so that workers of 0.6.0 or
	// older do not get it.
	Checked bool `json:"checked,omitempty"`
	// Held is set for a workflow whose code no longer fits its steps. Between
	// its offers it is delayed and suspended.
	Held *Hold `json:"held,omitempty"`

	// Budget is set for a ready job that waits for a rate limit or for its
	// paused key.
	Budget *BudgetWait `json:"budget,omitempty"`
	// ReportedCost is the sum of the costs that its runs have reported, or nil
	// if none has. It needs format version 9.
	ReportedCost *uint64 `json:"reported_cost,omitempty"`
}

// ResultBytes returns the result as the worker has given it, or nil if there is
// none. It fails if the result is withheld.
func (j *Job) ResultBytes() ([]byte, error) {
	if j.ResultWithheld {
		return nil, errors.New("the job's result is withheld: it needs a token, and under private_results the right consume or operate")
	}
	if j.Result == nil {
		return nil, nil
	}
	b, err := decodeText(*j.Result, j.ResultEncoding)
	return append([]byte{}, b...), err
}

// HasEnded reports whether the job is done, dead, cancelled or forgotten.
func (j *Job) HasEnded() bool {
	return j.State == JobDone || j.State == JobDead || j.State == JobCancelled || j.State == JobForgotten
}

// Bytes returns key and value as they were published. The value is nil if the
// answer has none.
func (j *Job) Bytes() (key, value []byte, err error) {
	c := Content{Key: j.Key, KeyEncoding: j.KeyEncoding}
	if j.Value == nil {
		key, _, err = c.Bytes()
		return key, nil, err
	}
	c.Value, c.ValueEncoding = *j.Value, j.ValueEncoding
	return c.Bytes()
}

// Place is where a message is stored.
type Place struct {
	Topic     string `json:"topic"`
	Partition uint16 `json:"partition"`
	Sequence  Uint64 `json:"sequence"`
}

// Jobs is a page of jobs. Unless Next is empty, it goes into the next request's
// after. A page may be short, or empty, and not be the last.
type Jobs struct {
	Items []Job  `json:"items"`
	Next  string `json:"next,omitempty"`
}

// JobsChanged is the answer to a cancel or a retry of many jobs. On the admin
// port one request is one step: unless Next is empty, it goes into the next
// request's after.
type JobsChanged struct {
	Changed uint64 `json:"changed"`
	Next    string `json:"next,omitempty"`
	// Warning says that jobs have come back without their names, or that a
	// cancel starts hooks.
	Warning string `json:"warning,omitempty"`
	// Refused counts the selected dead jobs that stay dead. Refusal names the
	// first of them, and says why.
	Refused uint64 `json:"refused,omitempty"`
	Refusal string `json:"refusal,omitempty"`
	// Selected counts the jobs that a dry run has found. With Until in its
	// selection, the change leaves out those that have come since.
	Selected uint64 `json:"selected,omitempty"`
	Until    string `json:"until,omitempty"`
}

// Add adds the next step to a sum, and takes over its Next.
func (c *JobsChanged) Add(step JobsChanged) {
	c.Changed += step.Changed
	c.Refused += step.Refused
	c.Selected += step.Selected
	c.Next, c.Until = step.Next, step.Until
	c.Warning = cmp.Or(c.Warning, step.Warning)
	c.Refusal = cmp.Or(c.Refusal, step.Refusal)
}
