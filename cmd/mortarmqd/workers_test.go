//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The full size is MORTARMQ_LONG_TESTS=1 with
//
//	-workers.count 50 -workers.slots 12 -workers.jobs 5000 -workers.longest 20s -workers.lease 0
//
// and for TestWorkersKeepKeysInOrder
//
//	-workers.count 100 -workers.jobs 50000 -workers.keys 10000 -workers.longest 1s
var (
	workersCount   = flag.Int("workers.count", 4, "worker processes of the TestWorkers tests")
	workersSlots   = flag.Int("workers.slots", 8, "slots of each")
	workersJobs    = flag.Int("workers.jobs", 200, "jobs of these tests")
	workersLongest = flag.Duration("workers.longest", 400*time.Millisecond, "their jobs take from 0 to this long")
	workersLease   = flag.Duration("workers.lease", 3*time.Second, "their lease; 0 is the default of 30 s")
	workersKeys    = flag.Int("workers.keys", 50, "keys of TestWorkersKeepKeysInOrder")
)

// asWorker makes the test binary a worker.
const asWorker = "TEST_MORTARMQD_RUNS_WORKER"

// runWorker runs jobs, each a number and a duration, until it is killed. It
// appends the start and the end of each to a diary that all workers share, so
// the diary has the order in which they happened.
func runWorker(addrs, diary, slots, lease string) error {
	f, err := os.OpenFile(diary, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Options{Addrs: strings.Split(addrs, ","), DialTimeout: time.Minute})
	if err != nil {
		return err
	}
	var opt client.WorkerOptions
	opt.Slots, _ = strconv.Atoi(slots)
	opt.Lease, _ = time.ParseDuration(lease)
	w, err := c.Worker(ctx, "jobs", opt)
	if err != nil {
		return err
	}
	return w.Run(ctx, func(ctx context.Context, d *client.Delivery) error {
		var job int
		var takes time.Duration
		fmt.Sscan(string(d.Value), &job, &takes)
		fmt.Fprintln(f, "start", job, os.Getpid())
		select {
		case <-time.After(takes):
			fmt.Fprintln(f, "end", job, os.Getpid())
		case <-ctx.Done():
			fmt.Fprintln(f, "canceled", job, os.Getpid())
		}
		return ctx.Err()
	})
}

// plant is a cluster with a queue, and with workers in processes of their own.
type plant struct {
	*testCluster
	workerRole string // the variable that makes a worker of this program

	rng     *rand.Rand
	keys    int // 0 without order=key; job n has the key n % keys
	diary   string
	workers []*exec.Cmd
	errors  testkit.Buffer // of the workers
	begin   time.Time

	producer  *client.Producer
	published int
	// onPublish, if set, returns the function for the outcome of a publish.
	onPublish func(job int) func(client.Result, error)
}

func newPlant(t *testing.T, keys int) *plant {
	t.Parallel()
	p := newEmptyPlant(t, keys)
	for range *workersCount {
		p.workers = append(p.workers, p.startWorker())
	}
	return p
}

// newEmptyPlant returns a plant without workers. Its nodes get the flags.
func newEmptyPlant(t *testing.T, keys int, flags ...string) *plant {
	p := &plant{testCluster: newTestCluster(t, nil), rng: rand.New(rand.NewPCG(1, 2)), keys: keys, workerRole: asWorker}
	p.flags = flags
	p.diary = filepath.Join(p.dir, "diary")
	p.write("diary", nil)
	p.heal()
	p.healthy()

	c := newWorkshop(t, p.addrs()...).dial()
	_, err := c.DeclareQueue(t.Context(), "jobs", client.QueueOptions{OrderByKey: keys > 0})
	if err == nil {
		p.producer, err = c.Producer(t.Context(), "jobs", client.ProducerOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	p.begin = time.Now()
	return p
}

// publishUpTo publishes jobs until there are n.
func (p *plant) publishUpTo(n int) {
	for _, job := range p.publishOrder()[p.published:n] {
		m := client.Message{Value: fmt.Append(nil, job, p.rng.Int64N(int64(*workersLongest)))}
		if p.keys > 0 {
			m.Key = fmt.Append(nil, job%p.keys)
		}
		var done func(client.Result, error)
		if p.onPublish != nil {
			done = p.onPublish(job)
		}
		if err := p.producer.PublishAsync(p.t.Context(), m, done); err != nil {
			p.t.Fatal(err)
		}
	}
	p.published = n
}

// publishOrder returns the jobs in the order in which they are published. Those
// of a key rise, and come in pairs, so that half of all jobs have to wait.
func (p *plant) publishOrder() (jobs []int) {
	keys := max(p.keys, 1)
	for first := 0; first < *workersJobs; first += 2 * keys {
		for job := first; job < min(first+keys, *workersJobs); job++ {
			jobs = append(jobs, job)
			if job+keys < *workersJobs {
				jobs = append(jobs, job+keys)
			}
		}
	}
	return jobs
}

func (p *plant) startWorker() *exec.Cmd {
	cmd := exec.Command(os.Args[0], strings.Join(p.addrs(), ","), p.diary, strconv.Itoa(*workersSlots), workersLease.String())
	cmd.Env = append(os.Environ(), p.workerRole+"=1")
	cmd.Stderr = &p.errors
	if err := tether(cmd); err != nil {
		p.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return cmd
}

// killWorkers replaces a twentieth of the workers, and at least one.
func (p *plant) killWorkers() {
	for range max(len(p.workers)/20, 1) {
		i := p.rng.IntN(len(p.workers))
		p.workers[i].Process.Kill()
		p.workers[i].Wait()
		f, err := os.OpenFile(p.diary, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			p.t.Fatal(err)
		}
		fmt.Fprintln(f, "killed", 0, p.workers[i].Process.Pid)
		f.Close()
		p.workers[i] = p.startWorker()
	}
}

func (p *plant) readDiary() string {
	text, err := os.ReadFile(p.diary)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(text)
}

func (p *plant) count(what string) int { return strings.Count(p.readDiary(), what) }

// awaitProgress waits until a further twentieth of the jobs has ended, or all
// that are published.
func (p *plant) awaitProgress() {
	goal := min(p.count("end")+*workersJobs/20, p.published)
	p.until("more jobs end", func() bool { time.Sleep(*workersLongest / 50); return p.count("end") >= goal })
}

// suffer lets each fault happen, and waits until all jobs are settled. Each has
// its share of the jobs, so that some run however long a fault takes.
func (p *plant) suffer(faults ...func()) {
	for i, fault := range faults {
		p.publishUpTo(*workersJobs * (i + 1) / len(faults))
		p.awaitProgress()
		p.t.Logf("fault %d after %.1f s: %d starts, %d ends", i+1, time.Since(p.begin).Seconds(), p.count("start"), p.count("end"))
		fault()
	}
	for p.count("end") < *workersJobs {
		p.awaitProgress()
	}
	p.until("all jobs are settled", func() bool {
		var q api.Queue
		return p.ask(p.healthy(), http.MethodGet, "/v1/queues/jobs", &q) && q.Backlog == api.Backlog{}
	})
}

// brokerFaults are a rolling restart, three transfers and a kill of the leader.
func (p *plant) brokerFaults() []func() {
	restart := func(i int) func() { return func() { p.end(syscall.SIGTERM, i); p.heal(); p.healthy() } }
	return []func(){p.killLeader, restart(0), restart(1), restart(2), p.transfer, p.transfer, p.transfer}
}

func (p *plant) killLeader() {
	p.end(syscall.SIGKILL, p.healthy())
	p.awaitProgress()
	p.heal()
	p.healthy()
}

// judge reads the diary. Every job has ended. A job has started again only
// after the worker that last had it was killed. A job of a key has started only
// after the one before it has ended, and never after the next one has started.
func (p *plant) judge() {
	t := p.t
	startedBy, ended, killed := map[int]int{}, map[int]bool{}, map[int]bool{}
	again := 0
	for line := range strings.Lines(p.readDiary()) {
		var what string
		var job, pid int
		if _, err := fmt.Sscan(line, &what, &job, &pid); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		switch what {
		case "killed":
			killed[pid] = true
		case "end":
			ended[job] = true
		case "canceled":
			t.Errorf("job %d was canceled", job)
		case "start":
			if last := startedBy[job]; last != 0 {
				again++
				if !killed[last] {
					t.Errorf("job %d has started again, and its worker lives", job)
				}
			}
			if p.keys > 0 && (job >= p.keys && !ended[job-p.keys] || startedBy[job+p.keys] != 0) {
				t.Errorf("job %d has started out of the order of its key", job)
			}
			startedBy[job], ended[job] = pid, false
		}
	}
	for job := range *workersJobs {
		if !ended[job] {
			t.Errorf("job %d is lost", job)
		}
	}
	if text := p.errors.String(); text != "" {
		t.Errorf("a worker has failed: %s", text)
	}
	t.Logf("%d jobs on %d workers in %.0f s; %d workers were killed, and %d jobs started again",
		*workersJobs, len(p.workers), time.Since(p.begin).Seconds(), len(killed), again)
}

// Goal: over a rolling restart, transfers and a kill of the leader no job is
// lost, and none starts twice.
func TestWorkersOutlastBrokers(t *testing.T) {
	testtime.Slow(t, "it restarts a cluster under load")
	p := newPlant(t, 0)
	p.suffer(p.brokerFaults()...)
	p.judge()
}

// Goal: if workers are killed as well, only their jobs run again.
func TestWorkersKilled(t *testing.T) {
	testtime.Long(t, "each new leader lengthens the leases of killed workers")
	p := newPlant(t, 0)
	var faults []func()
	for _, fault := range p.brokerFaults() {
		faults = append(faults, func() { p.killWorkers(); fault() })
	}
	p.suffer(faults...)
	p.judge()
}

// Goal: the jobs of a key run one after the other, while workers are killed.
// The long form kills the leader, too.
func TestWorkersKeepKeysInOrder(t *testing.T) {
	testtime.Slow(t, "it waits for the leases of killed workers")
	p := newPlant(t, *workersKeys)
	faults := []func(){p.killWorkers}
	if testtime.IsLong() {
		faults = append(faults, p.killWorkers, p.killLeader, p.killWorkers, p.transfer, p.killWorkers)
	}
	p.suffer(faults...)
	p.judge()
}
