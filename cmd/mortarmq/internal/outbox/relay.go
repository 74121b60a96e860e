package outbox

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/rarelog"
)

// DefaultLease is how long other relays wait for one that has died.
const DefaultLease = 10 * time.Second

const (
	// lanesMax is how many queues are served at once. More take turns.
	lanesMax   = 1024
	retryPause = 500 * time.Millisecond
	// stopGrace is how long a relay that stops waits for its last batches.
	stopGrace = 5 * time.Second
	// rowSecurityEvery is the pause between two checks that rows are visible.
	rowSecurityEvery = time.Minute
)

// errDrained ends a relay with UntilEnd.
var errDrained = errors.New("no row waits")

// errOtherRelay ends a relay with a DevName.
var errOtherRelay = errors.New("another relay has this database, or had it within the last minute. " +
	"Its jobs belong to another broker: use a database of your own, or stop that relay")

// Relay drains a Table. The fields up to Poll must be set.
type Relay struct {
	Table    *Table
	Dial     func(context.Context) (*client.Client, error)
	Log      *slog.Logger
	Lease    time.Duration
	Poll     time.Duration // the shortest pause between two polls
	UntilEnd bool          // Run returns once no row waits
	// DevName marks the relay of a developer's broker (invariant 7). It stays
	// the same across restarts, and no two running relays may share it.
	DevName  string
	OnActive func() // called whenever the relay has got the lease

	broker *client.Client
	grace  context.Context // ends stopGrace after the relay began to stop
	stop   context.CancelCauseFunc

	active     atomic.Bool
	brokerAway atomic.Bool
	crowded    atomic.Bool // a queue waits for a lane
	published  atomic.Uint64

	failures, switchovers, slowPolls, brokerOutages rarelog.Warning
}

// Run relays until ctx ends, and then returns nil. It waits through outages,
// also at its start, and fails only if it is set up wrongly.
func (r *Relay) Run(parent context.Context) error {
	ctx, stop := context.WithCancelCause(parent)
	defer stop(nil)
	grace, endGrace := context.WithCancel(context.WithoutCancel(ctx))
	defer endGrace()
	context.AfterFunc(ctx, func() { time.AfterFunc(stopGrace, endGrace) })
	r.grace, r.stop = grace, stop

	if err := r.connect(ctx); err != nil {
		stop(err)
	} else {
		defer r.broker.Close()
		var watcher sync.WaitGroup
		watcher.Go(func() { r.watchBroker(ctx) })
		watcher.Go(func() { r.watchRowSecurity(ctx) })
		r.compete(ctx)
		watcher.Wait()
	}
	if err := context.Cause(ctx); parent.Err() == nil && err != errDrained {
		return err
	}
	return nil
}

// connect waits for the broker and the database, except with UntilEnd or
// DevName: a script or a person should not wait on a mistyped address.
func (r *Relay) connect(ctx context.Context) (err error) {
	for {
		if r.broker, err = r.Dial(ctx); err == nil {
			if err = r.Table.check(ctx); err == nil {
				return nil
			}
			r.broker.Close()
		} else if !errors.Is(err, client.ErrNoBroker) {
			return err
		}
		if r.UntilEnd || r.DevName != "" || isMisconfigured(err) {
			return err
		}
		r.noteFailure(ctx, err)
		if !sleep(ctx, retryPause) {
			return err
		}
	}
}

func (r *Relay) noteFailure(ctx context.Context, err error) {
	switch {
	case err == nil || ctx.Err() != nil:
	case errors.Is(err, errReadOnly): // the error of the shutdown before must not hide it
		r.switchovers.Log(r.Log, "waiting for the primary", "error", err)
	default:
		r.failures.Log(r.Log, "trying again", "error", err)
	}
}

// watchBroker keeps brokerAway up to date.
func (r *Relay) watchBroker(ctx context.Context) {
	request := endpoint.NewRequest(endpoint.Queues, endpoint.At().With("max", "1"))
	for sleep(ctx, time.Second) {
		probe, cancel := context.WithTimeout(ctx, r.Lease)
		err := r.broker.Call(probe, request.Method, request.Target(), nil, nil)
		r.brokerAway.Store(err != nil && probe.Err() != nil)
		cancel()
		if r.brokerAway.Load() && ctx.Err() == nil {
			r.brokerOutages.Log(r.Log, "the broker does not answer", "error", err)
		}
		if errors.Is(err, client.ErrUnauthorized) {
			r.stop(err)
		}
	}
}

// watchRowSecurity warns if the table only seems to be empty.
func (r *Relay) watchRowSecurity(ctx context.Context) {
	for pause := time.Duration(0); sleep(ctx, pause); pause = rowSecurityEvery {
		hides, err := r.Table.hidesRows(ctx)
		r.noteFailure(ctx, err)
		if hides {
			r.Log.Warn("row-level security hides all rows of mortarmq_outbox: give the relay's role a policy for all commands")
		}
	}
}

// ifStalled calls warn after half a lease, unless stop was called by then.
func (r *Relay) ifStalled(warn func()) (stop func() bool) {
	return time.AfterFunc(r.Lease/2, warn).Stop
}

// compete takes the lease whenever it is free, and serves while it lasts.
func (r *Relay) compete(ctx context.Context) {
	var pause time.Duration
	for first := true; sleep(ctx, pause); first = false {
		pause = renewalPause(r.Lease)
		if r.brokerAway.Load() {
			continue
		}
		l := newLease(r.grace, r.Lease)
		attempt, cancel := context.WithTimeout(ctx, r.Lease)
		taken, err := r.take(attempt, l)
		cancel()
		switch {
		case taken:
			r.serve(ctx, l)
			pause = 0 // after a retry the lease is free
		case first && isMisconfigured(err):
			r.stop(err)
		case err != nil:
			r.noteFailure(ctx, err)
		case r.DevName != "":
			r.stop(errOtherRelay)
		case first:
			r.Log.Info("standing by: another relay has the lease")
		case r.UntilEnd:
			r.findSpans(ctx, "")
		}
		l.end(nil)
	}
}

func (r *Relay) take(ctx context.Context, l *lease) (bool, error) {
	if r.DevName == "" {
		return r.Table.takeLease(ctx, l.holder, r.Lease)
	}
	own := devPrefix + r.DevName + " "
	l.holder = own + l.holder
	// A relay whose broker is away keeps renewing a lease that has expired.
	return r.Table.claimLease(ctx, l.holder, r.Lease, time.Minute, own)
}

// serve is the active relay, until ctx or the lease ends.
func (r *Relay) serve(ctx context.Context, l *lease) {
	r.Log.Info("this relay is active")
	r.active.Store(true)
	if r.OnActive != nil {
		r.OnActive()
	}
	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	var keeper sync.WaitGroup
	keeper.Go(func() {
		l.keep(r.Lease, func(ctx context.Context) (bool, error) { return r.renew(ctx, l) })
		cancel()
		r.active.Store(false)
		if ctx.Err() == nil {
			r.Log.Info("standing by: " + context.Cause(l.ctx).Error())
		}
	})
	r.poll(serving, l)
	l.end(nil)
	keeper.Wait()
	release, cancelRelease := context.WithTimeout(r.grace, r.Lease)
	defer cancelRelease()
	_ = r.Table.releaseLease(release, l.holder) // or else it expires
}

func (r *Relay) renew(ctx context.Context, l *lease) (bool, error) {
	d := r.Lease
	if r.brokerAway.Load() {
		// A relay that reaches the broker may take over. Until one does, this
		// one keeps its producers, which know what they have sent.
		d = 0
	}
	held, err := r.Table.renewLease(ctx, l.holder, d)
	r.noteFailure(l.ctx, err) // ctx has ended if the server is silent
	return held, err
}

// poll hands spans to lanes until ctx ends, and then waits for the lanes.
func (r *Relay) poll(ctx context.Context, held *lease) {
	lanes := map[string]*lane{}
	var running sync.WaitGroup
	defer running.Wait()
	after := "" // the last queue that had its turn, while there are too many
	for ctx.Err() == nil {
		began := time.Now()
		spans := r.findSpans(ctx, after)
		maps.DeleteFunc(lanes, func(_ string, l *lane) bool { return l.hasEnded() })
		crowded := false
		for _, s := range spans {
			l := lanes[s.Queue]
			if l == nil && len(lanes) == lanesMax {
				crowded = true
				break
			}
			if l == nil {
				l = &lane{relay: r, lease: held, queue: s.Queue, next: make(chan span, 1), ended: make(chan struct{})}
				lanes[s.Queue] = l
				running.Go(func() { l.run(ctx) })
			}
			l.offer(s)
			after = s.Queue
		}
		r.crowded.Store(crowded)
		if !crowded {
			after = ""
		}

		// Deleted rows that vacuum cannot remove make a poll slow. It must not
		// keep a core of the database busy then.
		sleep(ctx, max(r.Poll, min(2*time.Since(began), 2*time.Second)))
	}
}

// findSpans polls once. With UntilEnd it stops the relay if no row waits.
func (r *Relay) findSpans(ctx context.Context, after string) []span {
	stop := r.ifStalled(func() { r.slowPolls.Log(r.Log, "PostgreSQL is slow to answer a poll") })
	spans, err := r.Table.spans(ctx, after, lanesMax+1)
	stop()
	if err != nil {
		r.noteFailure(ctx, err)
		sleep(ctx, retryPause)
	} else if r.UntilEnd && after == "" && len(spans) == 0 {
		r.stop(errDrained)
	}
	return spans
}

// sleep reports whether d has passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
