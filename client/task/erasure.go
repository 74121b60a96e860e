package task

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// handlerKey returns the digest of the job's key, or else its own handler key.
// A batch has none. Neither has a function that has returned, because a
// goroutine that it has left behind may work for other jobs.
func (r *run) handlerKey() string {
	switch {
	case r == nil || r.delivery == nil || r.batchSize > 0 || r.hasReturned.Load():
		return ""
	case len(r.delivery.Key) > 0:
		return wire.KeyDigest(r.delivery.Key)
	}
	return r.delivery.Header(wire.HeaderHandlerKey)
}

// withHandlerKey marks what a handler publishes without a key, so that an
// erasure of its job's key finds it.
func withHandlerKey(next Publisher) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		if len(m.Key) > 0 {
			return next(ctx, m)
		}
		if digest := runOf(ctx).handlerKey(); digest != "" {
			m.Headers.Set(wire.HeaderHandlerKey, digest)
		}
		return next(ctx, m)
	}
}

// Caller returns the run's job, which an erasure that it begins must spare.
func (r *run) Caller() (queue, job string) {
	if r == nil {
		return "", ""
	}
	return r.queue, r.delivery.JobID()
}
