package outbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// devPrefix begins the holder of a relay with a DevName. No host name has it.
const devPrefix = "dev "

var (
	errLeaseExpired = errors.New("the lease was not renewed in time")
	errLeaseTaken   = errors.New("another relay or a retry has taken the lease")
)

// lease is one period in which a relay is active. Once it has ended it stays
// so, and the rows that were read under it are dropped.
type lease struct {
	holder string // no two leases have the same
	ctx    context.Context
	end    context.CancelCauseFunc
	// deadline counts from before the request, so it precedes the database's.
	deadline atomic.Pointer[time.Time]
}

func newLease(ctx context.Context, d time.Duration) *lease {
	host, _ := os.Hostname() // only for people who read the table
	l := &lease{holder: fmt.Sprintf("%s:%d:%s", host, os.Getpid(), rand.Text())}
	l.ctx, l.end = context.WithCancelCause(ctx)
	l.deadline.Store(new(time.Now().Add(d)))
	return l
}

// isValid reads the clocks, because the timers of a process that was frozen may
// fire after its next publish. Only the wall clock shows a suspended machine.
func (l *lease) isValid() bool {
	now, deadline := time.Now(), *l.deadline.Load()
	if now.After(deadline) || now.Round(0).After(deadline) {
		l.end(errLeaseExpired)
	}
	return l.ctx.Err() == nil
}

// keep calls renew, which extends the lease by d, until the lease has ended.
func (l *lease) keep(d time.Duration, renew func(context.Context) (held bool, err error)) {
	for sleep(l.ctx, renewalPause(d)) && l.isValid() {
		next := time.Now().Add(d)
		ctx, cancel := context.WithDeadline(l.ctx, *l.deadline.Load())
		held, err := renew(ctx)
		cancel()
		if !l.isValid() || err != nil {
			continue
		}
		if held {
			l.deadline.Store(&next)
		} else {
			l.end(errLeaseTaken)
		}
	}
}

// renewalPause is also the pause between two tries to take a lease.
func renewalPause(lease time.Duration) time.Duration { return min(lease/10, time.Second) }
