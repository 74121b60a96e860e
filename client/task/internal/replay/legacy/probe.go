package legacy

import (
	"cmp"
	"math/big"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// probePause lets the other branches come as far as they can, before the
	// error of a new call may cancel them.
	probePause = 10 * time.Millisecond
	// A probe gives up after so many runs that have found nothing. Without a
	// search it also does after a second, unless its job was held before. Then
	// it has up to probeTimeMax.
	vainRunsMax  = 8
	probeTimeMax = 16 * time.Second
	// missesMax bounds the runs that diverge in spite of the Proof of a search.
	missesMax = 8
)

// Proof knows which saved calls one run can ask for together with a new or open
// call. That call replaces none of them: it is neither a new name for one, nor
// the other outcome of a race.
type Proof struct {
	index map[replay.Call]int      // of each saved call in the sets below
	with  map[replay.Call]*big.Int // by new or open call

	search *search // that has led to it, or nil
	misses int
}

// add reports whether the run has shown anything new.
func (p *Proof) add(run *probeRun) (hasGrown bool) {
	for _, c := range run.failed {
		known := cmp.Or(p.with[c], new(big.Int))
		all := new(big.Int).Or(known, &run.seen)
		if p.with[c] == nil || all.Cmp(known) != 0 {
			p.with[c], hasGrown = all, true
		}
	}
	return hasGrown
}

func (p *Proof) shows(c, saved replay.Call) bool {
	i, isKnown := p.index[saved]
	return isKnown && p.with[c].Bit(i) == 1
}

// showsAll reports whether c is the other outcome of no race.
func (p *Proof) showsAll(c replay.Call) bool {
	all := new(big.Int).Lsh(big.NewInt(1), uint(len(p.index)))
	return p.with[c] != nil && p.with[c].Cmp(all.Sub(all, big.NewInt(1))) == 0
}

// probeRun is one run of a probe.
type probeRun struct {
	*Proof
	mayBeBlocked bool
	hasPaused    bool // before it failed a call
	failed       []replay.Call
	seen         big.Int // the saved calls
	count        int     // of those
}

// Probe follows a Divergence that MayBeBlocked or MayBeRace. It finds out
// whether the code has changed, or only a race had another winner, or a new
// call held a semaphore that the saved calls needed.
// It calls run with a Replay that fails each new call, which frees the
// semaphore. run must change nothing, and reports whether to go on. Probe
// returns nil if some saved call was never asked for.
//
// One run is enough, unless an error cancels the branches behind it. Goroutines
// start in another order each time, so further runs add up.
func (r *Replay) Probe(run func(replay.Engine) bool) replay.Rerun {
	proof := r.findProof(run)
	if proof == nil {
		return nil
	}
	return func(page *api.Steps, opt replay.Options) replay.Engine { return newReplay(page, opt, proof) }
}

func (r *Replay) findProof(run func(replay.Engine) bool) *Proof {
	r.learn()
	if proof := r.proof; proof != nil {
		// A race that went well in the probe may have done so by luck.
		if proof.misses++; r.search == nil || r.search.isOver() || proof.misses == missesMax {
			return nil
		}
		return proof
	}
	probe := New(r.page, r.opt)
	probe.search = r.search
	return probe.prove(run)
}

// learn reports whether the search, if there is one, has a new plan after this
// run.
func (r *Replay) learn() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.search != nil && r.search.learn(&r.timing)
}

func (r *Replay) prove(run func(replay.Engine) bool) *Proof {
	proof := &Proof{index: map[replay.Call]int{}, with: map[replay.Call]*big.Int{}, search: r.search}
	began, found := time.Now(), time.Now()
	for vainRuns := 0; r.triesAgain(vainRuns, time.Since(found), time.Since(began)); vainRuns++ {
		this := r.beginProbeRun(proof)
		if !run(r) {
			return nil
		}
		r.mu.Lock()
		hasGrown, isWhole := proof.add(this), this.count == r.asked
		r.mu.Unlock()
		if r.learn() || hasGrown {
			vainRuns, found = -1, time.Now()
		}
		if isWhole && r.isProven() {
			break
		}
	}
	if !r.isProven() {
		return nil
	}
	return proof
}

// triesAgain reports whether a probe is worth a further run.
func (r *Replay) triesAgain(vainRuns int, vainTime, total time.Duration) bool {
	if r.search != nil {
		// Without a new call in a branch, the next run would be as the last.
		return (vainRuns == 0 || vainRuns < vainRunsMax && r.probe.mayBeBlocked) && !r.search.isOver()
	}
	var extra time.Duration
	if r.page.Holds > 0 {
		extra = min(r.patience.Length, probeTimeMax)
	}
	hasRuns := vainRuns == 0 || vainRuns < vainRunsMax && vainTime < replay.FirstPatience
	return (hasRuns || vainTime < extra) && total <= 4*max(extra, replay.FirstPatience)
}

func (r *Replay) beginProbeRun(proof *Proof) *probeRun {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probe, r.delaysEnd, r.patience = &probeRun{Proof: proof}, time.Time{}, replay.NewPatience(r.page.Holds, r.opt.Timeout)
	if r.search != nil {
		r.timing = r.search.plan(nil)
	}
	return r.probe
}

func (r *Replay) isProven() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hasArrived() && r.firstMissing() == nil && len(r.patches.Unasked) == 0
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
	if !w.hasEnded() {
		run.failed = append(run.failed, w.Call)
		run.mayBeBlocked = run.mayBeBlocked || w.inBranch
	}
	w.verdict = make(chan error, 1)
	r.waiting = append(r.waiting, w)
	r.advance(false)
	r.mu.Unlock()
	return <-w.verdict
}

// advanceProbe is advance in a probe. New calls fail last, since one that is in
// a race would win it by failing.
func (r *Replay) advanceProbe(hasRested bool) {
	r.release(nil, func(w *waiter) bool { return w.hasEnded() && !r.timing.keeps(w) })
	if len(r.waiting) == 0 || r.releaseKept(hasRested) {
		return
	}
	if !hasRested && (r.timing.rests > 0 || !r.probe.hasPaused) {
		r.arm(r.pause(), false)
		return
	}
	r.timing.rests--
	r.probe.hasPaused = true
	r.release(replay.ErrNotRun, everyone)
}

// pause returns how long the other branches get, before a new call fails or is
// cleared.
func (r *Replay) pause() time.Duration {
	if r.timing.rests > 0 {
		return r.search.rest
	}
	return probePause
}

// isCleared reports whether a call may go on although the run is replaying. The
// caller holds mu.
func (r *Replay) isCleared(w *waiter) bool {
	proof := r.proof
	if proof == nil || w.hasEnded() {
		return false
	}
	// No probe has come past a cleared call, but neither has an earlier run.
	if proof.with[w.Call] == nil {
		return r.clearedGoroutines[w.goroutine]
	}
	return !slices.ContainsFunc(r.calls, func(c savedCall) bool { return r.isMissing(&c) && !proof.shows(w.Call, c.Call) })
}

// goroutineID returns the start of the caller's stack trace, such as
// "goroutine 7". It is too slow for every run.
func goroutineID() string {
	var trace [40]byte
	id, _, _ := strings.Cut(string(trace[:runtime.Stack(trace[:], false)]), " [")
	return id
}
