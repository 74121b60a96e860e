package actor

// This file has the part of workflowWatch that checks failures of steps, races
// (waits for the first of several signals or children), and a job's status.

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// jobBranches is the part of a workflowJob that models parallel waits, failures
// of steps, and the job's status.
type jobBranches struct {
	alsoWaitsAt  []*workflowStep // the other steps at which it is suspended, besides waitsAt
	status       map[string]statusValue
	lastRun      op.DeliveryID
	forgottenRun op.DeliveryID // the last delivery before the job lost steps or restarted
	newerSince   op.DeliveryID // the first delivery that recorded something that older workers would misread
	gaveUp       bool          // a step's final failure has escaped the handler since the last redrive
	wentOn       bool          // it has recorded or lost a step after it gave up

	cancelledByParent bool
}

type statusValue struct {
	version uint32
	record  op.Sequence
	index   int
	text    string
}

// stepBranches is the part of a workflowStep that models failures, cancels and
// races.
type stepBranches struct {
	failures  int
	failedIn  op.DeliveryID
	revision  uint32
	cancelled bool
	lastChild *workflowJob // kept even if the child is redriven after its outcome became final

	// counted has the node's child counts after the last op, which checkSet has
	// verified. They may lag behind the model, because a sweep may report a
	// child's end to its set later. lastEnd is when the number of ended
	// children last rose.
	counted api.ChildCounts
	lastEnd op.LogMillis

	// chooses is true for a wait that an arriving signal does not complete. The
	// worker must repeat the wait, and that op picks the winner.
	chooses   bool
	rivalSets []*workflowStep
	hasNews   bool // a signal that it may take is waiting
	winner    api.Winner
}

func (s *workflowStep) isFinal() bool {
	return s.state == api.StepDone || s.state == api.StepTimedOut || s.state == api.StepCaught
}

func (s *workflowStep) hasFailed() bool {
	return s.state == api.StepRetrying || s.state == api.StepFailed
}

func (s *workflowStep) hasEnded() bool {
	return s.isSet() && s.counted.Done+s.counted.Failed == s.counted.Spawned
}

// toldState returns the step's state as the broker reports it to a worker. A
// waiting set is reported as failed once all children have ended and one has
// failed, unless an operator has skipped the failures.
func (s *workflowStep) toldState() string {
	if s.state == api.StepWaiting && s.hasEnded() && s.counted.Failed > 0 && !s.skipsFailed {
		return api.StepFailed
	}
	return s.state
}

// canGoOn reports whether the node must know that wait s can make progress, so
// that it may not suspend the job there.
func (s *workflowStep) canGoOn(now op.LogMillis) bool {
	return s.isFinal() || s.deadline <= now || s.hasEnded() || s.hasNews || slices.ContainsFunc(s.rivalSets, (*workflowStep).hasEnded)
}

func (s *workflowStep) isCaughtBy(c *op.WorkflowChange) bool {
	return s.toldState() == api.StepFailed && (!s.isSet() || c.Revision == s.revision)
}

// hasEndedRival reports whether all children have ended in any set that
// competes in race s. It ignores a set with a vanished child, because a sweep
// may not have reported that end to the set yet.
func (s *workflowStep) hasEndedRival() bool {
	return slices.ContainsFunc(s.rivalSets, func(set *workflowStep) bool {
		c, vanished := set.counts()
		return vanished == 0 && c.Done+c.Failed == c.Spawned
	})
}

func (m *workflowWatch) needNewerWorker(j *workflowJob) {
	if j.newerSince != 0 {
		return
	}
	j.newerSince = j.lastRun
	if j.expired == j.lastRun && !j.runs(j.lastRun) {
		m.fail(PropertyBranchKept, j, "an expired delivery records what older workers misread, and one may get the next")
	}
}

// followBranch applies a worker's op to the model, and returns true. For a
// save, a spawn, a mark or a single wait it does nothing and returns false. s
// is the step that the op names, or nil.
func (m *workflowWatch) followBranch(v machine.View, j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) bool {
	switch c.Action {
	case op.WorkflowBeginStep:
		m.beginStep(j, s, c, res)
	case op.WorkflowFail:
		m.failStep(v, j, s, c, res)
	case op.WorkflowCatch:
		m.catch(j, s, c)
	case op.WorkflowGiveUp:
		j.gaveUp, j.wentOn = true, false
	case op.WorkflowCancel:
		m.cancelChild(v, s)
	case op.WorkflowStatus:
		if j.status == nil {
			j.status = map[string]statusValue{}
		}
		if _, isKnown := j.status[string(c.Name)]; !isKnown && len(j.status) >= m.limits.statusKeys {
			delete(j.status, j.oldestUnsetKey())
		}
		if key := string(c.Name); c.StatusVersion >= j.status[key].version {
			j.status[key] = statusValue{c.StatusVersion, res.StepRecord.Sequence, res.Workflow.Step, string(c.Value)}
		}
	case op.WorkflowSuspend:
		m.suspendForAny(v, j, c, res)
	case op.WorkflowRestart, op.WorkflowRestartForSignals:
		m.prepareRestart(v, j, c, res)
	case op.WorkflowPatch:
		m.patch(j, c)
	case op.WorkflowDiverge:
		m.diverge(v, j, c, res)
	case op.WorkflowMeter:
		m.meter(v, j, c, res)
	default:
		return false
	}
	return true
}

// meter applies a metered step (op.WorkflowMeter), which suspends a job while
// its key or its queue has overdrawn a rate limit. Whether the job really had
// to wait is checked only by the small simulator, which tracks the costs.
func (m *workflowWatch) meter(v machine.View, j *workflowJob, c *op.WorkflowChange, res *machine.Result) {
	if !res.Workflow.Suspended {
		return
	}
	m.w.Coverage.Reach("sim.waited_for_budget")
	j.voided, j.waitsAt, j.stepBegan = c.Delivery, nil, true
	j.endHold()
	_, _, now := v.Applied()
	d, _ := v.Delivery(j.at.Group, j.at.Partition, j.at.Sequence)
	if !d.Suspended || d.Due != now || m.knowsLease(j) && d.Attempts != j.delivery.Attempts {
		m.fail(PropertyAttempts, j, "it waits for a budget at attempt %d, and has %+v", j.delivery.Attempts, d)
	}
}

func (m *workflowWatch) suspendForAny(v machine.View, j *workflowJob, c *op.WorkflowChange, res *machine.Result) {
	waits, _ := j.named(c.Value)
	var ready []string
	if res.Workflow.Suspended {
		m.w.Coverage.Reach("sim.suspended_for_any")
		j.waitsAt, j.alsoWaitsAt = waits[0], waits[1:]
		j.voided = c.Delivery
	} else {
		ready = v.Workflows().ReadySteps(j.at, c.Value)
	}
	for _, s := range waits {
		isReady := slices.Contains(ready, s.name)
		mayBeInVain := isReady && s.kind == workflows.StepFirst
		if isReady != s.canGoOn(m.now) && !mayBeInVain {
			m.fail(PropertyWakeUp, j, "the step %s can go on: %t, and the node says so of %q", s.name, !isReady, ready)
		}
	}
}

// named splits a list of wire.StepNames into the job's steps and the names of
// signals.
func (j *workflowJob) named(list []byte) (steps []*workflowStep, signals []string) {
	for name, isSignal := range wire.StepNames(list) {
		if isSignal {
			signals = append(signals, string(name))
		} else {
			steps = append(steps, j.step(name))
		}
	}
	return steps, signals
}

func (m *workflowWatch) beginStep(j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) {
	if m.knowsLease(j) && !j.runs(c.Delivery) {
		m.fail(PropertyStepKept, j, "it may begin the step %s without a lease", c.Name)
	}
	if s == nil && !res.Cancelled {
		m.w.Coverage.Reach("sim.step_begun")
		j.steps = append(j.steps, &workflowStep{name: string(c.Name), state: api.StepBegun, facts: string(c.Facts), index: res.Workflow.Step})
	}
}

func (m *workflowWatch) failStep(v machine.View, j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) {
	if s == nil {
		s = &workflowStep{name: string(c.Name), state: api.StepRetrying, index: res.Workflow.Step}
		j.steps = append(j.steps, s)
	}
	if s.state != api.StepRetrying && s.state != api.StepBegun || s.failedIn == c.Delivery {
		return
	}
	s.failures++
	s.state, s.facts = api.StepRetrying, string(c.Facts)
	s.failedIn, s.value, s.record = c.Delivery, string(c.Value), res.StepRecord.Sequence
	ofQueue := uint64(workflowAttempts)
	if hasEntities(j.queue) {
		ofQueue = m.retries[j.at].Attempts(entityAttempts)
	}
	if attempts := joboption.Retries(c.Retries).Attempts(ofQueue); attempts > 0 && uint64(s.failures) >= attempts {
		s.state = api.StepFailed
		return
	}
	step, _ := v.Workflows().Step(j.at, s.index)
	got, want := step.Due+v.Delays().Downtime()-m.now, min(op.LogMillis(workflowBackoffMillis)<<min(s.failures-1, 10), workflowBackoffMaxMillis)
	if got < want*9/10 || got > want*11/10 {
		m.fail(PropertyBackoff, j, "after %d failures the step %s waits for %d ms, and not about %d", s.failures, s.name, got, want)
	}
}

func (m *workflowWatch) catch(j *workflowJob, s *workflowStep, c *op.WorkflowChange) {
	if s.isCaughtBy(c) {
		m.w.Coverage.Reach("sim.failure_caught")
		s.state = api.StepCaught
		m.needNewerWorker(j)
	}
}

// resetStepFailures gives the failed steps of a redriven job their attempts
// back.
func (j *workflowJob) resetStepFailures() {
	j.gaveUp = false
	for _, s := range j.steps {
		if s.hasFailed() {
			s.state, s.failures = api.StepRetrying, 0
		}
	}
}

// choose applies the op by which a worker repeats an open wait that picks among
// competing signals and sets. It reports whether any of them has arrived by the
// deadline.
func (m *workflowWatch) choose(v machine.View, j *workflowJob, s *workflowStep, c *op.WorkflowChange, res *machine.Result) bool {
	s.hasNews = false
	if s.kind == workflows.StepFirst { // each request names the rivals anew
		s.rivalSets, s.signals = j.named(c.Value)
		m.needNewerWorker(j)
	}
	firstOffer := c.Offer
	if c.Flags&op.WorkflowSetAside != 0 {
		m.w.Coverage.Reach("sim.signal_set_aside")
		m.needNewerWorker(j)
		firstOffer++
		for _, signal := range j.signals {
			signal.isSetAside = signal.isSetAside || s.wants(signal) && signal.offer == c.Offer
		}
	}
	first, found := j.firstRival(s, firstOffer)
	switch signal := first.signal; {
	case !found:
	case signal == nil:
		m.w.Coverage.Reach("sim.race_won")
		set, _ := v.Workflows().Step(j.at, first.index)
		s.state, s.record = api.StepDone, set.Record
		s.winner = api.Winner{Kind: api.StepSet, Name: first.name}
	case c.Flags&op.WorkflowCheck == 0 || c.Offer == signal.offer:
		m.take(s, signal)
		s.winner = api.Winner{Kind: api.StepSignal, Name: first.name}
	case res.Workflow.Offer != signal.offer:
		m.fail(PropertySignalOnce, j, "the step %s offers signal %d, and not %d", s.name, res.Workflow.Offer, signal.offer)
	default:
		s.hasNews = true // until the worker consumes the offered signal or sets it aside
	}
	return found
}

// rival is a candidate to win a wait: a set whose children have ended, or a
// signal.
type rival struct {
	name   string
	index  int
	came   op.LogMillis
	signal *workflowSignal // nil for a set
}

// firstRival returns the signal or finished set of children that arrived first
// for wait s, and whether it arrived by the deadline. Within one millisecond,
// the one that the workflow stored first wins. Signals whose number
// (workflowSignal.offer) is below firstOffer are ignored.
func (j *workflowJob) firstRival(s *workflowStep, firstOffer uint32) (rival, bool) {
	var all []rival
	for _, set := range s.rivalSets {
		if set.hasEnded() {
			all = append(all, rival{name: set.name, index: set.index, came: set.lastEnd})
		}
	}
	for _, signal := range j.signals {
		if s.wants(signal) && signal.offer >= firstOffer {
			all = append(all, rival{name: signal.name, index: int(signal.offer) - 1, came: signal.came, signal: signal})
		}
	}
	if len(all) == 0 {
		return rival{}, false
	}
	first := slices.MinFunc(all, func(a, b rival) int { return cmp.Or(cmp.Compare(a.came, b.came), a.index-b.index) })
	return first, first.came <= s.deadline
}

// forgetSteps applies a retry from a step: it discards the named step of a dead
// job, and all later steps.
func (m *workflowWatch) forgetSteps(j *workflowJob, name []byte) {
	m.w.Coverage.Reach("sim.steps_forgotten")
	from := slices.Index(j.steps, j.step(name))
	if from < 0 || j.end == wire.JobAny {
		m.fail(PropertyBranchKept, j, "it forgets the step %s, and lives or has no such step", name)
		return
	}
	for i, s := range j.steps[from:] {
		if s.isSet() && !s.hasEnded() {
			m.fail(PropertyChildOnce, j, "it forgets the set %s, whose children live", s.name)
		}
		s.state = api.StepDone // the outcomes of its children are final
		for _, signal := range j.signals {
			signal.taken = signal.taken && (i == 0 || signal.record != s.record)
		}
	}
	for key, value := range j.status { // order-free: each on its own
		j.status[key] = statusValue{record: value.record, index: value.index, text: value.text}
	}
	j.steps, j.forgottenRun = j.steps[:from], j.lastRun
	j.wentOn, j.hasForgotten = true, true
	j.forgets++
	j.forgetPlace()
	for _, s := range j.steps {
		s.hasNews = s.chooses // a discarded step may have returned a signal that it wants
	}
}

// checkBranch compares the failures and the winner of a step with the model.
func (m *workflowWatch) checkBranch(j *workflowJob, s *workflowStep, step *workflows.StepView) {
	isCaught := step.State == workflows.StepCaught
	isTold := isCaught || s.state == api.StepCaught || s.winner.Name != ""
	hasChanged := isCaught != (s.state == api.StepCaught) || step.ValueRecord != s.record
	if isTold && m.judges(PropertyBranchKept, "a told failure or winner never changes") && hasChanged {
		m.fail(PropertyBranchKept, j, "the step %s is %s with record %d, and the node has %+v", s.name, s.state, s.record, step)
	}
	if s.hasFailed() && (step.Failures != s.failures || (step.State == workflows.StepFailed) != (s.state == api.StepFailed)) {
		m.fail(PropertyAttempts, j, "the step %s is %s after %d failures, and the node has %+v", s.name, s.state, s.failures, step)
	}
}

// checkBranchAnswer compares a response that reports a caught failure or the
// winner of a race with step s of the model.
func (m *workflowWatch) checkBranchAnswer(j *workflowJob, s *workflowStep, told *api.Step) {
	hasOtherError := told.Error != nil && told.Error.Message != s.value
	hasOtherWinner := told.Winner != nil && (*told.Winner != s.winner || string(told.Value) != s.value)
	if told.State != s.state || hasOtherError || hasOtherWinner {
		m.fail(PropertyBranchKept, j, "it is told %+v, and the step is %s with %q and the winner %q", *told, s.state, s.value, s.winner)
	}
}

// checkOlderWorker checks a delivery to a receive without
// wire.LevelFinalFailures. Such an older worker must not get a job whose
// steps it would misread.
func (m *workflowWatch) checkOlderWorker(x wire.Receipt) {
	j := m.jobOf(x)
	if j == nil || !m.judges(PropertyBranchKept, "an older worker gets no job that it would misread") {
		return
	}
	if j.newerSince != 0 && op.DeliveryID(x.DeliveryID) > j.newerSince {
		m.fail(PropertyBranchKept, j, "an older worker gets delivery %x, and would misread its steps", x.DeliveryID)
	}
}
