package task

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Job is a published call of a task.
type Job[Result any] struct {
	// Keep ID to get the job again later, from Task.Job.
	ID, Queue string
	// Deduplicated says that it is an earlier job with the same Unique or ID.
	Deduplicated bool

	strictness strictness
}

// Result waits until the job has ended, and returns its result. The error is a
// *JobError unless the job is done. A done job without a result gives the zero
// value, also after keep_finished_ms has removed its result. But see
// ErrResultDropped.
//
// The end of ctx ends the wait, and does not cancel the job.
func (j Job[Result]) Result(ctx context.Context) (Result, error) {
	return j.ResultWith(ctx, ResultOptions{})
}

// ResultOptions configure Job.ResultWith. The zero value works.
type ResultOptions struct {
	// FollowRetries goes on to the new job if the job is dead and has been
	// retried. It does not wait for a retry. An edition turns it on.
	FollowRetries bool

	_ struct{}
}

// ResultWith is Result with options.
func (j Job[Result]) ResultWith(ctx context.Context, opt ResultOptions) (result Result, err error) {
	err = (*untypedJob)(&j).result(ctx, opt, &result)
	return result, err
}

// Info returns the job's state, progress and last error, and the counts of the
// children that it waits for.
func (j Job[Result]) Info(ctx context.Context) (api.Job, error) {
	return (*untypedJob)(&j).info(ctx)
}

// Status decodes what the job has stored with SetStatus into value, which is a
// pointer or nil. It waits up to timeout for the key, and needs no worker. ok
// is false if the key has no value by then, or at the job's end. For the key
// "questions" it waits until one is open, if the app has RuleAwaitQuestions.
//
// With RuleStableValues the status replaces the old value. Otherwise it is
// merged into it, as by json.Unmarshal.
func (j Job[Result]) Status(ctx context.Context, key string, value any, timeout time.Duration) (ok bool, err error) {
	return (*untypedJob)(&j).status(ctx, key, value, timeout)
}

// StreamOptions configure Job.Stream.
type StreamOptions = client.StreamOptions

// Stream yields what the job writes with Write, the changes of its status, and
// at last its end or an error. The job need not have started, and may have
// ended. A retry takes back chunks with a reset: see api.StreamEvent.Apply.
func (j Job[Result]) Stream(ctx context.Context, opt StreamOptions) iter.Seq2[api.StreamEvent, error] {
	return (*untypedJob)(&j).stream(ctx, opt)
}

// StreamURLOptions configure Job.StreamURL.
type StreamURLOptions = client.StreamURLOptions

// StreamURL returns a signed address from which a browser's EventSource reads
// the job's stream, and nothing else. See client.Client.StreamURL.
func (j Job[Result]) StreamURL(ctx context.Context, opt StreamURLOptions) (string, error) {
	return (*untypedJob)(&j).streamURL(ctx, opt)
}

// Cancel ends the job at once if it waits. If it runs, the context of its
// function ends with the cause client.ErrCancelled.
func (j Job[Result]) Cancel(ctx context.Context) (api.Job, error) {
	return (*untypedJob)(&j).cancel(ctx)
}

// Signal sends the job a value as JSON, which it takes with WaitForSignal. For
// a signal with an id, or by the job's Unique, see client.Client.SignalJob.
func (j Job[Result]) Signal(ctx context.Context, signal string, value any) error {
	return (*untypedJob)(&j).signal(ctx, signal, value)
}

// Question is an open call of Ask. Its Subject is JSON.
type Question = api.Question

// Questions returns the job's questions that have no answer yet, oldest first.
// If there is none, it waits up to timeout for one, though not beyond the job's
// end.
func (j Job[Result]) Questions(ctx context.Context, timeout time.Duration) ([]Question, error) {
	return (*untypedJob)(&j).questions(ctx, timeout)
}

// Answer answers the Question with this ID. It never counts for a later
// question of the same name: once that one is closed, the error is
// ErrQuestionClosed. It needs a broker with format version 10.
func (j Job[Result]) Answer(ctx context.Context, id string, value any) error {
	return (*untypedJob)(&j).answer(ctx, id, value)
}

var (
	// ErrQuestionClosed says that an answer does not count, because its
	// question has one already, has timed out, or is no longer asked.
	ErrQuestionClosed = errors.New("mortarmq: the answer does not count")
	// ErrResultDropped says that a job is done, but that a full disk has cost
	// it its result. Without RuleStableValues, Result logs a warning instead.
	ErrResultDropped = errors.New("its result was dropped, because the disk or a quota had no room")
)

// JobError says that a job is dead, cancelled or forgotten.
type JobError struct{ Job api.Job }

// Error returns the job's end and its cause.
func (e *JobError) Error() string {
	cause := e.Job.Error
	if cause == "" {
		cause = e.Job.Reason
	}
	if retry := retryOf(&e.Job); retry != "" {
		cause += fmt.Sprintf(" (it was retried as job %s: for that result use ResultWith and FollowRetries)", retry)
	}
	return fmt.Sprintf("mortarmq: job %s is %s: %s", e.Job.ID, e.Job.State, cause)
}

// Current returns the job that a task's function is running, or nil if the
// function was called directly or handles a batch.
func Current(ctx context.Context) *client.Delivery {
	if r := runOf(ctx); r != nil && r.batchSize == 0 {
		return cmp.Or(r.delivery, r.testEvent)
	}
	return nil
}

// Progress shows value, as up to 1 KiB of JSON, in lookups of the current job.
// It does not wait, and does nothing without a job.
func Progress(ctx context.Context, value any) error {
	text, err := json.Marshal(value)
	r := runOf(ctx)
	if err := cmp.Or(err, r.refuseInBatch("Progress")); r == nil || err != nil {
		return err
	}
	return r.store.setProgress(text)
}
