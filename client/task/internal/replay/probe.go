package replay

import (
	"cmp"
	"errors"
	"math/big"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// probePause lets the other branches come as far as they can, before the
	// error of a new call may cancel them.
	probePause = 10 * time.Millisecond
	// A probe gives up after a second or so many runs that have found nothing,
	// unless its job was held before. Then it has up to probeTimeMax.
	vainRunsMax  = 8
	probeTimeMax = 16 * time.Second
)

// ErrNotRun is the error of a call that would have done something, in a run
// that only replays.
var ErrNotRun = errors.New("mortarmq: this run only replays the workflow, and stops here")

// Proof knows which saved calls one run can ask for together with a new or open
// call. That call replaces none of them: it is neither a new name for one, nor
// the other outcome of a race.
type Proof struct {
	index map[Call]int      // of each saved call in the sets below
	with  map[Call]*big.Int // by new or open call
	pause time.Duration     // the longest that a run needed
}

// add reports whether the run has shown anything new.
func (p *Proof) add(run *probeRun) (hasGrown bool) {
	for _, c := range run.failed {
		known := cmp.Or(p.with[c], new(big.Int))
		all := new(big.Int).Or(known, &run.seen)
		if p.with[c] == nil || all.Cmp(known) != 0 {
			p.with[c], p.pause, hasGrown = all, max(p.pause, run.pause), true
		}
	}
	return hasGrown
}

func (p *Proof) shows(c, saved Call) bool {
	i, isKnown := p.index[saved]
	return isKnown && p.with[c].Bit(i) == 1
}

// probeRun is one run of a probe.
type probeRun struct {
	*Proof
	pause   time.Duration
	failsAt time.Time // zero until it has made a call that fails
	failed  []Call
	seen    big.Int // the saved calls
	count   int     // of those
}

// Probe follows a Divergence that MayBeBlocked. It finds out whether the code
// has changed, or a new call only held a semaphore that the saved calls needed.
// It calls run with a Replay that fails each new call, which frees the
// semaphore. run must change nothing, and reports whether to go on. Probe
// returns nil if some saved call was never asked for.
//
// One run is enough, unless an error cancels the branches behind it. Goroutines
// start in another order each time, so further runs add up.
func (r *Replay) Probe(run func(*Replay) bool) *Proof {
	if r.opt.Proof != nil {
		return nil // that has not helped
	}
	probe := New(r.page, r.opt)
	// A probe keeps no order, so only their durations can decide a race.
	if r.page.Holds > 0 && probe.schedule < withDurations && rand.N(2) == 0 {
		probe.schedule = withDurations
	}
	return probe.prove(run)
}

func (r *Replay) prove(run func(*Replay) bool) *Proof {
	var extra time.Duration
	if r.page.Holds > 0 {
		extra = min(r.patience.length, probeTimeMax)
	}
	proof := &Proof{index: map[Call]int{}, with: map[Call]*big.Int{}}
	began, found := time.Now(), time.Now()
	for vainRuns := 0; ; vainRuns++ {
		vainTime := time.Since(found)
		hasRuns := vainRuns == 0 || vainRuns < vainRunsMax && vainTime < firstPatience
		if !hasRuns && vainTime >= extra || time.Since(began) > 4*max(extra, firstPatience) {
			break
		}
		this := r.beginProbeRun(proof, extra)
		if !run(r) {
			return nil
		}
		r.mu.Lock()
		hasGrown, isWhole := proof.add(this), this.count == r.asked
		r.mu.Unlock()
		if isWhole && r.isProven() {
			break
		}
		if hasGrown {
			vainRuns, found = -1, time.Now()
		}
	}
	if !r.isProven() {
		return nil
	}
	return proof
}

func (r *Replay) beginProbeRun(proof *Proof, extra time.Duration) *probeRun {
	run := &probeRun{Proof: proof, pause: probePause}
	if rand.N(16) == 0 { // for branches with slow code
		run.pause += extra / 8
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probe, r.delaysEnd = run, time.Time{}
	return run
}

func (r *Replay) isProven() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hasArrived() && r.firstMissing() == nil && len(r.patches.unasked) == 0
}

// askInProbe is called with mu, and unlocks it.
func (r *Replay) askInProbe(w *waiter) error {
	run := r.probe
	if w.saved != nil {
		if _, isKnown := run.index[w.Call]; !isKnown {
			run.index[w.Call] = len(run.index)
		}
		run.count += 1 - int(run.seen.Bit(run.index[w.Call]))
		run.seen.SetBit(&run.seen, run.index[w.Call], 1)
	}
	if w.hasEnded() {
		r.mu.Unlock()
		return nil
	}
	run.failed = append(run.failed, w.Call)
	if run.failsAt.IsZero() {
		run.failsAt = time.Now().Add(run.pause)
	}
	pause := time.Until(run.failsAt)
	r.mu.Unlock()
	time.Sleep(pause)
	return ErrNotRun
}

// isCleared reports whether a call may go on although the run is replaying. The
// caller holds mu.
func (r *Replay) isCleared(w *waiter) bool {
	proof := r.opt.Proof
	if proof == nil || w.hasEnded() {
		return false
	}
	// No probe has come past a cleared call, but neither has an earlier run.
	if proof.with[w.Call] == nil {
		return r.clearedGoroutines[w.goroutine]
	}
	return !slices.ContainsFunc(r.calls, func(c savedCall) bool { return r.isMissing(&c) && !proof.shows(w.Call, c.Call) })
}
