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

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// celery counts as a language. Its rounds have the same plans and disturbances
// as the others, but Celery's own options, and the promises of its own page.
// Each of Celery's retries is a job of the broker. So here a job is all runs
// with one task id, and that id is its label.
const celery = "celery"

var celeryAppDimensions = []dimension{
	{"worker.pool=threads", "worker.pool=gevent", "worker.max_tasks_per_child=3"},
	{"worker.disable_prefetch"},
	{`app.transport={"queue_order_strategy":"priority"}`},
	{"worker.lease=" + longLease},
}

var celeryTaskDimensions = []dimension{
	{"task.acks_late", "task.acks_late task.reject_on_worker_lost"},
	{"task.time_limit=3", "task.soft_time_limit=2"},
	{"task.ignore_result", "task.track_started"},
	{"publish.countdown=1", "publish.late"},
	{"publish.expires=2", "publish.priority=7", "publish.key"},
	{"queue.max_running=8", "queue.max_running_per_key=1 queue.fair=1", "queue.max_rate=50/s queue.max_burst=20"},
	{"body.pace=quick", "body.pace=outlasts", "body.pace=overruns"},
	{"body.fail=once", "body.fail=always", "body.fail=reject", "body.fail=later"},
	{"body.call=chain", "body.call=link", "body.call=chord", "body.call=delay"},
	{"body.large"},
}

const celeryPage = "docs/guide/celery.md"

var celeryRules = []rule{
	{name: "every task ends", page: celeryPage + "#what-changes", check: (*judge).checkTaskEnd, isGrave: true},
	{name: "a task repeats only for a cause", page: celeryPage + "#what-changes", check: (*judge).checkTaskRepeats, isGrave: true},
	{name: "a task's failure is its own", page: celeryPage + "#what-changes", check: (*judge).checkTaskFailure},
	{name: "a task's job and its result tell the truth", page: celeryPage + "#the-console", check: (*judge).checkTaskResult, isGrave: true},
	{name: "a task starts only when it may", page: celeryPage + "#cancel", check: (*judge).checkTaskStarts},
}

// adaptToCelery removes what only our own libraries have.
func (p *plan) adaptToCelery() {
	transport, _ := p.App["transport"].(fields)
	p.App = fields{"transport": fields{"lease": p.Worker["lease"], "queue_order_strategy": cmp.Or(transport["queue_order_strategy"], "round_robin")}}
	p.Worker["concurrency"] = 16
	delete(p.Worker, "grace")
	// A chain, a retry and a dead letter each copy the arguments. Larger ones
	// would fill the small volume for good.
	largest := 20_000
	if p.Worker["max_tasks_per_child"] != nil {
		// With any broker, Celery's shutdown hangs if a task has filled the
		// pipe of a process that is being replaced.
		largest = 2000
	}
	for _, t := range p.Tasks {
		t.Size = min(t.Size, largest)
	}
}

func (r *round) celeryWorker() []string {
	flags := maps.Clone(r.plan.Worker)
	delete(flags, "lease")
	command := []string{"celery/bin/python", "-m", "celery", "-A", "celery_app", "worker", "-l", "info", "-n", fmt.Sprint("w", len(r.workers))}
	return append(command, asFlags(flags)...)
}

// jobID returns the broker's id of the job that an event mentions.
func (r *round) jobID(e event) string {
	if r.language != celery {
		return e.Job
	}
	id, err := r.client.LastJob(r.Context(), r.plan.taskOf(e.Label).queue(), e.Label)
	r.check(err)
	return id
}

var labelText = regexp.MustCompile(`\bt\d+[ab](-0)?`)

// readTasks adds the result backend's states to the diary. A job that it
// returns has a State only if it is unfinished or dead.
func (r *round) readTasks() map[string]*job {
	reader := r.spawn("publisher", r.env(false), r.script("results")...)
	if <-reader.ended; !reader.ProcessState.Success() {
		r.Fatalf("the results cannot be read: see %s", r.dir)
	}
	jobs := map[string]*job{}
	for _, e := range r.readDiary().all("published", "start") {
		jobs[e.Label] = &job{Label: e.Label, task: r.plan.taskOf(e.Label)}
	}
	for queue := range r.plan.queues {
		for _, state := range []string{api.JobDead, ""} {
			found, err := r.client.Jobs(r.Context(), queue, client.JobSelection{State: state}, "", 1000)
			r.check(err)
			for _, listed := range found.Items {
				stored, err := r.client.Job(r.Context(), queue, listed.ID, client.JobOptions{})
				r.check(err)
				// A dead job has given up its name. Its value begins with its
				// arguments.
				label := labelText.FindString(*cmp.Or(stored.Value, &stored.Name))
				if stored.Task == "celery.chord_unlock" && stored.State == api.JobDead {
					if member := jobs[strings.TrimSuffix(label, "-0")]; member != nil {
						member.UnlockError = stored.ErrorSummary
					}
				} else if b := jobs[label]; b != nil {
					b.Job = stored
				}
			}
		}
	}
	for _, b := range jobs {
		b.ID = b.Label
	}
	return jobs
}

// resultOf returns a task's state in the result backend as Name, and its value
// or its error as Text.
func (j *judge) resultOf(label string) event {
	return j.diary.where(func(e event) bool { return e.What == "result" && e.Label == label }).last()
}

// mayLoseTask reports whether a worker may have lost a task that it held.
func (j *judge) mayLoseTask() bool {
	d := j.disturbance
	return d.killsProcesses || d.losesData || d.losesLeases && j.plan.Worker["lease"] == shortLease
}

// mayLagBehind reports whether a slow machine alone may keep a task's job and
// its result from agreeing. The task may be late or have lost a short lease, or
// its worker may have noticed late that the broker has room again.
func (j *judge) mayLagBehind() bool {
	return j.isCutOff || j.plan.Worker["lease"] == shortLease || j.disturbance.takesRoom
}

// mayBeForgotten reports whether a task has started in the prefork pool just as
// its worker was stopped. With any broker, Celery then ignores its outcome
// unless it has already heard of the start.
func (j *judge) mayBeForgotten(b *job) bool {
	// On a busy machine, a task that is on its way to the pool starts late.
	isAtStop := func(r *run) bool {
		return between(j.disturbed, r.diary[0]) > -timerSlack && r.diary[0].line < j.healed.line
	}
	return j.disturbance.name == "stop" && isSupervised(j.app) && slices.ContainsFunc(b.runs, isAtStop)
}

// mayBeAckedEarly reports whether a task has started while the broker had no
// room to record that. Its job is then done, whatever becomes of the task.
func (j *judge) mayBeAckedEarly(b *job) bool {
	if len(b.runs) == 0 || b.task.Options["acks_late"] != nil || !strings.Contains(j.logs[firstPlan], "cannot record starts") {
		return false
	}
	start := b.runs[len(b.runs)-1].diary[0]
	return j.disturbance.takesRoom && start.line > j.disturbed.line && between(j.healed, start) < timerSlack
}

// mayBeRevoked reports whether a task may end without its own doing.
func (j *judge) mayBeRevoked(b *job) bool {
	return j.disturbance.name == "cancel" || b.task.Publish["expires"] != nil
}

func (j *judge) checkTaskEnd(b *job) {
	// A run that has lost its lease may publish a retry while the workers stop.
	hasReturned := j.family(b).has("return")
	isLeftOver := j.mayLoseTask() && (hasReturned || j.hasOutlivedOutage(b)) && (b.State == api.JobReady || b.State == api.JobDelayed)
	if b.State != "" && b.State != api.JobDead && !isLeftOver {
		j.accuse(b, "it is still %s", b.State).doubtIf(j.mayLagBehind())
	}
	if j.mayBeRevoked(b) || j.disturbance.losesData {
		return
	}
	if !hasReturned && !isLeftOver && b.State != api.JobDead && !j.mayBeAckedEarly(b) {
		result := j.resultOf(b.Label)
		j.accuse(b, "it has not returned, and is no dead letter: %s %s", result.Name, result.Text).doubtIf(j.isCutOff || j.disturbance.takesRoom)
	}
	// A dead task may have been cut off just before it published the next one.
	if call := b.task.op("call"); call.Do != "" && hasReturned && b.State != api.JobDead && j.jobs[b.Label+"-0"] == nil {
		switch next := j.resultOf(b.Label + "-0"); {
		case j.mayLoseTask() && next.Name == "FAILURE":
		case j.mayLoseTask() && strings.Contains(b.UnlockError, "WorkerLostError"):
			// Celery's own task that starts a chord's body has no acks_late.
		case call.Do == "chord" && next.Name == "FAILURE" && len(j.eventsOf(b, "retry")) > 0:
			// A chord that has failed stays failed.
		default:
			j.accuse(b, "it has succeeded, but the task after it (%s) has not run: %s %s", call.Do, next.Name, next.Text).doubtIf(j.mayLagBehind())
		}
	}
}

// hasOutlivedOutage reports whether the task's last retry was asked for after
// the disturbance, by a run that had begun before it.
func (j *judge) hasOutlivedOutage(b *job) bool {
	raises := j.family(b).all("raise")
	if len(raises) == 0 || !strings.HasPrefix(raises.last().Text, "Retry") {
		return false
	}
	start := j.runs[raises.last().Run].diary[0]
	return !j.diary[:start.line].has(gateStruck) && j.diary[:raises.last().line].has(gateHealed)
}

func (j *judge) checkTaskRepeats(b *job) {
	if j.disturbance.losesData || j.disturbance.name == "retry" {
		return
	}
	starts := j.family(b).all("start")
	// With acks_late, a lease that a slow machine lets expire repeats a task
	// and the one after it. Any other task runs at most once.
	acksLate := b.task.Options["acks_late"] != nil
	if parent := j.jobs[strings.TrimSuffix(b.Label, "-0")]; b.isChild() && parent != nil {
		// Each run of the task before it may publish it.
		if len(starts) > len(parent.runs) {
			j.accuse(b, "it starts %d times after %d runs of the task before it", len(starts), len(parent.runs))
		}
		acksLate = parent.task.Options["acks_late"] != nil
		if acksLate && (j.mayLoseTask() || j.mayBeForgotten(parent)) {
			return
		}
	}
	for i, e := range starts {
		isRepeat := slices.ContainsFunc(starts[:i], func(earlier event) bool { return earlier.Attempt == e.Attempt })
		if isRepeat && (b.task.Options["acks_late"] == nil || !j.mayLoseTask() && !j.mayBeForgotten(b)) {
			j.accuse(b, "its attempt %d starts again in line %d", e.Attempt, e.line).doubtIf(acksLate)
		}
	}
}

func (j *judge) checkTaskFailure(b *job) {
	if b.State != api.JobDead {
		return
	}
	events, text := j.family(b), b.ErrorSummary+" "+b.Error
	plannedFailures := map[string]int{"reject": 1, "always": 3}[b.task.op("main").Fail]
	hasLimit := b.task.Options["time_limit"] != nil || b.task.Options["soft_time_limit"] != nil
	switch {
	case plannedFailures > 0 && len(events.all("fail")) >= plannedFailures && strings.Contains(text, "planned"):
	case hasLimit && len(b.runs) > 0 && strings.Contains(text, "TimeLimitExceeded"):
	case j.mayLoseTask() && mayDieWithWorker(b, j.disturbance) && strings.Contains(strings.ToLower(text), "lost"):
	case j.disturbance.takesRoom && b.task.op("call").Do == "delay" && strings.Contains(text, "OperationalError"):
		// A task's own publish is refused like any other.
	default:
		j.accuse(b, "it is dead after %d runs: %.400q", len(b.runs), text)
	}
}

// mayDieWithWorker reports whether Celery fails a task whose process is lost.
// With acks_late it does so only if the worker itself survives.
func mayDieWithWorker(b *job, d disturbance) bool {
	return b.task.Options["acks_late"] == nil || d.name == "crash" && b.task.Options["reject_on_worker_lost"] == nil
}

func (j *judge) checkTaskResult(b *job) {
	if b.task.Options["ignore_result"] != nil || j.disturbance.losesData {
		return
	}
	switch result := j.resultOf(b.Label); result.Name {
	case "SUCCESS":
		if !j.family(b).has("return") || result.Text != value(b.Label, b.task.Size) {
			j.accuse(b, "its result is %q, which no run has returned", result.Text)
		}
		// A worker that was given up for lost may still finish its task, and
		// a time limit may strike just after the result is stored.
		if b.State == api.JobDead && !j.mayLoseTask() && !strings.Contains(b.ErrorSummary, "TimeLimitExceeded") {
			j.accuse(b, "it has succeeded, but its job is dead: %s", b.ErrorSummary).doubtIf(j.mayLagBehind())
		}
	case "FAILURE":
		if b.State != api.JobDead && !j.mayLoseTask() && !j.mayBeRevoked(b) && !j.mayBeAckedEarly(b) {
			j.accuse(b, "it has failed, but is no dead letter: %s", result.Text).doubtIf(j.mayLagBehind())
		}
	case "REVOKED":
		if !j.mayBeRevoked(b) {
			j.accuse(b, "nobody asked for it, but it is revoked")
		}
	default:
		if !j.mayLoseTask() || result.Name == "PENDING" && !(b.State == api.JobReady && j.hasOutlivedOutage(b)) {
			j.accuse(b, "its result stays %s", result.Name).doubtIf(j.mayLagBehind())
		}
	}
}

func (j *judge) checkTaskStarts(b *job) {
	asked := j.diary.where(func(e event) bool { return e.What == "publish" && e.Label == b.Label })
	countdown, _ := b.task.Publish["countdown"].(float64)
	for _, r := range b.runs {
		start := r.diary[0]
		if len(asked) > 0 && between(asked[0], start) < time.Duration(countdown)*time.Second-10*time.Millisecond {
			j.accuse(b, "it starts before its countdown is over")
		}
		for _, cancel := range j.eventsOf(b, "cancel").named(api.JobCancelled) {
			if start.line > cancel.line {
				j.accuse(b, "it starts in line %d, after it was cancelled", start.line)
			}
		}
	}
}
