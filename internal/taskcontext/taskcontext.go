// Package taskcontext lets a client ask the task in whose context it is called.
package taskcontext

import (
	"context"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Key is the context key for the run of a task.
type Key struct{}

// ProvenanceKey is the context key for the value that marks the publishes of a
// job's code.
type ProvenanceKey struct{}

// stamper is the value of ProvenanceKey.
type stamper interface {
	StampSchedule(context.Context, *api.ScheduleSpec)
}

// WithStamp returns spec with the stamp of the job of ctx, if there is one.
func WithStamp(ctx context.Context, spec api.ScheduleSpec) api.ScheduleSpec {
	if s, ok := ctx.Value(ProvenanceKey{}).(stamper); ok {
		s.StampSchedule(ctx, &spec)
	}
	return spec
}

// WithCaller returns spec with the job of ctx as its caller, if there is one.
func WithCaller(ctx context.Context, spec api.ErasureSpec) api.ErasureSpec {
	if run, ok := ctx.Value(Key{}).(interface{ Caller() (queue, job string) }); ok {
		spec.CallerQueue, spec.CallerJob = run.Caller()
	}
	return spec
}
