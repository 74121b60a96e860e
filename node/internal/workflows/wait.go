package workflows

// This file has the waits of a workflow, and its suspension.

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const textNoSuchWait = "the workflow has no wait and no sealed set with one of these names: record each of them first"

// wait applies a wait for a time, for a signal, or for the first of several
// rivals. It ends the wait or suspends the job.
//
// A plain wait takes a signal as that arrives, so its repeat only checks the
// deadline. A wait that chooses looks at its rivals in each repeat.
func (x *workflowOp) wait(kind StepKind) {
	if !x.begin(kind) {
		return
	}
	if x.step.state >= StepDone {
		x.noteFoundEnded()
		return
	}
	among := rivals{wait: x.index}
	if kind == StepFirst && !x.findRivals(&among) {
		return
	}
	isNewToWorkers := kind == StepFirst || x.has(op.WorkflowSetAside)
	if isNewToWorkers && !x.mayRequireNewerWorker() {
		return
	}
	if kind == StepFirst || kind == StepWait && (x.has(op.WorkflowCheck) || x.Question) {
		x.step.marks |= stepChooses
	}
	if !x.exists && !x.addWait() {
		return
	}
	if isNewToWorkers {
		x.requireNewerWorker()
	}

	switch {
	case x.step.state != StepWaiting: // addWait has found its signal
	case x.step.has(stepChooses) && x.choose(&among):
	case x.step.at > x.t.host.Now():
		x.suspend()
	case kind == StepTime:
		x.finishStep(x.index, &x.step, StepDone)
	default:
		x.finishStep(x.index, &x.step, StepTimedOut)
	}
	if x.step.state >= StepDone {
		x.noteEnded()
		x.markUnasked()
	}
}

// addWait stores a new wait, or refuses.
func (x *workflowOp) addWait() bool {
	s := &x.step
	if s.kind == StepWait {
		s.setAwaitedName(HashName(x.Signal))
	}
	if s.kind == StepWait && x.Question {
		s.marks |= stepQuestion
	}
	if x.Millis != op.NoTimeout || s.kind == StepTime {
		// Log time is rounded down, so a whole wait needs one millisecond more.
		s.at = x.t.host.Now().add(op.LogMillis(min(x.Millis, wire.MaxLongDelayMillis) + min(x.Millis, 1)))
	}
	at, signal, hasCome := x.t.firstStep(&x.w, func(other step) bool { return s.takes(&other) })
	steps := 1
	if hasCome && !x.hasRule(feature.SignalLimits) { // in version 6 the signal has counted in its place
		steps = 0
	}
	if !x.admits(steps, 0) {
		return false
	}
	if hasCome {
		x.w.uncounted++
	}
	x.movePlace(placeEnd, x.index)
	x.addStep(StepWaiting)
	if hasCome {
		x.take(x.index, s, at, &signal)
	}
	x.markUnasked()
	return true
}

// takes reports whether s is an open wait that takes a signal as it comes.
func (s *step) takes(signal *step) bool {
	return s.kind == StepWait && s.state < StepDone && !s.has(stepChooses) && signal.isAvailableSignal() && s.awaitedName() == signal.name
}

// mayWant reports whether s is an open wait that a signal of this name may end.
// A StepFirst knows its rivals only by nameBit, so it may also say that of
// another name.
func (s *step) mayWant(signal uint64) bool {
	if s.state != StepWaiting {
		return false
	}
	return s.kind == StepWait && s.awaitedName() == signal || s.kind == StepFirst && s.mayHaveRival(signal)
}

func (x *workflowOp) take(waitAt uint16, wait *step, signalAt uint16, signal *step) {
	assert(signal.isUntakenSignal(), "M33.10")
	wait.setWinner(signalAt)
	x.finishStep(waitAt, wait, StepDone)
	x.finishStep(signalAt, signal, StepDone)
}

// rivals are what can end a wait that chooses, by HashName.
type rivals struct {
	sets, signals []uint64
	wait          uint16 // the number of that wait
}

// nameBit stands for a name in the row of a StepFirst, which has no room for a
// list. A signal of another name with that bit wakes the job in vain, and is
// accepted even if it answers a closed question.
func nameBit(name uint64) uint64 { return 1 << (name % 64) }

// findRivals reads the rivals of a StepFirst from the op. It refuses if one of
// them is a set that is not sealed.
func (x *workflowOp) findRivals(r *rivals) bool {
	var bits uint64
	for text, isSignal := range wire.StepNames(x.Value) {
		x.t.work.Visit(1)
		name := HashName(text)
		bits |= nameBit(name)
		if isSignal {
			r.signals = append(r.signals, name)
		} else if !slices.Contains(r.sets, name) {
			r.sets = append(r.sets, name)
		}
	}
	x.step.setRivals(bits)
	if len(x.t.stepsWhere(&x.w, r.hasSet)) < len(r.sets) {
		x.res.refuse(wire.CodeMalformedPayload, textSetNotSealed)
		return false
	}
	return true
}

func (r *rivals) hasSet(s step) bool {
	return s.kind == StepSet && s.state != StepSpawning && s.isNamed() && slices.Contains(r.sets, s.name)
}

func (r *rivals) hasSignal(s step) bool {
	if s.isUntakenAnswer() {
		return s.question() == r.wait
	}
	return s.isAvailableSignal() && slices.Contains(r.signals, s.name)
}

// choose ends the op's wait with the rival that came first, or offers that
// signal to the worker. It returns false if none came before the deadline.
func (x *workflowOp) choose(among *rivals) bool {
	if x.step.kind == StepWait {
		among.signals = []uint64{x.step.awaitedName()}
	}
	if x.has(op.WorkflowSetAside) {
		x.setAside(among)
	}
	winner, found := x.earliest(among)
	switch {
	case !found:
		x.step.marks &^= stepNotified
		x.t.putStep(&x.w, x.index, x.step)
	case winner.kind == StepSet:
		x.step.setWinner(winner.index)
		x.finishStep(x.index, &x.step, StepDone)
	case x.has(op.WorkflowCheck) && x.offer() != offerOf(winner.index):
		// If the worker dies now, the next run must come back to this wait.
		x.step.marks |= stepNotified
		x.t.putStep(&x.w, x.index, x.step)
		x.res.Workflow.Offer = offerOf(winner.index)
	default:
		x.w.uncounted++
		x.t.put(&x.w)
		x.take(x.index, &x.step, winner.index, &winner.step)
	}
	return found
}

// offerOf returns the number under which a signal is offered. 0 is none.
func offerOf(index uint16) uint32 { return uint32(index) + 1 }

// setAside marks the offered signal as one that the worker could not convert.
// It stays untaken, and operators can see why.
func (x *workflowOp) setAside(among *rivals) {
	for _, s := range x.t.stepsWhere(&x.w, among.hasSignal) {
		if offerOf(s.index) == x.offer() {
			s.marks |= stepSetAside
			x.t.putStep(&x.w, s.index, s.step)
		}
	}
}

// earliest returns the rival that came first, if it came before the deadline.
// It skips the signals before the op's offer: they are offered in order, so
// this run has refused them already.
func (x *workflowOp) earliest(among *rivals) (winner numberedStep, found bool) {
	firstOffer, best := x.offer(), x.step.at
	if x.has(op.WorkflowSetAside) {
		firstOffer++
	}
	for index, s := range x.t.stepsOf(&x.w) {
		var came Time // it stays 0 for what came under version 6
		switch {
		case among.hasSet(s) && x.t.hasSetEnded(&x.w, index):
			came = s.childrenEndedAt()
		case !among.hasSignal(s) || offerOf(index) < firstOffer:
			continue
		case s.at != Forever:
			came = s.at
		}
		if came < best || came == best && !found {
			winner, best, found = numberedStep{index, s}, came, true
		}
	}
	return winner, found
}

// listeners returns the open waits that choose and that news may end, unless
// they are notified already. news is a new signal, or a set that has ended.
func (t *tables) listeners(w *workflow, news *step) []numberedStep {
	return t.stepsWhere(w, func(s step) bool {
		if !s.has(stepChooses) || s.has(stepNotified) || s.state != StepWaiting {
			return false
		}
		if s.kind == StepFirst {
			return s.mayHaveRival(news.name)
		}
		return news.kind == StepSignal && s.awaitedName() == news.name
	})
}

// notify marks waits as ready to be repeated, and wakes the job if it sleeps
// for one of them.
func (t *tables) notify(w *workflow, waits []numberedStep) {
	for _, s := range waits {
		assert(s.state == StepWaiting && s.has(stepChooses), "M33.4")
		s.marks |= stepNotified
		t.putStep(w, s.index, s.step)
		t.wake(w, s.index)
	}
}

// canGoOn reports whether a wait may end if its handler repeats it now.
func (t *tables) canGoOn(w *workflow, s *numberedStep) bool {
	if s.kind == StepSet {
		return t.hasSetEnded(w, s.index)
	}
	return s.state != StepWaiting || s.at <= t.host.Now() || s.has(stepNotified)
}

// waitsNamed returns the waits and sealed sets in a list of wire.StepNames, and
// the names by HashName.
func (t *tables) waitsNamed(w *workflow, list []byte) ([]numberedStep, map[uint64][]byte) {
	names := map[uint64][]byte{}
	for name := range wire.StepNames(list) {
		names[HashName(name)] = name
	}
	t.work.Visit(len(names) / 2)
	return t.stepsWhere(w, func(s step) bool {
		return s.isNamed() && s.kind != StepValue && s.state != StepSpawning && names[s.name] != nil
	}), names
}

// suspendForAny suspends the job until one of several recorded waits can go on.
// If one can already, the op has no effect.
func (x *workflowOp) suspendForAny() {
	if !x.checkReceipt() {
		return
	}
	waits, names := x.t.waitsNamed(&x.w, x.Value)
	if len(waits) == 0 || len(waits) < len(names) {
		x.res.refuse(wire.CodeMalformedPayload, textNoSuchWait)
		return
	}
	next := waits[0]
	for _, s := range waits {
		if x.t.canGoOn(&x.w, &s) {
			return
		}
		if s.at < next.at {
			next = s
		}
	}

	for _, s := range x.t.stepsWhere(&x.w, func(s step) bool { return s.isNamed() && s.has(stepAwaited) != (names[s.name] != nil) }) {
		s.marks ^= stepAwaited
		x.t.putStep(&x.w, s.index, s.step)
	}
	x.suspendUntil(next.index, next.at)
}

// meter suspends a job whose metered step must wait for a budget. The job is
// due at once, and waits for its buckets like any other. So whatever ends the
// debt also resumes it.
//
// No step is recorded. The next run replays as it would after a crash.
func (x *workflowOp) meter() {
	if !x.checkReceipt() || x.res.Cancelled || x.has(op.WorkflowHold) || !x.t.host.IsOverBudget(x.Job) {
		return
	}
	// Only a job without steps needs room.
	if x.noteStepBegan(); x.res.Code != wire.CodeOK {
		return
	}
	x.t.endHold(&x.w) // its replay has got past its place
	x.t.put(&x.w)
	x.t.host.NoteOverBudget(x.Job)
	x.endDelivery(x.t.host.Now())
	x.t.front.Streams.Wake(JobRange{x.Job, x.Job})
}

// repeatsSuspension reports whether the op may be the one that has suspended
// its job.
func (x *workflowOp) repeatsSuspension() bool {
	switch x.Action {
	case op.WorkflowWaitSet, op.WorkflowWaitTime, op.WorkflowWaitSignal, op.WorkflowWaitFirst:
		return x.index == x.w.waitsFor && !x.has(op.WorkflowHold)
	case op.WorkflowMeter:
		return !x.has(op.WorkflowHold)
	default:
		return x.Action == op.WorkflowSuspend || x.Action == op.WorkflowRestart || x.Action == op.WorkflowDiverge
	}
}

// suspend suspends the job for the op's step alone. With WorkflowHold the
// worker keeps the job, because other calls of its handler are still under way.
func (x *workflowOp) suspend() {
	if x.has(op.WorkflowHold) {
		return
	}
	if x.step.has(stepAwaited) {
		x.step.marks &^= stepAwaited
		x.t.putStep(&x.w, x.index, x.step)
	}
	x.suspendUntil(x.index, x.step.at)
}

// suspendUntil suspends the job. It is due again at the deadline of a step,
// unless wake comes first.
func (x *workflowOp) suspendUntil(index uint16, deadline Time) {
	assert(deadline > x.t.host.Now(), "M33.4")
	x.w.waitsFor = index
	x.movePlace(placeSuspension, index)
	x.t.put(&x.w)
	x.endDelivery(deadline)
}

// endDelivery voids the op's receipt, and has the job sleep until a deadline.
func (x *workflowOp) endDelivery(deadline Time) {
	assert(x.entry.Exists && !x.res.Workflow.Suspended, "M33.4")
	hasRun := x.Action != op.WorkflowDiverge
	x.t.host.Suspend(x.Job, deadline, hasRun)
	x.res.Workflow.Suspended = true
}

// sleeps reports whether a workflow is suspended, and not due yet.
func (t *tables) sleeps(w *workflow) bool {
	job, isOpen := t.origin(w.job())
	if !isOpen {
		return false
	}
	e := t.host.Entry(job)
	return e.WasSuspended && e.RetryAt > t.host.Now()
}

// makeDue ends the sleep of a workflow, if it sleeps.
func (t *tables) makeDue(w *workflow) {
	if t.sleeps(w) {
		job, _ := t.origin(w.job())
		t.host.MakeDue(job)
		t.noteAffected(w.job(), EffectWoken)
	}
}

// WokeAt returns when a job that is not suspended came due after its last
// suspension, if it has had one. That time may lie ahead until its handler has
// repeated the wait.
func (t *tables) WokeAt(job op.Origin) (Time, bool) {
	w, exists := t.find(t.jobRef(job))
	s, hasWaited := t.steps.Get(stepRef{w.id, w.waitsFor}.key())
	if r, _ := t.restarts.Get(w.id.key()); r.count > 0 && !hasWaited {
		return r.at, true
	}
	return s.at, exists && hasWaited
}

// awaits reports whether a step is among those for which a workflow was
// suspended last.
func (t *tables) awaits(w *workflow, index uint16) bool {
	if w.waitsFor == index {
		return true
	}
	next, _ := t.steps.Get(stepRef{w.id, w.waitsFor}.key())
	s, _ := t.steps.Get(stepRef{w.id, index}.key())
	return next.has(stepAwaited) && s.has(stepAwaited)
}

// wake makes a workflow due if it sleeps for a step. The machine must not be in
// the middle of changing a subqueue.
func (t *tables) wake(w *workflow, index uint16) {
	if t.awaits(w, index) {
		t.makeDue(w)
	}
}
