package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/errorline"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ChildOptions configure the children of a workflow. The zero value works.
type ChildOptions struct {
	// PublishOptions apply to each. A child has no Unique, ID or Outbox.
	PublishOptions
	// AllowFailures gives the parent a *JobError for a dead or cancelled child.
	// By default the parent is dead once all have ended, and its retry runs the
	// dead ones again. After a retry with SkipFailed their results are zero.
	AllowFailures bool
}

// Call runs the task as a child of the current job, and returns its result. It
// is Map with one item.
func (t *Task[Args, Result]) Call(ctx context.Context, name string, args Args, opt ChildOptions) (result Result, err error) {
	results, err := t.Map(ctx, name, []Args{args}, opt)
	if err != nil {
		return result, err
	}
	for result, err := range results {
		return result, err
	}
	return result, fmt.Errorf("mortarmq: %q was saved as a set without children: give it a new name", name)
}

// Map runs the task for each item, as children of the current job, and suspends
// that until all have ended: see ErrSuspended. It returns their results in the
// order of the items, and reads them in pages while the caller iterates. An
// error other than a *JobError is the last.
//
// Once all children are stored, later runs ignore items. If a run has stored
// only some and their items have changed, the job is dead.
func (t *Task[Args, Result]) Map(ctx context.Context, name string, items []Args, opt ChildOptions) (iter.Seq2[Result, error], error) {
	return t.MapFrom(ctx, name, func(_ string, spawn func(Args, string) error) error {
		for _, args := range items {
			if err := spawn(args, ""); err != nil {
				return err
			}
		}
		return nil
	}, opt)
}

// MapFrom is Map for items that are not in memory. list calls spawn for each
// item after a cursor, which is "" at first. It gives each a cursor of up to
// 1 KiB, such as the id of its row. A run that finds the set half stored goes
// on from there. If all cursors are "", it lists all items again as Map does.
func (t *Task[Args, Result]) MapFrom(ctx context.Context, name string, list func(after string, spawn func(item Args, cursor string) error) error,
	opt ChildOptions,
) (iter.Seq2[Result, error], error) {
	if opt.Unique != "" || opt.Replace || opt.ID != "" || opt.Outbox != nil {
		return nil, fmt.Errorf("mortarmq: the children of %q cannot have Unique, Replace, ID or Outbox: publish such a job in a step", name)
	}
	_, err := runOf(ctx).step(ctx, name, api.StepSet, func(r *run, saved *api.Step) (*api.Step, error) {
		if saved == nil || saved.State == api.StepSpawning {
			s := newSpawner(r, name, cmp.Or(opt.Queue, t.opt.Queue), saved)
			var failed error // list may ignore it, and the set must not be sealed then
			err := list(string(s.resumed.Cursor), func(args Args, cursor string) error {
				m, err := t.message(r.app, args, &opt.PublishOptions)
				if failed = cmp.Or(failed, err); failed == nil {
					failed = s.add(ctx, m, cursor)
				}
				return failed
			})
			if err = cmp.Or(failed, err); err == nil {
				err = s.seal(ctx)
			}
			if err != nil {
				return nil, err
			}
		}
		set, err := r.send(ctx, request{Action: wire.WorkflowWaitSet, Name: name, AllowFailures: opt.AllowFailures})
		if err == nil && set.State == api.StepFailed {
			err = r.endWith(client.Reject(failedChildren(ctx, set)))
		}
		return set, err
	})
	if err != nil {
		return nil, err
	}
	return results[Result](ctx, t.strictness(runOf(ctx).app), name, opt.AllowFailures), nil
}

func results[Result any](ctx context.Context, s strictness, set string, allowFailures bool) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		for child, err := range children(ctx, set, "") {
			job := api.Job{
				ID: child.Job, State: child.State, Reason: child.Reason, Error: child.Error,
				Result: child.Result, ResultEncoding: child.ResultEncoding, ResultWithheld: child.ResultWithheld,
			}
			var result Result
			if err == nil && (job.State == api.JobDone || allowFailures) {
				result, err = resultOf[Result](s, &job)
			}
			_, isOutcome := err.(*JobError)
			if !yield(result, err) || err != nil && !isOutcome {
				return
			}
		}
	}
}

// children yields those of a set of the current job. A failure to read them
// ends the run, so that a part of them is never taken for all.
func children(ctx context.Context, set, state string) iter.Seq2[api.Child, error] {
	return func(yield func(api.Child, error) bool) {
		r := runOf(ctx)
		for after := "0"; after != ""; {
			page, err := r.store.children(ctx, set, state, after)
			if err != nil {
				yield(api.Child{}, r.endWith(err))
				return
			}
			for _, child := range page.Items {
				if !yield(child, nil) {
					return
				}
			}
			after = page.Next
		}
	}
}

// namedFailuresMax is how many failed children their parent's error names.
const namedFailuresMax = 10

// failedChildren indents all lines but the first, so that lists show that one.
func failedChildren(ctx context.Context, set *api.Step) error {
	text := fmt.Sprintf("%d of %d children of %q failed:\n", set.Children.Failed, set.Children.Spawned, set.Name)
	left := min(set.Children.Failed, namedFailuresMax)
	for child, err := range children(ctx, set.Name, "failed") {
		if err != nil {
			return err
		}
		text += fmt.Sprintf("  child %d, job %s, is %s: %.200s\n", child.Index, cmp.Or(child.Job, "unknown"), child.State, errorline.Find(child.Error))
		if left--; left == 0 {
			break
		}
	}
	return errors.New(text + "  Retry this job to run them again, or retry it with --skip-failed.")
}
