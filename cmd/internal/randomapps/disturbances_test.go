//go:build linux

package randomapps

import (
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// A disturbance happens once in a round, while its jobs are running.
type disturbance struct {
	name   string
	layout layout
	// happen calls strike when the trouble has begun, and returns when it is
	// over. The jobs that wait at gateStruck continue at that call.
	happen func(r *round, strike func())

	// These say which of the manual's exceptions apply.
	killsProcesses bool
	losesLeases    bool // a worker may be silent for a whole shortLease
	losesData      bool // the broker forgets what it has acknowledged
	takesRoom      bool
	stallsCalls    bool // calls of the library may have to wait for the broker
}

var disturbances = []disturbance{
	{name: "stop", happen: (*round).stopWorker},
	{name: "kill", happen: (*round).killWorker, killsProcesses: true, losesLeases: true},
	{name: "crash", happen: (*round).crashProcesses, killsProcesses: true, losesLeases: true},
	{name: "freeze", happen: (*round).freezeWorker, losesLeases: true},
	{name: "cut", happen: (*round).cutNetwork, losesLeases: true, stallsCalls: true},
	{name: "lossy", happen: (*round).loseBytes, losesLeases: true, stallsCalls: true},
	{name: "restart", happen: (*round).restartBroker, stallsCalls: true},
	{name: "failover", happen: (*round).failOver, layout: threeVoters, stallsCalls: true},
	{name: "majority", happen: (*round).loseMajority, layout: threeVoters, stallsCalls: true},
	{name: "promotion", happen: (*round).promote, layout: withStandby, losesData: true, stallsCalls: true},
	{name: "disk", happen: (*round).fillDisk, layout: onSmallVolume, takesRoom: true, stallsCalls: true},
	{name: "quota", happen: (*round).exceedQuota, takesRoom: true, stallsCalls: true},
	{name: "cancel", happen: (*round).cancelJobs},
	{name: "retry", happen: (*round).retryJobs},
	{name: "deploy", happen: (*round).deploy},
}

// roomWait is longer than a worker waits for room before it releases a job.
const roomWait = 12 * time.Second

func (r *round) stopWorker(strike func()) {
	old := r.worker
	old.stop()
	strike()
	r.replaceWorker()
	// A worker without a supervisor cannot end a function that ignores the
	// stop.
	for begin := time.Now(); !old.hasEnded() && time.Since(begin) < outage; {
		time.Sleep(100 * time.Millisecond)
	}
}

// replaceWorker starts a worker of the next release without a sync. The events
// of the new kind come too early, and from a publisher without a library.
func (r *round) replaceWorker() {
	if r.next != nil {
		r.publishRaw(r.next.Topic.Keys[0], gateOpen)
	}
	r.startWorker()
}

// deploy lets the next release run its sync and publish the new kind of event,
// while only the old worker runs. The new worker then joins the old one.
func (r *round) deploy(strike func()) {
	strike()
	if r.next != nil {
		deployer := r.launch(r.next, "deployer", false, r.script("deploy"))
		r.until("the next release has published", deployer.hasEnded)
		if !deployer.ProcessState.Success() {
			r.Fatalf("the deploy has failed: see %s", r.dir)
		}
	}
	r.startWorker()
}

func (r *round) killWorker(strike func()) {
	strike()
	time.Sleep(150 * time.Millisecond) // some jobs are then between an effect and its save
	r.worker.kill()
	r.killed = append(r.killed, r.worker)
	r.replaceWorker()
}

// crashProcesses kills the processes that run jobs, and spares a supervisor.
func (r *round) crashProcesses(strike func()) {
	if !isSupervised(r.app) {
		r.killWorker(strike)
		return
	}
	for _, id := range r.worker.children() {
		if r.readDiary().hasRunIn(id) {
			syscall.Kill(id, syscall.SIGKILL) // it may just have ended
		}
	}
	strike()
}

func (r *round) freezeWorker(strike func()) {
	ids := append(r.worker.children(), r.worker.Process.Pid)
	signal := func(s syscall.Signal) {
		for _, id := range ids {
			syscall.Kill(id, s) // a child may just have ended
		}
	}
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	r.takeOver(strike)
}

// takeOver starts a second worker while the first is silent. After a short
// lease it waits until that has finished some jobs of the first.
func (r *round) takeOver(strike func()) {
	strike()
	before := r.readDiary()
	held, settled := before.all("start"), len(before.all("settled"))
	r.replaceWorker()
	time.Sleep(outage)
	isTaken := func(e event) bool {
		return e.Name == api.JobDone && slices.ContainsFunc(held, func(start event) bool { return start.Job == e.Job })
	}
	// The first worker may hold no such job, so this wait has a limit.
	for begin := time.Now(); r.plan.Worker["lease"] == shortLease && time.Since(begin) < 2*outage; time.Sleep(500 * time.Millisecond) {
		if count(r.readDiary().all("settled")[settled:], isTaken) >= min(8, len(held)/4) {
			return
		}
	}
}

func (r *round) cutNetwork(strike func()) {
	r.link.isCut.Store(true)
	defer r.link.isCut.Store(false)
	r.takeOver(strike)
}

func (r *round) loseBytes(strike func()) {
	r.link.isLossy.Store(true)
	defer r.link.isLossy.Store(false)
	strike()
	time.Sleep(outage / 2)
}

// outlast kills some nodes, and starts them again after an outage.
func (r *round) outlast(strike func(), nodes ...int) {
	for _, i := range nodes {
		r.nodes[i].kill()
	}
	strike()
	time.Sleep(outage)
	for _, i := range nodes {
		r.start(i)
	}
	r.awaitReady(r.nodes...)
}

func (r *round) restartBroker(strike func()) { r.outlast(strike, 0) }

func (r *round) failOver(strike func()) { r.outlast(strike, r.leader()) }

func (r *round) loseMajority(strike func()) {
	leader := r.leader()
	r.outlast(strike, (leader+1)%3, (leader+2)%3)
}

// promote gives the standby all that has happened so far, but not what the jobs
// do next.
func (r *round) promote(strike func()) {
	r.mark("copied")
	since := time.Now()
	r.until("the standby has caught up", func() bool {
		waited := time.Since(since).Milliseconds()
		nodes, err := r.admin(0).Nodes(r.Context())
		return err == nil && slices.ContainsFunc(nodes.Items, func(n api.Node) bool { return n.NodeID == 2 && n.LagMs != nil && *n.LagMs < waited })
	})
	standby := r.nodes[1]
	standby.kill()
	strike()
	time.Sleep(150 * time.Millisecond)
	r.nodes[0].kill()
	promotion := r.spawn("node1", nil, slices.Insert(append(slices.Clone(standby.command), "--yes"), 1, "promote")...)
	if <-promotion.ended; !promotion.ProcessState.Success() {
		r.Fatalf("the promotion has failed: see %s", r.dir)
	}
	r.start(1)
	r.awaitReady(standby)
}

// fillDisk leaves so little that the large steps use up their share of it.
func (r *round) fillDisk(strike func()) {
	volume := fmt.Sprintf("/proc/%d/root%s", r.nodes[0].Process.Pid, r.path("data"))
	var space syscall.Statfs_t
	r.check(syscall.Statfs(volume, &space))
	filler, err := os.Create(volume + "/filler")
	r.check(err)
	defer filler.Close()
	r.check(syscall.Fallocate(int(filler.Fd()), 0, 0, int64(space.Bavail)*space.Bsize-24<<20))
	time.Sleep(time.Second) // the broker looks once a second
	strike()
	time.Sleep(roomWait)
	r.check(filler.Truncate(0))
}

func (r *round) exceedQuota(strike func()) {
	reload := func(size string) {
		r.setQuota(size)
		r.check(r.nodes[0].Process.Signal(syscall.SIGHUP))
	}
	filler, err := r.client.Producer(r.Context(), "filler", client.ProducerOptions{})
	r.check(err)
	_, err = filler.Publish(r.Context(), client.Message{Value: make([]byte, 2<<20)})
	r.check(err)
	reload("1MiB")
	strike()
	time.Sleep(roomWait)
	reload("10GiB")
}

// cancelJobs cancels every second job before it continues, and the rest while
// it does.
func (r *round) cancelJobs(strike func()) {
	published := r.readDiary().all("published")
	for half := range 2 {
		for i := half; i < len(published); i += 2 {
			e := published[i]
			job, err := r.client.CancelJob(r.Context(), r.plan.taskOf(e.Label).queue(), r.jobID(e), client.JobOptions{})
			r.check(err)
			r.record(event{What: "cancel", Job: e.Job, Label: e.Label, Name: job.State})
		}
		if half == 0 {
			strike()
		}
	}
	time.Sleep(2 * time.Second) // workers learn of a cancel within about a second
}

// retryJobs retries each dead job once, while other jobs are still running.
func (r *round) retryJobs(strike func()) {
	strike()
	time.Sleep(outage / 2)
	for _, e := range r.readDiary().all("published") {
		queue, id := r.plan.taskOf(e.Label).queue(), r.jobID(e)
		if job, err := r.client.Job(r.Context(), queue, id, client.JobOptions{}); err == nil && job.State == api.JobDead {
			r.record(event{What: "retry", Job: e.Job, Label: e.Label})
			// The broker may refuse, for example if the job's name is taken.
			_, _ = r.client.RetryJob(r.Context(), queue, id, client.JobOptions{})
		}
	}
}
