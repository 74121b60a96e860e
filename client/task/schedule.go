package task

import (
	"cmp"
	"context"
	"slices"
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
	strictness := t.strictness(app)
	value, err := encodeArgs(strictness, args)
	if err := cmp.Or(err, app.admitSend(ctx, "a change of a schedule")); err != nil {
		return set, err
	}
	s := app.newSchedule(t.name, value, t.opt.withDefaults(app), opt, strictness.rules.has(RuleInheritKey))
	queue := cmp.Or(opt.Queue, t.opt.Queue)
	err = app.withQueue(ctx, queue, func() (err error) {
		set, err = app.c.SetSchedule(ctx, queue, name, s)
		return err
	})
	return set, err
}

// newSchedule returns a schedule whose jobs have the options o of their task.
func (a *App) newSchedule(task string, value []byte, o Options, opt *ScheduleOptions, hooksInheritKey bool) client.Schedule {
	headers := slices.Clone(opt.Headers)
	headers.Set(contentType.Name, contentType.Value)
	return client.Schedule{
		Cron: opt.Cron, TZ: opt.TZ, Every: opt.Every, SkipMissed: opt.SkipMissed, AllowOverlap: opt.AllowOverlap,
		Task: task, Key: []byte(opt.Key), Value: value, Headers: headers, Priority: o.Priority,
		Attempts: o.Attempts, Backoff: o.Backoff, BackoffMax: o.BackoffMax, Expires: o.Expires,
		OnDead: a.hookText(o.OnDead, hooksInheritKey), OnCancel: a.hookText(o.OnCancel, hooksInheritKey),
		Cost: o.Cost, FreeWakes: o.FreeWakes, InheritKey: o.InheritKey,
	}
}
