package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// SetSchedule makes a schedule of a queue, or replaces what it says. One whose
// times are unchanged keeps its next time, and a paused one stays paused.
func (c *Client) SetSchedule(ctx context.Context, queue, name string, spec api.ScheduleSpec) (api.ScheduleSet, error) {
	return call(ctx, c, endpoint.SetSchedule, endpoint.At(queue, name).WithBody(spec))
}

// Schedule describes a schedule.
func (c *Client) Schedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.Schedule, endpoint.At(queue, name))
}

// Schedules reads one page of a queue's schedules. after is Next of the page
// before, or "". A max of 0 stands for the limit, 1000.
func (c *Client) Schedules(ctx context.Context, queue, after string, max int) (api.Schedules, error) {
	return call(ctx, c, endpoint.Schedules, endpoint.At(queue).With("after", after, "max", endpoint.UnlessZero(max)))
}

// PauseSchedule ends the occurrences of a schedule until it is resumed.
func (c *Client) PauseSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.PauseSchedule, endpoint.At(queue, name))
}

// ResumeSchedule lets a paused schedule go on with its next time from now.
func (c *Client) ResumeSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.ResumeSchedule, endpoint.At(queue, name))
}

// RunSchedule makes a job of a schedule now, even of a paused one.
func (c *Client) RunSchedule(ctx context.Context, queue, name string) (api.ScheduleRun, error) {
	return call(ctx, c, endpoint.RunSchedule, endpoint.At(queue, name))
}

// DeleteSchedule deletes a schedule, if there is one. Its jobs stay.
func (c *Client) DeleteSchedule(ctx context.Context, queue, name string) (api.ScheduleDeleted, error) {
	return call(ctx, c, endpoint.DeleteSchedule, endpoint.At(queue, name))
}
