package cli

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// watch prints the hint on retention, and with --until-end calls stop when no
// job is left. For both, an older broker needs its admin port, which a worker
// may be unable to reach.
func (r *jobRunner) watch(ctx context.Context, cl *client.Client, stop func()) {
	c := r.c
	a, queue, err := r.describe(ctx, cl)
	if queue.Paused && r.o.group == "" {
		c.notef("queue %s is paused, so no job starts until: mortarmq topics resume %[1]s", c.args[0])
	}
	if err == nil && keepsForEver(queue.Settings) && !wire.IsDLQName([]byte(c.args[0])) {
		c.notef("topic %s keeps finished jobs for ever; to remove them: mortarmq topics set %[1]s retention_settled=true", c.args[0])
	}
	if !r.o.untilEnd || ctx.Err() != nil {
		return
	}
	if err != nil {
		c.notef("--until-end will not wait for retries, delays or other workers, because the admin port cannot be asked: %s", errorText(err))
	}
	for told := false; sleepUntil(ctx, time.Now().Add(endPollInterval)) == nil; {
		if !r.idle.Load() {
			continue
		}
		empty := true
		var pollErr error
		if err == nil {
			empty, pollErr = r.isEmpty(ctx, a)
		}
		if pollErr == nil && empty {
			stop()
		}
		if pollErr != nil && !told && ctx.Err() == nil {
			c.notef("--until-end: %s, trying again", errorText(pollErr))
		}
		told = pollErr != nil
	}
}

// describe asks the broker about the topic, and returns the way that worked.
func (r *jobRunner) describe(ctx context.Context, cl *client.Client) (*admin.Client, api.Queue, error) {
	c := r.c
	if queue, err := cl.Queue(ctx, c.args[0]); !errors.Is(err, &client.Error{Code: wire.CodeUnsupportedVersion}) {
		return admin.Through(cl), queue, err
	}
	if c.admin == admin.DefaultAddr && c.addrs != client.DefaultAddr {
		// The default may be the port of another broker.
		return nil, api.Queue{}, errors.New("--addr is set, and --admin is not")
	}
	a, err := c.adminClient(ctx)
	if err != nil {
		return nil, api.Queue{}, err
	}
	queue, err := a.Queue(ctx, c.args[0])
	return a, queue, err
}

// keepsForEver reports whether a topic with these settings removes nothing.
func keepsForEver(settings []api.Setting) bool {
	return len(settings) > 0 && !slices.ContainsFunc(settings, func(s api.Setting) bool {
		return s.Value != 0 && (s.Name == "retention_settled" || s.Name == "retention_ms" || s.Name == "retention_bytes")
	})
}

// isEmpty reports whether the worker's group has settled all jobs, and is not
// paused.
func (r *jobRunner) isEmpty(ctx context.Context, a *admin.Client) (bool, error) {
	if r.o.group != "" {
		g, err := a.Group(ctx, r.o.group)
		return g.Lag == 0 && g.State != api.StatePaused, err
	}
	q, err := a.Queue(ctx, r.c.args[0])
	if err == nil && q.Dead > 0 && q.DeadLetterTopic != "" {
		// Without that topic their dead letters are never written.
		if _, err := a.Queue(ctx, q.DeadLetterTopic); err != nil {
			q.Dead = 0
		}
	}
	return q.Ready+q.InFlight+q.Delayed+q.Blocked+q.Dead == 0 && !q.Paused, err
}
