package service

import (
	"context"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SetSchedule makes or changes a schedule.
func (c Caller) SetSchedule(ctx context.Context, queue, name string, spec api.ScheduleSpec) (api.ScheduleSet, error) {
	return ask(ctx, c, repeatable, func(ctx context.Context, a *admin.Client) (api.ScheduleSet, error) {
		return a.SetSchedule(ctx, queue, name, spec)
	})
}

// Schedules returns a page of a queue's schedules.
func (c Caller) Schedules(ctx context.Context, queue, after string, max int) (api.Schedules, error) {
	return ask(ctx, c, repeatable, func(ctx context.Context, a *admin.Client) (api.Schedules, error) {
		return a.Schedules(ctx, queue, after, max)
	})
}

// RunSchedule makes a job of a schedule now.
func (c Caller) RunSchedule(ctx context.Context, queue, name string) (api.ScheduleRun, error) {
	return ask(ctx, c, onlyOnce, func(ctx context.Context, a *admin.Client) (api.ScheduleRun, error) {
		return a.RunSchedule(ctx, queue, name)
	})
}

// ScheduleMethod is a method of admin.Client that names a schedule, and may be
// repeated.
type ScheduleMethod[T any] func(a *admin.Client, ctx context.Context, queue, name string) (T, error)

// OnSchedule calls such a method.
func OnSchedule[T any](ctx context.Context, c Caller, method ScheduleMethod[T], queue, name string) (T, error) {
	return ask(ctx, c, repeatable, func(ctx context.Context, a *admin.Client) (T, error) { return method(a, ctx, queue, name) })
}
