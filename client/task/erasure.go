package task

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/taskcontext"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// provenance marks what a job's code publishes, so that an erasure of the job's
// key finds it or drops it. A publish without a key gets the job's handler key,
// by which a later erasure finds it. Every publish gets the delivery's stamp,
// by which the broker drops it if such an erasure has already begun.
type provenance struct {
	handlerKey func() string
	stampFor   func(key []byte) string
	// isOver says that the job's code has returned. A goroutine that it has
	// left behind may work for other jobs, so its publishes are not marked.
	isOver atomic.Bool
}

type provenanceKey = taskcontext.ProvenanceKey

// publishingFor returns a context whose publishes are marked as those of d,
// until end is called.
func publishingFor(ctx context.Context, d *client.Delivery) (_ context.Context, end func()) {
	if len(d.Key) == 0 && d.Stamp() == "" && d.Header(wire.HeaderHandlerKey) == "" {
		return ctx, func() {}
	}
	p := &provenance{stampFor: func([]byte) string { return d.Stamp() }}
	p.handlerKey = sync.OnceValue(func() string {
		if len(d.Key) > 0 {
			return wire.KeyDigest(d.Key)
		}
		return d.Header(wire.HeaderHandlerKey)
	})
	return p.begin(ctx)
}

// publishingForBatch is publishingFor for one call of a batch handler. A batch
// has no handler key, and a publish gets the stamp of the event with its key.
func publishingForBatch(ctx context.Context, events []*client.Delivery) (_ context.Context, end func()) {
	stamps := sync.OnceValue(func() map[string]string {
		byKey := map[string]string{}
		for _, d := range events {
			if len(d.Key) > 0 {
				byKey[string(d.Key)] = d.Stamp()
			}
		}
		return byKey
	})
	p := &provenance{
		handlerKey: func() string { return "" },
		stampFor:   func(key []byte) string { return stamps()[string(key)] },
	}
	return p.begin(ctx)
}

func (p *provenance) begin(ctx context.Context) (_ context.Context, end func()) {
	return context.WithValue(ctx, provenanceKey{}, p), func() { p.isOver.Store(true) }
}

// provenanceOf returns nil if the publishes of ctx are not marked.
func provenanceOf(ctx context.Context) *provenance {
	p, _ := ctx.Value(provenanceKey{}).(*provenance)
	if p == nil || !p.isOver.Load() {
		return p
	}
	// A function that is abandoned outlasts its run, and still works for its
	// job.
	if r := runOf(ctx); r != nil && r.isInFunction() {
		return p
	}
	return nil
}

// withProvenance adds the headers of the caller's job to each publish.
func withProvenance(next Publisher) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		p := provenanceOf(ctx)
		if p == nil {
			return next(ctx, m)
		}
		m.Headers = slices.Clone(m.Headers) // middleware may use its message again
		if len(m.Key) == 0 && p.handlerKey() != "" {
			m.Headers.Set(wire.HeaderHandlerKey, p.handlerKey())
		}
		if stamp := p.stampFor(m.Key); stamp != "" {
			m.Headers.Set(wire.HeaderStamp, stamp)
		}
		return next(ctx, m)
	}
}

// StampSchedule adds the stamp to a schedule that the job's code sets. It adds
// no handler key, because a schedule without a key may serve everybody.
func (p *provenance) StampSchedule(ctx context.Context, spec *api.ScheduleSpec) {
	key, _, err := spec.Bytes()
	if err != nil || provenanceOf(ctx) == nil {
		return
	}
	if stamp := p.stampFor(key); stamp != "" {
		// The broker reads the first stamp, and removes all of them.
		spec.Headers = append([]api.Header{api.MakeHeader(wire.HeaderStamp, []byte(stamp))}, spec.Headers...)
	}
}

// Caller returns the run's job, which an erasure that it begins must spare.
func (r *run) Caller() (queue, job string) {
	if r == nil {
		return "", ""
	}
	return r.queue, r.delivery.JobID()
}
