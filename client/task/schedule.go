package task

import (
	"cmp"
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ScheduleOptions configure Task.Schedule. Set either Cron or Every.
type ScheduleOptions struct {
	// These are as in client.Schedule.
	Cron, TZ                 string
	Every                    time.Duration
	SkipMissed, AllowOverlap bool

	// These are as in PublishOptions.
	Queue, Key string
	Headers    client.Headers

	_ struct{}
}

func (t *definition) schedule(ctx context.Context, app *App, name string, args pointer, opt *ScheduleOptions) (set api.ScheduleSet, _ error) {
	m, err := t.message(app, args, &PublishOptions{Key: opt.Key, Headers: opt.Headers})
	if err := cmp.Or(err, app.admitSend(ctx, "a change of a schedule")); err != nil {
		return set, err
	}
	s := client.Schedule{
		Cron: opt.Cron, TZ: opt.TZ, Every: opt.Every, SkipMissed: opt.SkipMissed, AllowOverlap: opt.AllowOverlap,
		Task: m.Task, Key: m.Key, Value: m.Value, Headers: m.Headers, Priority: m.Priority,
		Attempts: m.Attempts, Backoff: m.Backoff, BackoffMax: m.BackoffMax, Expires: m.Expires,
		OnDead: m.OnDead, OnCancel: m.OnCancel, Cost: m.Cost, FreeWakes: m.FreeWakes, InheritKey: m.InheritKey,
	}
	queue := cmp.Or(opt.Queue, t.opt.Queue)
	err = app.withQueue(ctx, queue, func() (err error) {
		set, err = app.c.SetSchedule(ctx, queue, name, s)
		return err
	})
	return set, err
}
