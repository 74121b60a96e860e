//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client"
)

var (
	scriptSeed  = flag.Uint64("clients.seed", 1, "the first seed of TestClientsSurviveFaults")
	scriptSeeds = flag.Uint64("clients.seeds", 1, "how many seeds it runs")
	scriptOnly  = flag.String("clients.steps", "", "only those of its steps that match this regular expression")
)

const (
	// faultTime is how long a fault lasts. It covers a renewal.
	faultTime = 2500 * time.Millisecond
	// jobsPerStep is more than the two workers have slots.
	jobsPerStep = 24
)

// scriptStep is one fault, with jobs of its own.
type scriptStep struct {
	name  string
	fault httpFault
	// event, if set, happens once the fault has struck a receive.
	event func(*faultScript)
}

func scriptSteps() []scriptStep {
	late := httpFault{once: true, delay: faultTime}
	return []scriptStep{
		{name: "lost requests", fault: httpFault{onRequest: true, strike: breakConnection}},
		{name: "lost answers", fault: httpFault{strike: breakConnection}},
		{name: "foreign answers without the broker", fault: httpFault{onRequest: true, strike: answerAsAnother}},
		{name: "foreign answers after the broker's", fault: httpFault{strike: answerAsAnother}},
		{name: "late requests", fault: httpFault{onRequest: true, once: true, delay: faultTime}},
		{name: "late answers", fault: late},
		{name: "answers later than a lease", fault: httpFault{once: true, delay: *workersLease + faultTime}},
		{name: "failover", fault: httpFault{once: true, delay: time.Second, strike: breakConnection}, event: (*faultScript).failOver},
		{name: "stop", fault: late, event: (*faultScript).replaceWorkers},
	}
}

// Goal: the workers in Python and TypeScript survive the same faults. Each job
// runs once, is not aborted, and ends as its handler has decided. No delivery
// is left to expire.
//
// A seed draws the order of the steps, their jobs and the proxy's choices. The
// processes are real, so a failure may need several runs to come again.
func TestClientsSurviveFaults(t *testing.T) {
	needPeers(t)
	if *workersLease < 3*faultTime {
		t.Fatalf("-workers.lease must be at least %v, to outlast a fault", 3*faultTime)
	}
	only := regexp.MustCompile(*scriptOnly)
	for seed := *scriptSeed; seed < *scriptSeed+*scriptSeeds; seed++ {
		for language := range peerCommands {
			t.Run(fmt.Sprintf("%s,seed=%d", language, seed), func(t *testing.T) {
				t.Parallel()
				s, steps := newFaultScript(t, language, seed), scriptSteps()
				for _, i := range s.rng.Perm(len(steps)) {
					if only.MatchString(steps[i].name) {
						s.run(steps[i], rand.New(rand.NewPCG(seed, uint64(i))))
					}
				}
				s.stopWorkers()
				s.checkDiary()
				s.recorder.judge()
			})
		}
	}
}

// faultScript is a plant whose workers are behind a faultyProxy.
type faultScript struct {
	*plant
	language string
	client   *client.Client // it bypasses the proxy
	recorder *httpRecorder
	proxy    faultyProxy
	urls     []string
	stops    []func()
}

// scriptJob is a job that a step has published.
type scriptJob struct {
	client.Result
	text string
}

func newFaultScript(t *testing.T, language string, seed uint64) *faultScript {
	s := &faultScript{plant: newEmptyPlant(t, 0, "--listen-http", "127.0.0.1:0"), language: language, recorder: newHTTPRecorder(t)}
	s.rng = rand.New(rand.NewPCG(0, seed))
	s.proxy.rng = rand.New(rand.NewPCG(1, seed))
	s.client = newWorkshop(t, s.addrs()...).dial()
	for i := range s.httpAddrs {
		s.urls = append(s.urls, s.recorder.serve(s.proxy.before(s.recorder.handler(&s.httpAddrs[i]))))
	}
	s.replaceWorkers()
	return s
}

func (s *faultScript) stopWorkers() {
	var all sync.WaitGroup
	for _, stop := range s.stops {
		all.Go(stop)
	}
	all.Wait()
	s.stops = nil
}

func (s *faultScript) replaceWorkers() {
	s.stopWorkers()
	for i := range 2 {
		url := strings.Join(slices.Concat(s.urls[i:], s.urls[:i]), ",")
		_, stop := startPeer(s.t, s.language, url, "diary", "jobs", s.diary, "4", fmt.Sprint(workersLease.Milliseconds()))
		s.stops = append(s.stops, stop)
	}
}

func (s *faultScript) failOver() {
	s.end(syscall.SIGKILL, s.healthy())
	time.Sleep(faultTime)
	s.heal()
	s.healthy()
}

// run takes a step, and checks it when its jobs have ended.
func (s *faultScript) run(step scriptStep, rng *rand.Rand) {
	s.until("both workers ask for jobs", func() bool {
		q, err := s.client.Queue(s.t.Context(), "jobs")
		return err == nil && q.Receives >= 2
	})
	s.t.Logf("%.0f s: %s, from job %d on", time.Since(s.begin).Seconds(), step.name, s.published)
	begin := s.recorder.now()

	// The first job needs a renewal during the fault.
	jobs := []scriptJob{s.publish(faultTime+faultTime/5, "result")}
	s.until("the long job starts", func() bool { return s.count("start") >= s.published })
	s.proxy.set(&step.fault)
	jobs = append(jobs, s.publish(0, "result"))
	s.until("the fault strikes", func() bool { return s.proxy.hasHit("receive") })
	hits := make(chan map[string]int, 1)
	time.AfterFunc(faultTime, func() { hits <- s.proxy.set(nil) })
	for range jobsPerStep - len(jobs) {
		outcome := []string{"ack", "result", "result", "retry", "reject"}[rng.IntN(5)]
		jobs = append(jobs, s.publish(time.Duration(rng.Int64N(int64(faultTime/5))), outcome))
	}
	if step.event != nil {
		step.event(s)
	}
	s.t.Logf("it has struck %v", <-hits)

	for _, job := range jobs {
		s.checkEnd(job)
	}
	if step.fault.delay < *workersLease {
		s.checkDeliveries(begin)
	} else {
		// Other workers may have run all jobs before the late answer comes.
		time.Sleep(step.fault.delay + time.Second - time.Duration(s.recorder.now()-begin))
	}
	s.checkDiary()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

func (s *faultScript) publish(takes time.Duration, outcome string) scriptJob {
	text := fmt.Sprintf("%d %d %s", s.published, takes, outcome)
	done := s.recorder.publish(s.published)
	result, err := s.producer.Publish(s.t.Context(), client.Message{Value: []byte(text)})
	if err != nil {
		s.t.Fatal(err)
	}
	done(result, nil)
	s.published++
	return scriptJob{result, text}
}

// checkEnd waits for a job, and compares its end with what its text asks for.
func (s *faultScript) checkEnd(job scriptJob) {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute) // only ends a test that hangs
	defer cancel()
	ended, err := s.client.WaitJob(ctx, "jobs", job.JobID(), client.JobOptions{})
	if ended.State == "" || ctx.Err() != nil {
		s.stopWorkers() // which reports those that have exited
		s.t.Fatalf("job %q does not end: %v", job.text, err)
	}
	result, _ := ended.ResultBytes()
	right := ended.State == "done" && (string(result) == job.text) == strings.HasSuffix(job.text, "result")
	if strings.HasSuffix(job.text, "reject") {
		right = ended.State == "dead" && strings.Contains(ended.Error, job.text)
	}
	if !right {
		s.t.Errorf("job %q is %s, with the result %q and the error %q", job.text, ended.State, result, ended.Error)
	}
	if r := s.recorder; ended.State == "dead" {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.history.Dead = append(r.history.Dead, checker.Job{Topic: "jobs", Partition: job.Partition, Sequence: job.Sequence})
	}
}

// checkDeliveries wants an ack or a nack for each delivery since some time,
// even if its answer was lost. Otherwise its job has lost an attempt.
func (s *faultScript) checkDeliveries(since checker.Time) {
	r := s.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.history.Leases {
		settles := func(c checker.ReceiptCall) bool { return c.Receipt == l.Receipt && c.Kind != checker.ReceiptExtend }
		if l.At >= since && !slices.ContainsFunc(r.history.Calls, settles) {
			s.t.Errorf("delivery %d of job %d was left to expire", l.Attempt, l.Payload)
		}
	}
}

// checkDiary wants one start and one end of each job so far.
func (s *faultScript) checkDiary() {
	diary := s.readDiary()
	for job := range s.published {
		count := func(what string) int { return strings.Count(diary, fmt.Sprintf("%s %d ", what, job)) }
		if count("start") != 1 || count("end") != 1 {
			s.t.Errorf("job %d has %d starts, %d ends and %d aborts", job, count("start"), count("end"), count("canceled"))
		}
	}
}
