// Package running lets a client ask the task in whose context it is called.
package running

import (
	"context"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Key is the context key for the run of a task.
type Key struct{}

// WithCaller returns spec with the job of ctx as its caller, if there is one.
func WithCaller(ctx context.Context, spec api.ErasureSpec) api.ErasureSpec {
	if run, ok := ctx.Value(Key{}).(interface{ Caller() (queue, job string) }); ok {
		spec.CallerQueue, spec.CallerJob = run.Caller()
	}
	return spec
}
