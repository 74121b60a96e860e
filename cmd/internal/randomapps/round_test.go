//go:build linux

package randomapps

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

var languages = []string{"python", "typescript", "go", celery}

// application is all that a seed draws.
type application struct {
	language     string
	disturbance  disturbance
	app          row // with the language
	tasks        []row
	subscribers  map[string]row // by name. It is nil for a library without them
	syncs        bool           // the app runs its sync before its first worker starts
	hasLargeItem bool           // the broker rejects an item of each publish_many
	hasOtherApp  bool           // and its rival
	namesGroup   bool           // the operator's redrives select a group too
}

// round is one run of an application under its disturbance.
type round struct {
	site
	application
	plan, next, other, rival *plan
	launched                 []*plan
	client                   *client.Client
	link                     *link      // of the first worker
	worker                   *process   // the newest
	workers                  []*process // all
	killed                   []*process
	// These are the only processes of the other app and of its rival.
	otherWorker, rivalWorker *process

	diary      diary // as far as it was read
	diaryBytes int
}

// play runs an application in a directory, and returns what was recorded.
func play(t *testing.T, dir string, a application) *evidence {
	r := &round{site: site{T: t, dir: dir}, application: a}
	r.plan, r.next, r.other, r.rival = newPlans(a)
	defer r.close()
	r.prepare()
	defer r.client.Close()
	defer r.link.Close()

	r.prepareTopic()
	publisher := r.launch(r.plan, "publisher", false, r.script("publish"))
	early := 0
	for _, t := range r.plan.Tasks {
		if t.Gate == gateOpen {
			early += len(t.Labels)
		}
	}
	r.until("the first jobs are published", func() bool {
		return len(r.readDiary().all("published", "refused")) >= early || publisher.hasEnded()
	})
	r.publishRaw(rawEvents(), gateOpen)
	r.awaitRival()
	r.startWorker()
	r.awaitGates()
	r.mark("disturbed")
	a.disturbance.happen(r, func() { r.mark(gateStruck) })
	r.mark(gateHealed)
	r.publishRaw(rawEvents(), gateHealed)

	isCutOff, stuck := r.awaitEnd(publisher)
	e := &evidence{application: a, plan: r.plan, launched: r.launched, logs: map[string]string{}, isCutOff: isCutOff}
	e.troubles = append(r.stopWorkers(publisher), stuck...)
	if a.language == celery {
		e.jobs = r.readTasks()
	} else {
		e.jobs = r.readJobs(r.readDiary())
	}
	e.diary = r.readDiary()
	for _, launch := range e.diary.all("launch") {
		log, err := os.ReadFile(r.path(launch.Program + ".log"))
		r.check(err)
		e.logs[launch.Plan] += string(log)
	}
	jobs, err := json.MarshalIndent(e.jobs, "", " ")
	r.check(err)
	r.write("jobs.json", string(jobs))
	return e
}

func (r *round) prepare() {
	for _, p := range []*plan{r.plan, r.next, r.other, r.rival} {
		if p != nil {
			text, err := json.Marshal(p)
			r.check(err)
			r.write(p.Name+".json", string(text))
		}
	}
	r.write("diary", "")
	r.startBrokers(r.disturbance.layout)
	r.link = r.newLink(r.addresses()[0])
	r.dial()
	for name, drawn := range r.plan.queues {
		// Probation would hold last attempts back for minutes, since so many
		// jobs fail.
		settings := client.Settings{"delivery_max_attempts": fmt.Sprint(queueAttempts), "retry_backoff_base_ms": "100", "probation": "0"}
		for setting, value := range drawn {
			settings[setting] = fmt.Sprint(value)
		}
		delete(settings, "order")
		_, err := r.client.DeclareQueue(r.Context(), name, client.QueueOptions{OrderByKey: drawn["order"] != nil})
		r.check(errors.Join(err, r.client.SetTopic(r.Context(), name, settings)))
	}
}

const queueAttempts = 3

func (r *round) dial() {
	options := client.Options{Token: token, DialTimeout: patience}
	for _, n := range r.nodes {
		options.Addrs = append(options.Addrs, n.client)
	}
	var err error
	r.client, err = client.Dial(r.Context(), options)
	r.check(err)
}

// addresses returns the ports that the language's library connects to.
func (r *round) addresses() (all []string) {
	for _, n := range r.nodes {
		if r.language == "go" {
			all = append(all, n.client)
		} else {
			all = append(all, n.http)
		}
	}
	return all
}

func (r *round) env(usesLink bool) []string {
	addresses := r.addresses()
	if usesLink {
		addresses = []string{r.link.Addr().String()}
	}
	return []string{
		"COMBINED_DIR=" + r.dir, "MORTARMQ_TOKEN=" + token,
		"MORTARMQ_ADDR=" + strings.Join(addresses, ","), "MORTARMQ_URL=http://" + strings.Join(addresses, ",http://"),
	}
}

// launch starts a program that reads a plan. The program's name is that of its
// log.
func (r *round) launch(p *plan, program string, usesLink bool, command []string) *process {
	if !slices.Contains(r.launched, p) {
		r.launched = append(r.launched, p)
	}
	r.record(event{What: "launch", Plan: p.Name, Program: program})
	return r.spawn(program, append(r.env(usesLink), "COMBINED_PLAN="+p.Name+".json", "COMBINED_PROGRAM="+program), command...)
}

func (r *round) script(argument string) []string {
	return append(map[string][]string{
		"python": {"python", "app.py"}, "typescript": {"node", "app.mjs"}, "go": {"./app"}, celery: {"celery/bin/python", "celery_app.py"},
	}[r.language], argument)
}

func asFlags(options fields) (flags []string) {
	for name, value := range options {
		if value == false {
			name, value = "no_"+name, true
		}
		flags = append(flags, strings.TrimSuffix(fmt.Sprint("--", strings.ReplaceAll(name, "_", "-"), "=", value), "=true"))
	}
	return flags
}

// startWorker gives every worker but the first the code of the next release.
func (r *round) startWorker() {
	command := r.script("work")
	switch {
	case r.language == celery:
		command = r.celeryWorker()
	case r.language == "python" && isSupervised(r.app):
		command = append([]string{"python", "-m", "mortarmq", "worker", "app:app"}, asFlags(r.plan.Worker)...)
	case isSupervised(r.app):
		command = append([]string{"node", "node_modules/mortarmq/dist/worker.js", "./app.mjs"}, asFlags(r.plan.Worker)...)
	}
	usesLink := r.worker == nil && (r.disturbance.name == "cut" || r.disturbance.name == "lossy")
	p := r.plan
	if r.worker != nil && r.next != nil {
		p = r.next
	}
	r.worker = r.launch(p, fmt.Sprint("worker", len(r.workers)), usesLink, command)
	r.workers = append(r.workers, r.worker)
}

// awaitGates returns when no more jobs arrive at the gates, or before the first
// of them would time out there. Either moment is right for the judge.
func (r *round) awaitGates() {
	begun := func() int { return len(r.readDiary().all("begin")) }
	// Events wait at a gate too, and may take all slots of a small worker.
	r.until("a job starts", func() bool {
		hasBegun := func(e event) bool { return e.What == "start" || e.What == "event begins" && e.Plan == firstPlan }
		return slices.ContainsFunc(r.readDiary(), hasBegun) || r.isIdle() || r.worker.hasEnded()
	})
	for last, tries := -1, 0; tries < 4 && begun() > last; tries++ {
		last = begun()
		time.Sleep(300 * time.Millisecond)
	}
}

// isIdle reports whether no queue has an unfinished job. It also sends the
// signals for which jobs are waiting.
func (r *round) isIdle() bool {
	isIdle := true
	for name := range r.plan.queues {
		q, err := r.client.Queue(r.Context(), name)
		isIdle = isIdle && err == nil && q.HooksWaiting == 0 && q.Backlog == api.Backlog{}
		if q.Suspended == 0 {
			continue
		}
		// After an error, the next call tries again.
		suspended, _ := r.client.Jobs(r.Context(), name, client.JobSelection{State: "suspended"}, "", 1000)
		for _, job := range suspended.Items {
			if job.WaitsFor != nil && job.WaitsFor.Kind == "signal" {
				_, _ = r.client.SignalJob(r.Context(), name, job.ID, api.Signal{Name: "call", Value: []byte("true")}, client.JobOptions{})
			}
		}
	}
	return isIdle
}

// awaitEnd waits until all is done, or nothing has happened for so long that
// the judge may call it stuck. A round that is still making progress at its
// deadline is cut off.
func (r *round) awaitEnd(publisher *process) (isCutOff bool, troubles []string) {
	begin, lastChange, size := time.Now(), time.Now(), 0
	for time.Since(lastChange) < patience && time.Since(begin) < 5*patience {
		// A job that ends between the questions to two queues may start
		// another.
		if r.isIdle() && publisher.hasEnded() && r.isIdle() {
			r.retireOldWorkers()
			// The last event may have started a job.
			if r.hasSettledEvents() && r.isIdle() {
				return false, nil
			}
		}
		r.operateTopic()
		time.Sleep(500 * time.Millisecond)
		if info, err := os.Stat(r.path("diary")); err == nil && int(info.Size()) > size {
			lastChange, size = time.Now(), int(info.Size())
		}
	}
	isCutOff = time.Since(lastChange) < patience
	if !r.hasSettledEvents() {
		return isCutOff, []string{"a subscriber is missing, or has not settled all events"}
	}
	return isCutOff, nil
}

// retireOldWorkers ends a rolling deploy. An old worker could otherwise go on
// taking the events that only the new one understands.
func (r *round) retireOldWorkers() {
	if first := r.workers[0]; r.next != nil && first != r.worker && !first.isStopped {
		r.record(event{What: "retired"})
		first.stop()
	}
}

// stopWorkers returns what is wrong with the end of any program.
func (r *round) stopWorkers(publisher *process) (troubles []string) {
	if !publisher.hasEnded() || !publisher.ProcessState.Success() {
		troubles = append(troubles, "the publisher has failed, or still waits for a result")
	}
	workers := r.workers
	if r.otherWorker != nil {
		workers = append(workers, r.otherWorker)
	}
	for _, w := range workers {
		w.stop()
	}
	for _, w := range workers {
		select {
		case <-w.ended:
			// One that is still starting has no handler for the signal yet, and
			// TypeScript passes the signal on if something keeps its process
			// alive.
			status := w.ProcessState.Sys().(syscall.WaitStatus)
			isBySignal := status.Signal() == syscall.SIGTERM || status.ExitStatus() == 128+int(syscall.SIGTERM)
			if !w.ProcessState.Success() && !isBySignal && !slices.Contains(r.killed, w) {
				troubles = append(troubles, "a worker has ended with "+w.ProcessState.String())
			}
		case <-time.After(patience):
			troubles = append(troubles, "a worker does not stop")
		}
	}
	return troubles
}

// readJobs asks the broker about each job that the diary mentions.
func (r *round) readJobs(d diary) map[string]*job {
	jobs := map[string]*job{}
	for _, e := range d.all("published", "start") {
		if jobs[e.Job] != nil {
			continue
		}
		j := &job{Label: strings.TrimSuffix(e.Label, "+"), task: r.plan.taskOf(e.Label)}
		jobs[e.Job] = j
		var err error
		if j.Job, err = r.client.Job(r.Context(), j.task.queue(), e.Job, client.JobOptions{}); errors.Is(err, client.ErrNotFound) {
			j.ID = e.Job
			continue
		}
		r.check(err)
		if j.Result != nil {
			j.Result = new(fmt.Sprint(strings.TrimRight(strings.Trim(*j.Result, `"`), "."), " ", len(*j.Result)-2))
		}
		history, _ := r.client.JobHistory(r.Context(), j.task.queue(), e.Job) // a full disk or quota erases it
		j.Runs = history.Runs
		if r.disturbance.losesData {
			j.LostHooks = r.lostHooks(d, e.Job)
		}
		if j.State == api.JobDone && (j.task.features.has("body.write") || j.task.features.has("child.parent_stream")) {
			j.Chunks = r.readStream(j)
		}
	}
	return jobs
}

func (r *round) lostHooks(d diary, ended string) (ids []string) {
	for _, hook := range d.where(func(e event) bool { return e.What == "hook" && e.Job == ended }) {
		if _, err := r.client.Job(r.Context(), plainQueue, hook.Text, client.JobOptions{}); errors.Is(err, client.ErrNotFound) {
			ids = append(ids, hook.Text)
		}
	}
	return ids
}

func (r *round) readStream(j *job) (texts []string) {
	var chunks []api.StreamEvent
	for e, err := range r.client.Stream(r.Context(), j.task.queue(), j.ID, client.StreamOptions{}) {
		r.check(err)
		chunks = e.Apply(chunks)
	}
	for _, chunk := range chunks {
		texts = append(texts, strings.Trim(string(chunk.Value), `"`))
	}
	return texts
}
