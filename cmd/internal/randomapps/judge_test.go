//go:build linux

package randomapps

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// A rule is a promise of the manual.
type rule struct {
	name, page string
	check      func(*judge, *job)
	// dependsOnTime says that a stalled machine can break it too. A finding
	// then counts only if a second round repeats it.
	dependsOnTime bool
	// isGrave says that the rule is about lost work, a false result or a
	// forbidden second run. A finding then fails the test the first time,
	// unless it is doubtful.
	isGrave bool
}

var rules = []rule{
	{name: "every job ends", page: "docs/reference/delivery.md#guarantees", check: (*judge).checkEnd, isGrave: true},
	{name: "results are true", page: "docs/reference/jobs.md#results", check: (*judge).checkResults, isGrave: true},
	{name: "nothing repeats without a cause", page: "docs/guide/workflows.md#save-a-step", check: (*judge).checkRepeats},
	{name: "at most once", page: "docs/reference/workflows.md#at-most-once", check: (*judge).checkAtMostOnce, isGrave: true},
	{name: "one run at a time", page: "docs/operate/workers.md#timeouts-and-cancels", check: (*judge).checkOverlaps},
	{name: "a failure is the job's own", page: "docs/reference/delivery.md#retries", check: (*judge).checkFailures},
	{name: "a timeout is the job's own", page: "docs/guide/retries.md#stop-a-job-that-runs-too-long", check: (*judge).checkTimeouts, dependsOnTime: true},
	{name: "each step has its time", page: "docs/guide/workflows.md#handle-a-failure", check: (*judge).checkStepTime, dependsOnTime: true},
	{name: "a live worker keeps its leases", page: "docs/reference/delivery.md#leases-in-a-queue", check: (*judge).checkLeases, dependsOnTime: true},
	{name: "retries follow the options", page: "docs/guide/retries.md#say-how-often-to-retry", check: (*judge).checkRetries},
	{name: "callbacks tell the truth", page: "docs/guide/apps.md#run-code-after-the-ack", check: (*judge).checkCallbacks},
	{name: "hooks tell the truth", page: "docs/reference/hooks.md#what-triggers-a-hook", check: (*judge).checkHooks},
	{name: "order and limits hold", page: "docs/reference/jobs.md#names", check: (*judge).checkLimits},
	{name: "a stream has each chunk once", page: "docs/reference/streams.md#what-a-retry-takes-back", check: (*judge).checkStream},
}

type finding struct {
	rule *rule
	task *task // the one that was drawn, also for its child. It may be nil
	text string
	// isDoubtful says that a slow machine alone may have caused it.
	isDoubtful bool
}

func (f *finding) doubtIf(mayBeSlowness bool) { f.isDoubtful = mayBeSlowness }

func (f *finding) failsAtOnce() bool { return f.rule.isGrave && !f.isDoubtful }

type judge struct {
	*evidence
	runs map[string]*run
	// disturbed and healed enclose the disturbance.
	disturbed, healed event
	rule              *rule
	findings          []finding
}

func (e *evidence) judge() []finding {
	j := &judge{evidence: e, runs: e.sortIntoRuns(), disturbed: e.diary.all("disturbed")[0], healed: e.diary.all(gateHealed)[0]}
	rules := rules
	if e.language == celery {
		rules = celeryRules
	}
	// A slow machine can make any program miss a deadline, or fail on one.
	for _, text := range e.troubles {
		j.add(finding{rule: &rules[0], text: text, isDoubtful: true})
	}
	for i := range rules {
		j.rule = &rules[i]
		for _, id := range slices.Sorted(maps.Keys(e.jobs)) {
			j.rule.check(j, e.jobs[id])
		}
	}
	j.checkEvents()
	return j.findings
}

// add returns a pointer that is valid until the next call.
func (j *judge) add(f finding) *finding {
	j.findings = append(j.findings, f)
	return &j.findings[len(j.findings)-1]
}

func (j *judge) accuse(b *job, format string, args ...any) *finding {
	drawn, _, _ := strings.Cut(b.Label, "-")
	return j.add(finding{rule: j.rule, task: j.plan.taskOf(drawn), text: fmt.Sprintf("job %s (%s): ", b.ID, b.Label) + fmt.Sprintf(format, args...)})
}

func (j *judge) eventsOf(b *job, what string) diary {
	return j.diary.where(func(e event) bool { return e.Job == b.ID && e.What == what })
}

// family returns the runs of a job and of its retries by an operator.
func (j *judge) family(b *job) (events diary) {
	return j.diary.where(func(e event) bool { return e.Run != "" && strings.TrimSuffix(e.Label, "+") == b.Label })
}

// mayBeLost reports whether a promotion may have lost the record of an event.
func (j *judge) mayBeLost(e event) bool {
	return j.disturbance.losesData && e.line > j.disturbed.line && e.line < j.healed.line
}

var staleText = regexp.MustCompile(`UNKNOWN_DELIVERY|STALE_OWNER|lease (is )?lost`)

func isStale(e event) bool { return staleText.MatchString(e.Text) }

// isVoid reports whether the broker may have taken a job away from a run.
func (j *judge) isVoid(r *run) bool {
	// The history does not show an expiry if a late ack or nack has followed
	// it.
	isShort, isEarly := j.plan.Worker["lease"] == shortLease, r.diary[0].line < j.healed.line
	if leased, err := time.Parse(time.RFC3339, r.stored.Started); err == nil && (j.disturbance.name == "freeze" || j.disturbance.name == "cut") {
		isEarly = leased.UnixMilli() < j.healed.Ms // it may have been held up before its start
	}
	mayHaveExpired := isShort && (r.stored.Outcome == "" || j.disturbance.losesLeases && isEarly)
	// A job that the old leader has delivered may start only after the
	// promotion.
	if j.disturbance.losesData && (r.stored.Outcome == "" || slices.ContainsFunc(r.diary, isStale)) {
		return true
	}
	// Without a supervisor, a stop gives a job back although it still runs.
	isAbandoned := !isSupervised(j.app) && j.isStopped(r)
	return r.stored.Outcome == "lease_expired" || mayHaveExpired || isAbandoned || j.disturbance.losesData && isEarly
}

// mayHaveDied reports whether a run's process may have ended before the run's
// outcome was stored.
func (j *judge) mayHaveDied(r *run) bool {
	if j.disturbance.killsProcesses && r.diary[0].line < j.healed.line {
		return true
	}
	// A worker gives up a function that ignores a timeout, a cancel or a stop.
	// Its supervisor then kills the process, with any other jobs in it.
	process, _, _ := strings.Cut(r.diary[0].Run, ".")
	for id, other := range j.runs {
		if isSupervised(j.app) && strings.HasPrefix(id, process+".") && !other.hasEnded() {
			return true
		}
	}
	return j.isStopped(r) && !r.hasEnded()
}

func (r *run) hasEnded() bool { return r.has("return") || r.has("raise") }

// isStopped reports whether a run was in the worker that got SIGTERM, and did
// not end within its grace period.
func (j *judge) isStopped(r *run) bool {
	return j.disturbance.name == "stop" && r.diary[0].line < j.healed.line && (!r.hasEnded() || between(j.disturbed, r.last()) >= grace)
}

// prefetchWait is how long after its cancel a prefetched job may still start.
const prefetchWait = 30 * time.Millisecond

func (j *judge) checkEnd(b *job) {
	published := j.eventsOf(b, "published")
	switch b.State {
	case api.JobDone, api.JobDead:
	case api.JobCancelled:
		causes := map[string]bool{
			"too_late":  j.plan.option(b.task, "expires") == "2s" || b.isChild(),
			"replaced":  b.task.Publish["replace"] != nil,
			"cancelled": j.disturbance.name == "cancel" || b.task.Publish["if_running"] == "cancel" || b.isChild(),
		}
		if !causes[b.Reason] {
			j.accuse(b, "nobody asked for it, but it is cancelled: %s", b.Reason)
		}
	case "":
		if !j.disturbance.losesData || len(published) > 0 && published[0].line < j.disturbed.line {
			j.accuse(b, "the broker does not know it")
		}
	default:
		j.accuse(b, "it is still %s: held %+v, error %q", b.State, b.Held, b.Error).doubtIf(j.isCutOff)
	}
	for _, cancel := range j.eventsOf(b, "cancel").named(api.JobCancelled) {
		for _, r := range b.runs {
			mayBePrefetched := j.plan.Worker["work_ahead"] != false && between(cancel, r.diary[0]) <= prefetchWait
			if r.diary[0].line > cancel.line && !j.isVoid(r) && !mayBePrefetched {
				// A slow worker may have received the job before the cancel.
				j.accuse(b, "it starts in line %d, after it was cancelled", r.diary[0].line).doubtIf(true)
			}
		}
	}
	for _, e := range j.diary.all("refused") {
		if e.Label == b.Label && strings.Contains(e.Text, "max_stored_bytes") {
			j.accuse(b, "it was stored, although its publish was refused")
		}
	}
	// Only an operator's retry or a promotion gives a label a second job.
	if starts := j.family(b).all("start"); !j.disturbance.losesData && j.disturbance.name != "retry" && len(b.runs) > 0 && starts[0].Job != b.ID {
		j.accuse(b, "it was stored a second time, after %s", starts[0].Job)
	}
	if b.task.Publish["id"] != nil && strings.HasSuffix(b.Label, "b") && !j.diary.has("refused") && !j.disturbance.losesData {
		j.accuse(b, "it has the id of another job, but was stored")
	}
}

func value(label string, size int) string { return fmt.Sprint(label, " ", len(label)+size) }

func (j *judge) checkResults(b *job) {
	var returned []string
	for _, r := range b.runs {
		for _, e := range r.all("return") {
			returned = append(returned, value(e.Label, b.task.Size))
		}
		for _, e := range r.all("got") {
			var want []string
			switch o := b.task.op(e.Name); o.Do {
			case "step", "work":
				want = []string{value(e.Label, o.Size)}
			case "call", "first":
				want = []string{value(e.Label+"-0", b.task.Size)}
			case "map":
				want = []string{value(e.Label+"-0", b.task.Size), value(e.Label+"-1", b.task.Size)}
			}
			if !slices.Equal(e.Values, want) {
				j.accuse(b, "in line %d, %s returns %q in place of %q", e.line, e.Name, e.Values, want)
			}
		}
	}
	switch {
	case b.State != api.JobDone:
	case len(returned) == 0:
		j.accuse(b, "it is done, but its function has never returned")
	case b.ResultDropped && j.disturbance.name == "disk":
		// That round can leave less space than the next checkpoint needs, so
		// there is no reserve in which a running job's result could be stored.
	case b.Result == nil && b.task.Options["ignore_result"] == nil:
		j.accuse(b, "it has no result")
	case b.Result != nil && !slices.Contains(returned, *b.Result):
		j.accuse(b, "its result is %q, which no run has returned", *b.Result)
	}
	for _, e := range j.eventsOf(b, "result") {
		// A caller may get an error in place of an outcome. It follows a retry.
		if e.Name == "" || j.mayBeLost(e) || len(j.eventsOf(b, "retry")) > 0 {
			continue
		}
		// A dead workflow can still be cancelled.
		isRightState := e.Name == b.State || e.Name == api.JobDead && b.State == api.JobCancelled
		if !isRightState || b.Result != nil && !strings.HasPrefix(*b.Result, e.Text+" ") {
			// A slow caller may record the old leader's answer after a
			// promotion.
			j.accuse(b, "it is %s, but its caller was told %s %q", b.State, e.Name, e.Text).doubtIf(j.disturbance.losesData)
		}
	}
}

// checkRepeats looks at each function that begins again after it has succeeded.
func (j *judge) checkRepeats(b *job) {
	events := j.family(b)
	for _, r := range b.runs {
		for _, end := range r.all("end") {
			later := events.all("begin").named(end.Name).where(func(e event) bool {
				// A run that has lost its lease does not know what others have
				// done.
				return e.line > end.line && e.Label == end.Label && !j.isVoid(j.runs[e.Run])
			})
			// The function of a step that has timed out may still end.
			if len(later) == 0 || j.isVoid(r) && !r.isSaved(end.Name) {
				continue
			}
			if r.isSaved(end.Name) {
				if !j.mayBeLost(r.all("got").named(end.Name)[0]) && !j.mayBeLost(end) {
					j.accuse(b, "step %s was saved, but begins again in line %d", end.Name, later[0].line)
				}
				continue
			}
			if !j.explainsRepeat(r, end) {
				j.accuse(b, "%s ends in line %d, and begins again in line %d. Its run was %s: %q",
					end.Name, end.line, later[0].line, r.stored.Outcome, r.stored.ErrorSummary)
			}
		}
	}
}

func (r *run) isSaved(name string) bool {
	return r.job.task.op(name).Do == "step" && len(r.all("got").named(name)) > 0
}

// explainsRepeat reports whether the manual lets a run lose what a function
// has returned. Other rules ask whether a timeout was right.
func (j *judge) explainsRepeat(r *run, end event) bool {
	isWork := r.job.task.op(end.Name).Do == "work"
	isDiscarded := j.isStopped(r) && (isWork || between(j.disturbed, end) >= grace)
	isReplayed := isWork && (r.job.task.op("call").Do != "" || r.has("raise"))
	// A step that cannot be saved for lack of room runs again.
	lacksRoom := j.disturbance.takesRoom && (j.disturbance.name == "disk" || r.job.task.features.has("body.steps=parallel"))
	// A trimmed history no longer tells of a timeout.
	mayHaveTimedOut := r.hasTimedOut() || r.stored.Outcome == "" && !j.hasWholeHistory() && j.hasUsedItsTime(r)
	return isReplayed || lacksRoom || j.mayHaveDied(r) || isDiscarded || mayHaveTimedOut
}

var timeoutText = regexp.MustCompile(`(?i)timed out|timeout|deadline exceeded`)

// mentionsTimeout leaves out the errors of children, which their parent quotes.
func mentionsTimeout(e event) bool {
	own, _, _ := strings.Cut(e.Text, "\n  child ")
	return timeoutText.MatchString(own)
}

func (r *run) hasTimedOut() bool {
	return timeoutText.MatchString(r.stored.ErrorSummary+firstLine(r.stored.Error)) || slices.ContainsFunc(r.diary, mentionsTimeout)
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

func (j *judge) checkAtMostOnce(b *job) {
	// A slow worker may start a job of the old leader after a promotion. The
	// new leader knows nothing of that run.
	mayBeStale := j.disturbance.losesData
	events := j.family(b)
	for i, r := range b.runs {
		// These failures are documented to repeat the task.
		mayRepeat := b.task.Options["retry_on"] != nil && (r.has("fail") || r.has("failed")) ||
			r.has("fail") && slices.Contains([]string{"later", "release"}, b.task.op("main").Fail)
		isLost := j.disturbance.losesData && r.diary[0].line < j.healed.line
		if b.task.Options["at_most_once"] != nil && i < len(b.runs)-1 && !mayRepeat && !isLost && r.has("begin") {
			j.accuse(b, "the task runs again in line %d", b.runs[i+1].diary[0].line).doubtIf(mayBeStale)
		}
		for _, e := range r.all("failed") {
			own := events.named(e.Name).where(func(other event) bool { return other.line < e.line && other.Label == e.Label })
			last := own.all("begin", "fail")
			if b.task.op(e.Name).Do == "step" && !e.Unknown && len(last) > 0 && last.last().What == "begin" && !strings.Contains(e.Text, "planned") {
				j.accuse(b, "step %s was interrupted, but line %d says that its outcome is known: %s", e.Name, e.line, e.Text)
			}
		}
	}
	begins := events.all("begin").named("main")
	for i, e := range begins {
		isLost := i > 0 && j.disturbance.losesData && begins[i-1].line > j.disturbed.line && j.runs[begins[i-1].Run].diary[0].line < j.healed.line
		if i > 0 && b.task.op("main").Options["at_most_once"] != nil && j.runs[e.Run].job == b && e.Label == begins[i-1].Label && !isLost {
			j.accuse(b, "the step runs again in line %d", e.line).doubtIf(mayBeStale)
		}
	}
}

// span returns the lines between which a run's own code was certainly at work.
func (r *run) span() (first, last int) {
	return r.diary[0].line, r.all("start", "begin", "end", "fail").last().line
}

func (j *judge) checkOverlaps(b *job) {
	for i, r := range b.runs[:max(len(b.runs), 1)-1] {
		// A step's own timeout cannot end its function.
		if j.isVoid(r) || b.task.op("main").Options["timeout"] != nil {
			continue
		}
		_, last := r.span()
		hasTimedOut := strings.HasPrefix(r.stored.Error, "timed out") || strings.Contains(r.stored.Error, "SoftTimeout")
		if subprocess := r.all("subprocess"); len(subprocess) > 0 && b.task.op("main").Orphan && hasTimedOut {
			last = max(last, subprocess.last().line)
		}
		if next := b.runs[i+1]; last > next.diary[0].line && !j.isVoid(next) {
			j.accuse(b, "a run starts in line %d, but the one before it is still at work in line %d", next.diary[0].line, last)
		}
	}
}

var interruptionText = regexp.MustCompile(`(?i)killed by|interrupted|exited with`)

// checkFailures wants a cause for each failure that the broker has counted, or
// that a task's function was told of.
func (j *judge) checkFailures(b *job) {
	check := func(where, text string) {
		children := j.diary.where(func(e event) bool { return strings.HasPrefix(e.Label, b.Label) && strings.Contains(e.Label, "-") })
		switch {
		case strings.Contains(text, "planned") && (j.family(b).has("fail") || children.has("fail")):
		case timeoutText.MatchString(text) && j.shortestTimeout(b.task) > 0:
		case interruptionText.MatchString(text) && j.mayBeInterrupted(b):
		case strings.Contains(text, "child") && j.hasFailedChild(b):
		default:
			j.accuse(b, "%s: %.300q", where, text)
		}
	}
	for _, r := range b.Runs {
		if r.Outcome == "failed" || r.Outcome == "rejected" {
			check(fmt.Sprintf("attempt %d has %s", r.Attempt, r.Outcome), firstLine(r.Error)+" "+r.ErrorSummary+" "+r.Error)
		}
	}
	if b.State == api.JobDead && b.Reason != "lease_expired" && len(b.Runs) == 0 {
		check("it is dead", b.Error)
	}
	for _, r := range b.runs {
		for _, e := range r.all("failed") {
			check(fmt.Sprintf("%s fails in line %d", e.Name, e.line), e.Text)
		}
	}
}

// mayBeInterrupted reports whether a job may fail because a run was cut off.
func (j *judge) mayBeInterrupted(b *job) bool {
	isOnce := b.task.Options["at_most_once"] != nil
	hasExpired := slices.ContainsFunc(b.Runs, func(r api.Run) bool { return r.Outcome == "lease_expired" })
	switch {
	case hasExpired, slices.ContainsFunc(b.runs, j.isVoid), slices.ContainsFunc(b.runs, j.hasUsedItsTime):
		return true
	case j.disturbance.name == "stop":
		// A stop costs no attempt, but what runs at most once cannot run again.
		return isOnce || b.task.op("main").Options["at_most_once"] != nil
	case j.disturbance.takesRoom && isOnce:
		return true
	}
	return j.disturbance.killsProcesses || j.disturbance.name == "cancel" || slices.ContainsFunc(b.runs, j.mayHaveDied)
}

// hasUsedItsTime is for a run whose timeout may have left no other trace.
func (j *judge) hasUsedItsTime(r *run) bool {
	limit := j.shortestTimeout(r.job.task)
	return limit > 0 && between(r.diary[0], r.last()) > limit-timerSlack
}

func (j *judge) hasFailedChild(parent *job) bool {
	for _, b := range j.jobs {
		if strings.HasPrefix(b.Label, parent.Label+"-") && b.State != api.JobDone {
			return true
		}
	}
	return false
}

// shortestTimeout returns 0 if the task has none.
func (j *judge) shortestTimeout(t *task) time.Duration {
	return cmp.Or(duration(t.Options["soft_timeout"]), duration(t.op("main").Options["timeout"]), duration(j.plan.option(t, "timeout")))
}

// longestStall returns the longest time for which a run was inside the library
// during the disturbance, and none of its functions was at work.
func (j *judge) longestStall(r *run) (longest time.Duration) {
	working := 0
	events := r.where(func(e event) bool { return e.What != "subprocess" })
	for i, e := range events[:len(events)-1] {
		working += map[string]int{"begin": 1, "reported": 1, "report": -1, "end": -1, "fail": -1, "cut": -1}[e.What]
		if next := events[i+1]; working <= 0 && next.line > j.disturbed.line && e.line < j.healed.line {
			longest = max(longest, between(e, next))
		}
	}
	return longest
}

func between(a, b event) time.Duration { return time.Duration(b.Ms-a.Ms) * time.Millisecond }

// checkTimeouts looks for a run that has timed out only because it has waited
// for the broker, or long before its time.
func (j *judge) checkTimeouts(b *job) {
	limit := j.shortestTimeout(b.task)
	for _, r := range b.runs {
		isCounted := (r.stored.Outcome == "failed" || r.stored.Outcome == "rejected") && strings.Contains(firstLine(r.stored.Error), "timed out")
		isTold := slices.ContainsFunc(r.all("cut", "raise"), mentionsTimeout)
		// A replay of a saved timeout mentions it too.
		isReplay := r.has("failed") && !slices.ContainsFunc(r.all("cut"), mentionsTimeout)
		// A restart repeats the numbers of attempts, so a stale run that starts
		// late may have the record of another run.
		hasLostLease := r.stored.Outcome == "lease_expired" || slices.ContainsFunc(r.diary, isStale)
		if !isCounted && !isTold || isReplay || hasLostLease {
			continue
		}
		var stall time.Duration
		if j.disturbance.stallsCalls {
			stall = j.longestStall(r)
		}
		own := between(r.diary[0], r.where(func(e event) bool { return e.What != "subprocess" }).last()) - stall
		if r.hasEnded() && (stall > limit/2 && own < limit-timerSlack || own+stall < limit/4) {
			j.accuse(b, "the run from line %d on has timed out after %v of its own and %v of waiting, with a limit of %v", r.diary[0].line, own, stall, limit)
		}
	}
}

// timerSlack allows for a timer that starts before the function does.
const timerSlack = 750 * time.Millisecond

// checkStepTime looks for a step that the time of earlier steps has cut short.
func (j *judge) checkStepTime(b *job) {
	has := b.task.features.has
	if !has("body.pace=slow") || has("body.steps=") || has("step.timeout") || j.plan.option(b.task, "timeout") == nil {
		return
	}
	// These ask for a limit on the whole run.
	if has("task.soft_timeout") || has("task.timeout_per_step=false") {
		return
	}
	for _, r := range b.runs {
		for _, cut := range r.all("cut").named("after") {
			begin := r.all("begin").named("after")
			if !timeoutText.MatchString(cut.Text) || len(begin) == 0 || between(begin[0], cut) > j.shortestTimeout(b.task)-timerSlack {
				continue
			}
			j.accuse(b, "a step is cut off in line %d after only %v", cut.line, between(begin[0], cut))
		}
	}
}

func (j *judge) checkLeases(b *job) {
	d := j.disturbance
	isWorkerGone := d.name == "kill" || d.killsProcesses && !isSupervised(j.app)
	mayExpire := isWorkerGone || d.losesData || d.losesLeases && j.plan.Worker["lease"] == shortLease
	expired := count(b.Runs, func(r api.Run) bool { return r.Outcome == "lease_expired" })
	if !mayExpire && (expired > 0 || b.Reason == "lease_expired") {
		j.accuse(b, "its lease has expired")
	}
}

func (j *judge) checkRetries(b *job) {
	attempts := queueAttempts
	if option, isSet := j.plan.option(b.task, "attempts").(float64); isSet {
		attempts = int(option)
	}
	main := b.task.op("main")
	if option, isSet := main.Options["attempts"].(float64); isSet {
		attempts = max(attempts, int(option))
	}
	failures := map[string]int{}
	for _, r := range b.runs {
		for _, e := range r.all("fail") {
			// A failure that the broker has not stored does not count.
			if r.stored.Outcome == "" || r.stored.Outcome == "released" || j.isVoid(r) || j.mayHaveDied(r) || r.hasTimedOut() || main.Fail == "release" {
				continue
			}
			// Without its own count, a step is repeated by each replay.
			if main.Do == "work" && b.task.op("call").Do != "" || b.task.features.has("body.steps=parallel") {
				continue
			}
			isFinal := main.Fail == "reject" || b.task.Options["reject_on"] != nil && main.Fail != "later"
			if failures[e.Label]++; failures[e.Label] > attempts || failures[e.Label] > 1 && isFinal {
				j.accuse(b, "it fails once too often in line %d", e.line)
			}
		}
	}
	j.checkGivingUp(b, attempts)
	counted := count(b.Runs, func(r api.Run) bool { return r.Outcome == "failed" || r.Outcome == "lease_expired" })
	if limit, _ := b.MaxAttempts.Int64(); b.Reason == "failed" && j.hasWholeHistory() && counted < int(cmp.Or(limit, queueAttempts)) {
		j.accuse(b, "it is dead after only %d failures", counted)
	}
}

// checkGivingUp looks for an error that was final although it should be
// retried.
func (j *judge) checkGivingUp(b *job, attempts int) {
	main, events := b.task.op("main"), j.family(b)
	if own, isSet := main.Options["attempts"].(float64); isSet {
		attempts = int(own)
	}
	isOnce := b.task.Options["at_most_once"] != nil && b.task.Options["retry_on"] == nil
	isPlain := main.Fail == "once" || main.Fail == "always"
	isFinal := main.Fail == "reject" || main.Options["at_most_once"] != nil || isPlain && (isOnce || b.task.Options["reject_on"] != nil)
	if isFinal || b.isChild() {
		return
	}
	for _, e := range events.all("failed").named("main") {
		tries := events.all("begin").named("main").where(func(other event) bool { return other.line < e.line })
		if strings.HasSuffix(e.Text, "planned") && !timeoutText.MatchString(e.Text) && len(tries) < attempts {
			j.accuse(b, "its step is given up in line %d, after %d of %d attempts", e.line, len(tries), attempts)
		}
	}
	isRejected := b.Reason == "rejected" && strings.HasSuffix(b.ErrorSummary, "planned")
	isInterrupted := b.task.Options["at_most_once"] != nil && slices.ContainsFunc(b.runs, j.isStopped)
	if main.Do == "work" && isRejected && !isInterrupted && !events.has("failed") && !slices.ContainsFunc(b.runs, j.hasUsedItsTime) {
		j.accuse(b, "it is rejected for an error that should be retried")
	}
}

// hasWholeHistory is false after a full disk or quota, to which history yields.
func (j *judge) hasWholeHistory() bool {
	return !j.disturbance.takesRoom && !j.disturbance.losesData
}

func (j *judge) checkCallbacks(b *job) {
	// An outcome that the old leader may have stored is lost with it, although
	// its callback comes only after the promotion.
	if j.disturbance.losesData && slices.ContainsFunc(b.runs, j.isVoid) {
		return
	}
	calls := j.eventsOf(b, "settled").where(func(e event) bool { return !j.mayBeLost(e) })
	done, dead, retrying := len(calls.named(api.JobDone)), len(calls.named(api.JobDead)), len(calls.named(api.JobRetrying))
	// A worker may learn of a cancel only after its nack, and a dead workflow
	// can still be cancelled.
	failed := count(b.Runs, func(r api.Run) bool {
		// A step's failure is stored even if its run then waits for room.
		return r.Outcome == "failed" || r.Outcome == "cancelled" || r.Outcome == "released" && strings.Contains(r.Error, "no room")
	})
	mayBeDead := b.State == api.JobDead || b.State == api.JobCancelled && len(b.runs) > 0
	// A supervisor repeats a call that the end of a process has interrupted.
	repeats := count(b.runs, func(r *run) bool { return isSupervised(j.app) && j.mayHaveDied(r) })
	switch {
	case done+dead > 1+min(repeats, 1), done > 0 && b.State != api.JobDone, dead > 0 && !mayBeDead:
		j.accuse(b, "it is %s, but on_settled has reported %d times done and %d times dead", b.State, done, dead)
	case retrying > failed+repeats && j.hasWholeHistory():
		j.accuse(b, "on_settled has reported %d retries, but the broker has stored %d failures", retrying, failed)
	case b.Reason == "failed" && retrying > 0 && retrying == failed+repeats && j.hasWholeHistory():
		j.accuse(b, "it is dead, but on_settled has reported its last failure as a retry")
	case (b.State == api.JobDone || b.Reason == "failed" || b.Reason == "rejected") && done+dead == 0 && j.owesCallback(b):
		j.accuse(b, "it is %s, but on_settled was not called", b.State)
	}
}

// owesCallback reports whether the worker of a job's last run has lived to
// learn that its outcome was stored.
func (j *judge) owesCallback(b *job) bool {
	// A response that comes after the end of a short lease proves nothing.
	mayBeUnsure := j.plan.Worker["lease"] == shortLease
	// A supervisor makes the calls for a process that has ended, unless it is
	// killed or stopped itself.
	hasSurvivor := isSupervised(j.app) && j.disturbance.name != "kill" && j.disturbance.name != "stop"
	isLost := func(r *run) bool { return j.isVoid(r) || j.mayHaveDied(r) && !hasSurvivor || j.isStopped(r) }
	return len(b.runs) > 0 && !mayBeUnsure && !slices.ContainsFunc(b.runs, isLost)
}

func (j *judge) checkHooks(b *job) {
	if b.task.Options["on_dead"] == nil || b.State == "" {
		return
	}
	// A hook that the old leader has delivered may run after the promotion.
	hooks := j.eventsOf(b, "hook").where(func(e event) bool { return !j.mayBeLost(e) && !slices.Contains(b.LostHooks, e.Text) })
	needsHook := b.State == api.JobDead || b.State == api.JobCancelled && b.Reason != "replaced"
	if needsHook && len(j.eventsOf(b, "hook").named(b.State)) == 0 {
		j.accuse(b, "it is %s, but its hook has not run", b.State)
	}
	for _, hook := range hooks {
		if hook.Name != b.State && (hook.Name != api.JobDead || b.State != api.JobCancelled) || !needsHook {
			j.accuse(b, "it is %s, but a hook was told %s", b.State, hook.Name)
		}
		for _, r := range b.runs {
			if _, last := r.span(); last > hook.line && !j.isVoid(r) && b.task.op("main").Options["timeout"] == nil {
				j.accuse(b, "its hook runs in line %d, but it is still at work in line %d", hook.line, last)
			}
		}
		// A hook reads the present state, which a retry changes.
		if len(j.eventsOf(b, "retry")) > 0 {
			continue
		}
		events := j.family(b).where(func(e event) bool { return e.Label == hook.Label && b.task.op(e.Name).Do == "step" })
		for _, name := range hook.Values {
			if b.task.op(name).Do == "step" && !events.named(name).has("end") {
				j.accuse(b, "its hook was told that step %s is done", name)
			}
		}
		for _, e := range events.all("begin") {
			isListed := slices.Contains(hook.Begun, e.Name) || slices.Contains(hook.Begun, e.Name+"#1")
			if hook.Begun != nil && !isListed && !j.mayBeLost(e) && e.line < hook.line {
				j.accuse(b, "step %s begins in line %d, but its hook was told only of %q", e.Name, e.line, hook.Begun)
			}
		}
	}
}

func (j *judge) checkLimits(b *job) {
	settings := j.plan.queues[b.task.queue()]
	holdsSlot := func(r *run) bool { return !j.isVoid(r) && r.job.task.op("main").Options["timeout"] == nil }
	for _, r := range b.runs {
		start := r.diary[0]
		if !holdsSlot(r) {
			continue
		}
		inQueue := 0
		for _, other := range j.runs {
			first, last := other.span()
			if other.job == b || other.job.task.queue() != b.task.queue() || !holdsSlot(other) {
				continue
			}
			isRunning := first < start.line && start.line < last
			if isRunning {
				inQueue++
			}
			// A retry by an operator loses the job's name and its place.
			if other.job.task != b.task || len(b.task.Labels) < 2 || j.disturbance.name == "retry" {
				continue
			}
			if isRunning && (b.task.Publish["unique"] != nil || settings["max_running_per_key"] != nil) {
				j.accuse(b, "it starts in line %d, while %s of the same name or key is running", start.line, other.job.Label)
			}
			isDelayed := b.task.Publish["delay"] != nil || b.task.Publish["at"] != nil
			if settings["order"] != nil && other.job.Sequence < b.Sequence && last > start.line && !isDelayed {
				j.accuse(b, "it starts in line %d, before %s of the same key has ended", start.line, other.job.Label)
			}
		}
		if limit, isSet := settings["max_running"].(float64); isSet && inQueue >= int(limit) {
			j.accuse(b, "it starts in line %d, while %d jobs of its queue are running", start.line, inQueue)
		}
		if limit, isSet := settings["max_started"].(float64); isSet && j.othersInProgress(b, start.line) >= int(limit) {
			j.accuse(b, "it starts in line %d, while max_started other jobs of its queue are in progress", start.line)
		}
		asked := j.diary.where(func(e event) bool { return e.What == "publish" && e.Label == b.Label })
		if delay := duration(b.task.Publish["delay"]); len(asked) > 0 && start.Ms < asked[0].Ms+delay.Milliseconds()-10 {
			j.accuse(b, "it starts before its delay is over")
		}
	}
}

// othersInProgress counts the other jobs of a queue that have certainly started
// before a line of the diary, and are certainly not settled at that line.
func (j *judge) othersInProgress(b *job, line int) (n int) {
	// Both let a job that has been in progress wait like a new one.
	if j.disturbance.name == "retry" || j.disturbance.losesData {
		return 0
	}
	for _, other := range j.jobs {
		runs := slices.DeleteFunc(slices.Clone(other.runs), j.isVoid)
		if other == b || len(runs) == 0 || other.task.queue() != b.task.queue() {
			continue
		}
		lastStart, last := runs[len(runs)-1].span()
		if other.task.op("main").Options["timeout"] != nil { // its function may outlive the job
			last = lastStart
		}
		if runs[0].diary[0].line < line && line < last {
			n++
		}
	}
	return n
}

// checkStream compares the stream of a done job with the functions that have
// succeeded in its last run. A broker without room may drop chunks.
func (j *judge) checkStream(b *job) {
	if b.State != api.JobDone || !b.task.features.has("body.write") && !b.task.features.has("child.parent_stream") {
		return
	}
	for i, chunk := range b.Chunks {
		if slices.Contains(b.Chunks[:i], chunk) {
			j.accuse(b, "its stream has %q twice: %q", chunk, b.Chunks)
		}
	}
	for _, r := range b.runs {
		if r.stored.Outcome != "done" || j.isVoid(r) || j.disturbance.takesRoom {
			continue
		}
		for _, e := range r.all("got") {
			first, second := slices.Index(b.Chunks, e.Label+" "+e.Name+" 1"), slices.Index(b.Chunks, e.Label+" "+e.Name+" 2")
			if b.task.op(e.Name).Write && (first < 0 || second < first) {
				j.accuse(b, "its stream lacks the chunks of %s: %q", e.Name, b.Chunks)
			}
		}
	}
}
