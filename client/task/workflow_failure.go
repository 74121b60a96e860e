package task

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// StepFailed is the error of a step that has used up its attempts, or has
// returned a client.Reject or an error of Options.RejectOn. Only a strict task
// and StepWith get it.
//
// If the task's function goes on, its next new call saves the failure, and each
// later run gets the same. If the function returns it, also wrapped or joined,
// the job is dead at once.
//
// It does not wrap the step's own error, which a later run would not have. So
// look for that error inside the step.
type StepFailed struct {
	Step string
	// Type is the first exported type in the error's chain, such as
	// "bank.Declined", or else "Reject" or "Error". After a timeout it is
	// "Timeout", and for children "ChildFailed". It is "Interrupted" if a step
	// with AtMostOnce has begun, and no outcome was recorded.
	Type string
	// Message is up to 4 KiB of the error's text.
	Message string
	// OutcomeUnknown says that the step may have had its effect, because it has
	// timed out or was interrupted. With AtMostOnce, that includes an error of
	// the step's own that is a timeout or context.Canceled.
	OutcomeUnknown bool `json:",omitempty"`
}

const (
	timeoutType     = "Timeout"
	interruptedType = "Interrupted"
)

// Error returns the step's name and the message.
func (e *StepFailed) Error() string { return fmt.Sprintf("step %q failed: %s", e.Step, e.Message) }

// Is returns false. With RuleRejectMistakes it warns if errors.Is would have
// found target in the step's own error.
func (e *StepFailed) Is(target error) bool {
	e.warnIfHidden(func(cause error) bool { return errors.Is(cause, target) })
	return false
}

// As is like Is, for errors.As. It does not change target.
func (e *StepFailed) As(target any) bool {
	if _, isFromLibrary := target.(*settler); !isFromLibrary {
		e.warnIfHidden(func(cause error) bool { return errors.As(cause, reflect.New(typeAt(target)).Interface()) })
	}
	return false
}

func (e *StepFailed) warnIfHidden(matches func(cause error) bool) {
	entry, _ := hiddenCauses.Load(e)
	if hidden, ok := entry.(hiddenCause); ok && matches(hidden.cause) {
		hidden.warn("the error of "+stepPlace(e.Step), errors.New("errors.Is and errors.As do not find it in a StepFailed, because a replay would not have it: "+
			"check it inside the step and return a value, or compare StepFailed.Type"))
	}
}

// hiddenCauses maps a *StepFailed to its hiddenCause until the task's function
// returns. As a field, that would make a failure unequal to its replay.
var hiddenCauses sync.Map

// hiddenCause is a step's own error, with the task to warn.
type hiddenCause struct {
	strictness
	cause error
}

// ChildFailed tells a strict task that a child is dead or cancelled. For
// errors.As it is also a *StepFailed.
type ChildFailed struct {
	StepFailed
	// Type hides that of StepFailed, so that a branch on it does not compile. A
	// child's error is stored without its type: let the child return a value
	// that says what has happened.
	Type notKnownForAChild `json:"-"`
}

type notKnownForAChild struct{}

// Error returns the message, which names the first children that have failed.
func (e *ChildFailed) Error() string { return e.Message }

// Unwrap returns the StepFailed.
func (e *ChildFailed) Unwrap() error { return &e.StepFailed }

// toldFailure is a failure that the function has got in this run.
type toldFailure struct {
	err     *StepFailed
	step    *api.Step
	cause   error // the step's own error, if it has failed in this run
	isSaved bool
}

// isCancelledByFunction reports whether the function has cancelled ctx after
// another call's error, as an errgroup does, or at its return, as for the loser
// of a race. That is no further failure.
func (r *run) isCancelledByFunction(ctx context.Context) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isLeftBehind := r.rules.has(RuleFinishCalls) && r.hasReturned.Load()
	return ctx.Err() == context.Canceled && r.ctx.Err() == nil && (r.end != nil || len(r.told) > 0 || isLeftBehind)
}

// tellFailure waits until the running steps are saved, so that the function
// knows all that it has to undo. It fails if one of them ends the run.
func (r *run) tellFailure(failure *StepFailed, step *api.Step, cause error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.busy > 0 {
		r.idle.Wait()
	}
	if step.State != api.StepCaught {
		r.noteLateFailure(failure)
	}
	r.told = append(r.told, &toldFailure{failure, step, cause, step.State == api.StepCaught})
	if cause != nil && r.rules.has(RuleRejectMistakes) && r.isInFunction() {
		hiddenCauses.Store(failure, hiddenCause{r.strictness, cause})
	}
	if r.rules.has(RuleEndHandler) && replay.InBranch() {
		r.branchFailure.Store(failure)
		r.watchStranded(failure, 0)
	}
	return r.end
}

// saveFailures makes the told failures final. The caller holds saving.
func (r *run) saveFailures(ctx context.Context) error {
	if err := r.endWith(nil); err != nil {
		return err
	}
	for _, f := range r.toldFailures() {
		if f.isSaved {
			continue
		}
		step, err := r.send(ctx, request{Action: wire.WorkflowCatch, Name: f.err.Step, Revision: f.step.Revision})
		switch {
		case errors.Is(err, errOldBroker):
			return r.endWith(client.Reject(errors.Join(f.err, err)))
		case err != nil:
			return r.endWith(err)
		case step.State != api.StepCaught:
			return r.endWith(client.Release(fmt.Errorf("a failed child of %q was retried, so the run begins again", f.err.Step)))
		}
		f.isSaved = true
		r.hasFailedStep.Store(false)
		r.resetFailures()
	}
	return r.writeDeferred(context.Background()) // Write has accepted them, so no cancel may drop them
}

func (r *run) toldFailures() []*toldFailure {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.told
}

// noteRetryDelay takes the error of a step that will be retried.
func (r *run) noteRetryDelay(cause error) {
	if r.delivery == nil || !r.rules.has(RuleEndHandler) {
		return
	}
	delay := unexported.Of(r.delivery).RetryDelay(cause)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retryDelay = max(r.retryDelay, delay)
}

// withRetryDelay gives the end of a run the longest client.RetryAfter of its
// steps. The first failure ends the run, but the next run retries them all.
func (r *run) withRetryDelay(end error) error {
	r.mu.Lock()
	delay := r.retryDelay
	r.mu.Unlock()
	if delay == 0 || settlementOf(end) != core.SettleRetry {
		return end
	}
	return client.RetryAfter(delay, end)
}

// giveUp turns the function's error into a rejection if it has a told failure.
func (r *run) giveUp(ctx context.Context, err error) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	var left *toldFailure
	for _, f := range r.toldFailures() {
		// One that is not saved comes first, because a retry can mend it.
		if errors.Is(err, f.err) && (left == nil || left.isSaved && !f.isSaved) {
			left = f
		}
	}
	switch {
	case left == nil:
		return err
	case left.isSaved:
		if _, refusal := r.send(ctx, request{Action: wire.WorkflowGiveUp, Name: left.err.Step}); refusal != nil {
			return errors.Join(refusal, err)
		}
	case left.step.Kind == api.StepSet:
		err = withRetryAdvice(err)
	}
	if left.cause != nil {
		err = causedError{err, left.cause}
	}
	return client.Reject(err)
}

// mistake is a wrong use of this package, which every attempt would repeat.
type mistake struct{ error }

func (m mistake) Unwrap() error { return m.error }

func mistakef(format string, args ...any) error { return mistake{fmt.Errorf(format, args...)} }

// asMistake returns nil for nil.
func asMistake(err error) error {
	if err == nil {
		return nil
	}
	return mistake{err}
}

// judge applies RuleRejectMistakes, and returns any other error as it is. r may
// be nil.
func (r *run) judge(err error) error {
	m, isMistake := err.(mistake)
	switch {
	case !isMistake:
		return err
	case r == nil:
	case r.rules.has(RuleRejectMistakes) && r.replay.IsReplaying():
		return r.misfit(client.Reject(err)) // earlier code got further, so a rollback heals it
	case r.rules.has(RuleRejectMistakes):
		return client.Reject(err)
	case r.advises(RuleRejectMistakes) && r.delivery != nil && !r.isDry:
		r.warn("a mistake", fmt.Errorf("no retry can fix this, so with an edition the job would not be retried: %w", err))
	}
	return m.error
}

// causedError has the text of one error, and lets middleware find its cause.
type causedError struct {
	error
	cause error
}

func (e causedError) Unwrap() []error { return []error{e.error, e.cause} }

// settler is an error such as client.Reject.
type settler interface{ Settlement() core.Settle }

func settlementOf(err error) core.Settle {
	var chosen settler
	if errors.As(err, &chosen) {
		return chosen.Settlement()
	}
	return core.SettleRetry
}

// rejects reports whether Options.RejectOn makes err final. An error such as
// client.RetryAfter has made its own choice.
func (r *run) rejects(ctx context.Context, err error) bool {
	if err == nil || ctx.Err() != nil || r.wasStopped.Load() || errors.As(err, new(settler)) {
		return false
	}
	return isAny(err, r.route.RejectOn)
}

// isAny is errors.Is for targets that may be joined.
func isAny(err, targets error) bool {
	if joined, ok := targets.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), func(target error) bool { return isAny(err, target) })
	}
	return errors.Is(err, targets)
}

// typeOf returns StepFailed.Type.
func typeOf(err error) string {
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		qualified := strings.TrimPrefix(reflect.TypeOf(inner).String(), "*")
		if _, name, _ := strings.Cut(qualified, "."); strings.IndexFunc(name, unicode.IsUpper) == 0 {
			return qualified
		}
	}
	if settlementOf(err) == core.SettleReject {
		return "Reject"
	}
	return "Error"
}
