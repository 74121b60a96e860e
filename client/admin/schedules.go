package admin

import (
	"context"

	"github.com/mortarmq/mortarmq/internal/taskcontext"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/endpoint"
)

// SetSchedule creates or replaces a schedule of a queue. A schedule whose times
// are unchanged keeps its next time, and a paused one stays paused.
func (c *Client) SetSchedule(ctx context.Context, queue, name string, spec api.ScheduleSpec) (api.ScheduleSet, error) {
	return call(ctx, c, endpoint.SetSchedule, endpoint.At(queue, name).WithBody(taskcontext.WithStamp(ctx, spec)))
}

// Schedule describes a schedule.
func (c *Client) Schedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.Schedule, endpoint.At(queue, name))
}

// Schedules reads one page of a queue's schedules. after is "" for the first
// page, and then the previous page's Next. max is the page size, and 0 means
// the limit of 1000.
func (c *Client) Schedules(ctx context.Context, queue, after string, max int) (api.Schedules, error) {
	return call(ctx, c, endpoint.Schedules, endpoint.At(queue).Page(after, max))
}

// PauseSchedule keeps a schedule from publishing jobs until ResumeSchedule.
func (c *Client) PauseSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.PauseSchedule, endpoint.At(queue, name))
}

// ResumeSchedule resumes a paused schedule, starting with its next occurrence
// after now.
func (c *Client) ResumeSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return call(ctx, c, endpoint.ResumeSchedule, endpoint.At(queue, name))
}

// RunSchedule publishes a schedule's job now, even if the schedule is paused.
func (c *Client) RunSchedule(ctx context.Context, queue, name string) (api.ScheduleRun, error) {
	return call(ctx, c, endpoint.RunSchedule, endpoint.At(queue, name))
}

// DeleteSchedule deletes a schedule, if there is one. Its jobs stay.
func (c *Client) DeleteSchedule(ctx context.Context, queue, name string) (api.ScheduleDeleted, error) {
	return call(ctx, c, endpoint.DeleteSchedule, endpoint.At(queue, name))
}
