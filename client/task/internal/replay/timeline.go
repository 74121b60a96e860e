package replay

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// open is the order of a call whose end is not final.
const open = math.MaxUint32

// Span is a recorded call. It began when the call with the order after had
// returned.
type Span struct {
	Call
	after, order, resumed uint32
	elapsed               time.Duration // these are as in Stamp
	isLate, isParallel    bool
	took                  time.Duration // by the function of a step

	hasEnded       bool  // so it needs no function and no wait
	isRequired     bool  // no guess may skip it
	mayFollowTimer bool  // it is late, or began together with a late call
	overlaps       *Span // one of the calls that it overlaps, or nil
}

// isSequential reports whether the handler's own goroutine has made the call. A
// cancel has no stamp, so it may be from a branch.
func (s *Span) isSequential() bool { return !s.isParallel && s.Kind != api.CallCancel }

// isOfRun reports whether the run of s has also ended other, which may be nil.
func (s *Span) isOfRun(other *Span) bool {
	return other != nil && other.hasEnded && other.resumed == s.resumed
}

// gapTo returns how long after another call s began, or else after its run.
func (s *Span) gapTo(other *Span) time.Duration {
	if s.isOfRun(other) {
		return s.elapsed - other.elapsed
	}
	return s.elapsed
}

// Timeline has the calls that earlier runs have recorded. It is immutable.
type Timeline struct {
	recorded []*Span
	spans    []*Span // those that a replay expects, sorted by after
	retired  []*Span // those that it would expect, but for Options.IsRetired
	byCall   map[Call]*Span
	place    []Call
	catches  []uint32 // their orders, sorted
}

func newTimeline(page *api.Steps, opt *Options) *Timeline {
	t := new(Timeline)
	steps := Steps(page)
	if len(steps) == 0 {
		return t
	}
	for _, c := range cmp.Or(page.Place, new(api.ReplayPlace)).Calls {
		t.place = append(t.place, Call{c.Name, c.Call})
	}
	for i, step := range steps {
		t.addStep(step, opt.Stamps[i])
	}
	t.byCall = make(map[Call]*Span, len(t.recorded))
	for _, s := range t.recorded {
		t.byCall[s.Call] = s
	}
	t.spans = slices.DeleteFunc(slices.Clone(t.recorded), func(s *Span) bool {
		// These may lie behind a step that an operator's retry has forgotten.
		isUncertain := page.HasForgotten && (s.Kind == api.CallResult || s.Kind == api.CallCancel)
		// A set shows the failure of its child even if no run has asked for it.
		isUncertain = isUncertain || s.Kind == api.CallResult && s.order == open
		return (isUncertain || opt.WasSkipped(s.Call)) && !slices.Contains(t.place, s.Call)
	})
	if opt.Complete {
		isRetired := func(s *Span) bool { return opt.IsRetired(s.Call) }
		t.retired = filter(t.spans, isRetired)
		t.spans = slices.DeleteFunc(t.spans, isRetired)
	}
	slices.Sort(t.catches)
	slices.SortStableFunc(t.spans, func(a, b *Span) int { return cmp.Or(cmp.Compare(a.after, b.after), cmp.Compare(a.elapsed, b.elapsed)) })
	t.findOverlaps()
	t.findTimers()
	return t
}

func (t *Timeline) addStep(step *api.Step, stamp *Stamp) {
	s := Span{
		Call: Call{step.Name, api.CallWait}, after: *stamp.After, order: open, resumed: stamp.Resumed,
		elapsed: time.Duration(stamp.ElapsedMs) * time.Millisecond, isLate: stamp.Late, isParallel: stamp.Parallel,
		took: time.Duration(step.DurationMs) * time.Millisecond,
	}
	switch step.State {
	case api.StepCaught:
		t.catches = append(t.catches, step.Order)
		fallthrough
	case api.StepDone, api.StepTimedOut:
		// A wait that ended during its suspension has no order. It needs none,
		// because waits run alone in Go.
		s.hasEnded, s.order = true, cmp.Or(step.Order, s.after)
	case api.StepFailed: // its catch is going to give it another order
		s.hasEnded = true
	}
	switch step.Kind {
	case api.StepValue:
		s.Kind = api.CallStep
	case api.StepSet:
		t.addSet(step, s)
		return
	default:
		s.isRequired = !s.hasEnded
	}
	t.add(s)
}

// addSet adds the start, the cancel and the result of a set.
func (t *Timeline) addSet(set *api.Step, s Span) {
	start := s
	start.Kind, start.order, start.hasEnded = api.CallStart, set.StartOrder, true
	if set.State == api.StepSpawning {
		start.order, start.hasEnded = open, false
	}
	t.add(start)
	if set.Cancelled {
		t.add(Span{Call: Call{set.Name, api.CallCancel}, after: max(set.CancelOrder, 1) - 1, order: set.CancelOrder, hasEnded: true})
	}
	result := Span{Call: Call{set.Name, api.CallResult}, after: max(s.order, 1) - 1, order: s.order, hasEnded: s.hasEnded}
	if result.hasEnded || slices.Contains(t.place, result.Call) {
		t.add(result)
	}
}

func (t *Timeline) add(s Span) {
	s.isRequired = s.isRequired || slices.Contains(t.place, s.Call)
	t.recorded = append(t.recorded, &s)
}

// findTimers allows for equal timers. They fire together, and the call after
// the first one may return just before the next call is made.
func (t *Timeline) findTimers() {
	var late *Span
	for _, s := range t.spans {
		if s.isLate {
			late = s
		}
		s.mayFollowTimer = s.isLate || s.isOfRun(late) && s.gapTo(late).Abs() <= lateMin
	}
}

func (t *Timeline) findOverlaps() {
	var last *Span // of the calls so far, the one that ended last
	for _, s := range t.spans {
		if s.Suspends() {
			continue
		}
		if last != nil && s.after < t.endOf(last) {
			s.overlaps, s.isRequired = last, true
			last.overlaps, last.isRequired = cmp.Or(last.overlaps, s), true
		}
		if last == nil || t.endOf(s) > t.endOf(last) {
			last = s
		}
	}
}

// endOf ends an unfinished call at the next catch. That failure may have
// cancelled it permanently, and then it would overlap the rest of the workflow.
func (t *Timeline) endOf(s *Span) uint32 {
	if i, _ := slices.BinarySearch(t.catches, s.after+1); !s.hasEnded && i < len(t.catches) {
		return t.catches[i]
	}
	return s.order
}

// timerBefore returns how long a timer may have run before c, if it began
// together with w.
func (t *Timeline) timerBefore(c *Span, w *waiter) time.Duration {
	if c.isOfRun(w.saved) {
		return c.gapTo(w.saved)
	}
	// The run of c has no time for w, but w has followed the calls that had
	// returned.
	var began time.Duration
	for _, earlier := range t.spans {
		if c.isOfRun(earlier) && earlier.order <= min(w.after, c.after) {
			began = max(began, earlier.elapsed+earlier.took)
		}
	}
	return c.elapsed - began
}

// inSavedOrder returns the calls of spans, in the order in which they ended.
func (t *Timeline) inSavedOrder(spans []*Span) []Call {
	sorted := filter(t.recorded, func(c *Span) bool { return slices.Contains(spans, c) })
	slices.SortStableFunc(sorted, func(a, b *Span) int { return cmp.Compare(a.order, b.order) })
	return callsOf(sorted)
}

func callsOf(spans []*Span) (calls []Call) {
	for _, c := range spans {
		calls = append(calls, c.Call)
	}
	return calls
}

// endOfGroup returns the last order among the ended calls that a chain of
// overlaps connects with order.
func (t *Timeline) endOfGroup(order uint32) uint32 {
	for _, s := range t.spans {
		if s.after < order && s.order != open {
			order = max(order, s.order)
		}
	}
	return order
}
