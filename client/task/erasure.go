package task

import (
	"bytes"
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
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

// AdmitErasure refuses an erasure of the run's own job, because that would
// cancel the job without a retry or a dead letter.
func (r *run) AdmitErasure(spec api.ErasureSpec) error {
	if r == nil || r.delivery == nil || !spec.All && !slices.Contains(spec.Topics, r.queue) {
		return nil
	}
	key, _, _ := (&api.Content{Key: spec.Key, KeyEncoding: spec.KeyEncoding}).Bytes() // the broker rejects an invalid key
	hasKey := len(key) > 0 && bytes.Equal(key, r.delivery.Key)
	hasHandlerKey := spec.Published == api.PublishedErase && wire.KeyDigest(key) == r.handlerKey()
	if hasKey || hasHandlerKey || spec.Job != "" && spec.Job == r.delivery.JobID() {
		return mistakef("mortarmq: this job would erase itself, and never finish: give the job or the event that starts the erasure another key")
	}
	return nil
}
