package admin

import (
	"context"
	"net/http"

	"github.com/mortarmq/mortarmq/wire/api"
)

func schedulePath(queue, name string) string {
	return queuePath(queue) + "/schedules/" + escapeSegment(name)
}

// SetSchedule makes a schedule of a queue, or replaces what it says. One whose
// times are unchanged keeps its next time, and a paused one stays paused.
func (c *Client) SetSchedule(ctx context.Context, queue, name string, spec api.ScheduleSpec) (api.ScheduleSet, error) {
	return changeWith[api.ScheduleSet](ctx, c, request{method: http.MethodPut, path: schedulePath(queue, name), body: spec})
}

// Schedule describes a schedule.
func (c *Client) Schedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return get[api.Schedule](ctx, c, schedulePath(queue, name), nil)
}

// Schedules reads one page of a queue's schedules. after is Next of the page
// before, or "". A max of 0 stands for the limit, 1000.
func (c *Client) Schedules(ctx context.Context, queue, after string, max int) (api.Schedules, error) {
	return get[api.Schedules](ctx, c, queuePath(queue)+"/schedules", params("after", after, "max", unlessZero(max)))
}

// PauseSchedule ends the occurrences of a schedule until it is resumed.
func (c *Client) PauseSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return change[api.Schedule](ctx, c, http.MethodPost, schedulePath(queue, name)+"/pause", nil)
}

// ResumeSchedule lets a paused schedule go on with its next time from now.
func (c *Client) ResumeSchedule(ctx context.Context, queue, name string) (api.Schedule, error) {
	return change[api.Schedule](ctx, c, http.MethodPost, schedulePath(queue, name)+"/resume", nil)
}

// RunSchedule makes a job of a schedule now, even of a paused one.
func (c *Client) RunSchedule(ctx context.Context, queue, name string) (api.ScheduleRun, error) {
	return change[api.ScheduleRun](ctx, c, http.MethodPost, schedulePath(queue, name)+"/run", nil)
}

// DeleteSchedule deletes a schedule, if there is one. Its jobs stay.
func (c *Client) DeleteSchedule(ctx context.Context, queue, name string) (api.ScheduleDeleted, error) {
	return change[api.ScheduleDeleted](ctx, c, http.MethodDelete, schedulePath(queue, name), nil)
}
