package replay

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// probePause lets the other branches come as far as they can, before the
	// error of a new call may cancel them.
	probePause = 10 * time.Millisecond
	// Goroutines start in another order each time, so the runs of a probe add up.
	// It ends after so many, or so many in a row that have found nothing.
	probeRunsMax, vainRunsMax = 100, 8
)

// ErrNotRun is the error of a call that would have done something, in a run that
// only replays.
var ErrNotRun = errors.New("mortarmq: this run only replays the workflow, and stops here")

// Proof says that the code still asks for all saved calls and for its place. So
// the new calls of its branches replace none of them.
type Proof struct{ patches map[string]bool }

func (p *Proof) hasAsked(patch string) bool {
	if p == nil {
		return false
	}
	_, ok := p.patches[patch]
	return ok
}

// Probe finds out whether the code has changed, or a new call only held a
// semaphore that the saved calls needed. It calls run with a Replay that fails
// each new call, which frees the semaphore. run must change nothing, and reports
// whether to go on. Probe returns nil without a proof.
func Probe(page *api.Steps, retired []string, run func(*Replay) bool) *Proof {
	r := New(page, Options{Checks: true, Retired: retired})
	r.isProbe = true
	for runs, vainRuns := 0, 0; runs < probeRunsMax && vainRuns < vainRunsMax; runs++ {
		before := r.Asked()
		if !run(r) {
			return nil
		}
		if proof := r.endProbeRun(); proof != nil {
			return proof
		}
		vainRuns++
		if r.Asked() > before {
			vainRuns = 0
		}
	}
	return nil
}

func (r *Replay) endProbeRun() *Proof {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probeFailsAt = time.Time{}
	if !r.isPlaceAsked() || r.firstMissing() != nil || len(r.patches.unasked) > 0 {
		return nil
	}
	proof := &Proof{map[string]bool{}}
	for _, p := range r.patches.unsaved {
		proof.patches[p.Name] = p.Value
	}
	return proof
}

// askInProbe is called with mu, and unlocks it.
func (r *Replay) askInProbe(w *waiter) error {
	if w.hasEnded() {
		r.mu.Unlock()
		return nil
	}
	if r.probeFailsAt.IsZero() {
		r.probeFailsAt = time.Now().Add(probePause)
	}
	pause := time.Until(r.probeFailsAt)
	r.mu.Unlock()
	time.Sleep(pause)
	return ErrNotRun
}
