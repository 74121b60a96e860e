package task

import (
	"bytes"
	"context"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/workflow"
)

// WithoutFacts returns middleware that saves a run's calls without their facts
// whenever applies returns true, as a worker of 0.11.0 without an edition does.
func WithoutFacts(applies func() bool) Middleware {
	return Middleware{Run: func(_ string, next client.Handler) client.Handler {
		return func(ctx context.Context, d *client.Delivery) error {
			if r := runOf(ctx); applies() {
				r.store = factlessStore{r.store}
			}
			return next(ctx, d)
		}
	}}
}

// MarkingSteps returns middleware that saves each step with an Input as a
// worker of 0.12.0 does, if the step has modified that Input.
func MarkingSteps() Middleware {
	return Middleware{Run: func(_ string, next client.Handler) client.Handler {
		return func(ctx context.Context, d *client.Delivery) error {
			runOf(ctx).store = markingStore{runOf(ctx).store}
			return next(ctx, d)
		}
	}}
}

type markingStore struct{ store }

func (s markingStore) change(ctx context.Context, req request) workflow.Outcome {
	req.Facts = bytes.Replace(req.Facts, []byte(`"args":`), []byte(`"changed":"Input","args":`), 1)
	return s.store.change(ctx, req)
}

type factlessStore struct{ store }

func (s factlessStore) change(ctx context.Context, req request) workflow.Outcome {
	req.Facts, req.FinalFailures = nil, false
	return s.store.change(ctx, req)
}
