package task

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// A parked step looks at its run after each parkedPause. It asks the broker
// again when the debt should be paid, and at least every meterPauseMax.
const (
	parkedPause   = 100 * time.Millisecond
	meterPauseMax = 5 * time.Second
)

// awaitBudget precedes the function of a metered step. During a debt the step
// is parked, and the job is suspended once no other step runs.
func (r *run) awaitBudget(ctx context.Context, step string) error {
	if err := r.admitWait(step); err != nil || r.delivery == nil {
		return err
	}
	if r.app.lacksFormat(ctx, r.queue, factsFormat) {
		err := fmt.Errorf("step %q is metered, which needs format version 9: upgrade or unpin the broker, or turn Metered off", step)
		r.reportOnce(ctx, "a job waits for a newer broker", err)
		return client.ReleaseAfter(formatPause, err)
	}
	for {
		o, err := r.change(ctx, request{Action: wire.WorkflowMeter, Hold: true})
		if err != nil || o.Budget == nil {
			return err
		}
		if mayRun, err := r.park(ctx, o.Budget); mayRun || err != nil {
			return err
		}
	}
}

// park returns false when it is time to ask the broker again.
func (r *run) park(ctx context.Context, debt *api.BudgetWait) (mayRun bool, err error) {
	r.mu.Lock()
	r.parked++
	hasBranches := r.fanOut.hasCall || r.hasOverlap
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.awaitSuspension()
		r.parked--
		err = cmp.Or(r.end, err)
	}()

	wait := min(cmp.Or(time.Duration(debt.WaitMs)*time.Millisecond, meterPauseMax), meterPauseMax)
	for began := time.Now(); time.Since(began) < wait; hasBranches = true {
		if hasBranches { // one of them may be about to begin a step
			time.Sleep(parkedPause)
		}
		if r.hasReturned.Load() {
			return false, errRunOver
		}
		if err := cmp.Or(context.Cause(ctx), r.awaitSeries()); err != nil {
			return false, err
		}
		if r.beginSuspension() {
			_, err := r.change(ctx, request{Action: wire.WorkflowMeter})
			r.endSuspension()
			return true, err
		}
	}
	return false, nil
}

// beginSuspension reports whether all calls are parked. No step can then begin
// until endSuspension, because the job may lose its receipt.
func (r *run) beginSuspension() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isSuspending || r.parked < r.busy || r.end != nil {
		return false
	}
	r.isSuspending = true
	return true
}

func (r *run) endSuspension() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isSuspending = false
	r.idle.Broadcast()
}

// awaitSuspension is called with mu.
func (r *run) awaitSuspension() {
	for r.isSuspending {
		r.idle.Wait()
	}
}
