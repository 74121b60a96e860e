//go:build linux

package randomapps

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

var shopWaves = flag.Int("waves", 0, "how many waves of customers TestErasedCustomers serves: see .ci/clients")

// A wave has 20 customers in each language, and two thirds of them are erased.
const waveSize = 60

var (
	shopLanguages = languages[:3]
	shopQueues    = []string{"main", "idle", "busy"}
	shopCommands  = map[string][]string{"python": {"python", "shop.py"}, "typescript": {"node", "shop.mjs"}, "go": {"./shop"}}
	// The test itself publishes these roles, and the last ones just before the
	// erasures.
	firstRoles = strings.Fields("order sleeper failure slow summary audit billing signup poison")
	lastRoles  = strings.Fields("poll watcher bulletin")
)

type customer int

func (c customer) language() string { return shopLanguages[c%3] }
func (c customer) key() string      { return fmt.Sprintf("canary-%d-key", c) }

// isErased picks 40 of each 60 customers. The factor spreads them out.
func (c customer) isErased() bool { return c*7%waveSize >= waveSize/3 }

func (c customer) canary(role, place string) string {
	if shopRoles[role].Foreign {
		return fmt.Sprintf("plain-%d-%s-%s", c, role, place)
	}
	return fmt.Sprintf("canary-%d-%s-%s", c, role, place)
}

func (c customer) label(role string) string { return fmt.Sprintf("%d %s 0", c, role) }

func parseLabel(label string) (c customer, role string) {
	fmt.Sscan(label, &c, &role)
	return c, role
}

// shop is a cluster with a worker in each language. Its diary has these lines,
// with the worker's process id as Run, and a job's queue as Text:
//
//	published     the broker has acknowledged a job
//	effect        a job or a subscriber has done its work
//	stored        the broker has a job's step, or its success
//	waits, passed a handler is at its gate, or has done what follows that
type shop struct {
	round
	customers []customer
	producers map[string]*client.Producer
	working   map[string]*process // by language
	lost      map[string]bool     // the process ids of the killed workers
	nodeKills int
}

// Goal: when an erasure is complete, no file and no route has anything of the
// customer, although nodes and workers were killed, and handlers were running.
// No other customer loses a job, and only a killed worker repeats one.
func TestErasedCustomers(t *testing.T) {
	if *shopWaves == 0 {
		t.Skip("run it with .ci/clients erasure")
	}
	dir, err := os.MkdirTemp("", "erasure-")
	if err != nil {
		t.Fatal(err)
	}
	s := &shop{T: t, dir: dir, producers: map[string]*client.Producer{}, working: map[string]*process{}, lost: map[string]bool{}}
	defer func() {
		s.close()
		if t.Failed() || *keep {
			t.Logf("the diary and the logs are in %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	}()
	s.open()
	defer s.client.Close()

	for number := range *shopWaves {
		wave := s.serveWave(number)
		if number == 0 {
			s.checkCanariesExist()
		}
		s.startLastRoles(wave)
		s.eraseWave(number, wave)
		s.finishWave(wave)
		t.Logf("wave %d is over", number+1)
	}
	s.checkNothingIsLeft("at the end", s.canariesInFiles())
	s.checkNothingIsLeft("at the end", s.canariesOnRoutes(s.customers))
	s.checkOthersKeepTheirJobs()
	repeats := s.checkRepeats()
	erased := len(slices.DeleteFunc(slices.Clone(s.customers), func(c customer) bool { return !c.isErased() }))
	t.Logf("%d of %d customers are erased, with %d kills of nodes and %d of workers. Of %d effects, %d repeat one of a killed worker",
		erased, len(s.customers), s.nodeKills, len(s.lost), len(s.readDiary().all("effect")), repeats)
}

func (s *shop) open() {
	roles, err := json.Marshal(shopRoles)
	s.check(err)
	s.write("roles.json", string(roles))
	s.write("diary", "")
	s.startBrokers(threeVoters)
	s.dial()
	for _, language := range shopLanguages {
		// Probation would stall the jobs of a killed worker behind the gates.
		settings := client.Settings{"dedup_window_ms": "1h", "probation": "0"}
		for _, queue := range shopQueues {
			_, err := s.client.DeclareQueue(s.Context(), language+"-"+queue, client.QueueOptions{})
			s.check(errors.Join(err, s.client.SetTopic(s.Context(), language+"-"+queue, settings)))
		}
		_, err := s.client.Declare(s.Context(), language+"-events", 1)
		s.check(errors.Join(err, s.client.SetTopic(s.Context(), language+"-events", settings)))
		s.check(s.client.SetTopic(s.Context(), language+"-busy", client.Settings{"max_running": "1"}))
		s.check(s.client.SetTopic(s.Context(), language+"-main", client.Settings{"fair": "true"})) // the broker then lists its keys
		for _, topic := range []string{language + "-main", language + "-events"} {
			s.producers[topic], err = s.client.Producer(s.Context(), topic, client.ProducerOptions{})
			s.check(err)
		}
		s.startWorker(language)
	}
}

func (s *shop) startWorker(language string) {
	s.language = language
	s.working[language] = s.spawn(language, s.env(false), shopCommands[language]...)
}

func (s *shop) killWorker(language string) {
	s.working[language].kill()
	s.lost[fmt.Sprint(s.working[language].Process.Pid)] = true
	s.startWorker(language)
}

// killNode kills the leader or a follower, and returns a call that restarts it.
func (s *shop) killNode(isLeader bool) (restart func()) {
	i := s.leader()
	if !isLeader {
		i = (i + 1) % len(s.nodes)
	}
	s.nodes[i].kill()
	s.nodeKills++
	return func() {
		s.start(i)
		s.awaitReady(s.nodes...)
	}
}

// insist repeats a request, which must be idempotent, through a failover.
func (s *shop) insist(request func() error) {
	s.Helper()
	for begin := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if err := request(); err == nil || time.Since(begin) > patience {
			s.check(err)
			return
		}
	}
}

func shopArguments(c customer, role string) []byte {
	return fmt.Appendf(nil, `{"customer": %d, "role": %q, "n": 0, "text": %q}`, c, role, c.canary(role, "argument"))
}

// publish stores a job or an event of a role, and returns the job's id.
func (s *shop) publish(c customer, role string) (id string) {
	m := client.Message{Key: []byte(c.key()), Value: shopArguments(c, role), ID: c.canary(role, "id")}
	m.Headers.Set("trace", c.canary(role, "header"))
	topic := c.language() + "-events"
	if shopRoles[role].Queue != "" {
		topic, m.Task, m.OnDead, m.Name = c.language()+"-main", "main", "hook", c.canary(role, "name")
	}
	if shopRoles[role].Foreign {
		m.Key = []byte("accounting")
	}
	s.insist(func() error {
		stored, err := s.producers[topic].Publish(s.Context(), m)
		id = stored.JobID()
		return err
	})
	return id
}

func (s *shop) pay(c customer, job string) {
	signal := api.Signal{Name: "paid", ID: "payment", Value: fmt.Appendf(nil, "%q", c.canary("order", "signal"))}
	s.insist(func() error {
		_, err := s.client.SignalJob(s.Context(), c.language()+"-main", job, signal, client.JobOptions{})
		if errors.Is(err, client.ErrNotFound) { // an earlier try has arrived, and the job has ended
			return nil
		}
		return err
	})
}

func (s *shop) serve(c customer) {
	for _, role := range firstRoles {
		if job := s.publish(c, role); role == "order" {
			s.pay(c, job)
		}
	}
	schedule := client.Schedule{Every: 300 * 24 * time.Hour, Task: "main", Key: []byte(c.key()), Value: shopArguments(c, "schedule")}
	s.insist(func() error {
		_, err := s.client.SetSchedule(s.Context(), c.language()+"-main", c.canary("schedule", "name"), schedule)
		return err
	})
	s.insist(func() error {
		_, err := s.client.SetLimit(s.Context(), c.language()+"-main", c.key(), client.Settings{"max_running": "50"})
		return err
	})
}

// serveWave returns when its customers have content in all places, and their
// slow handlers are running.
func (s *shop) serveWave(number int) (wave []customer) {
	restart := func() {}
	for i := range waveSize {
		c := customer(number*waveSize + i)
		wave, s.customers = append(wave, c), append(s.customers, c)
		s.serve(c)
		if i == waveSize/2 {
			s.killWorker(shopLanguages[number%3])
			restart = s.killNode(number%2 == 1)
		}
	}
	restart()
	s.awaitWork(func(yield func(string) bool) {
		for _, c := range wave {
			yieldLabels(yield, c, firstRoles, false)
		}
	})
	s.until("the slow handlers are running", func() bool {
		waiting := s.waitingAtGates()
		return !slices.ContainsFunc(wave, func(c customer) bool { return !waiting[c.label("slow")] })
	})
	return wave
}

// startLastRoles returns when polls and batches are running.
func (s *shop) startLastRoles(wave []customer) {
	for _, role := range lastRoles {
		for _, c := range wave {
			s.publish(c, role)
		}
	}
	s.until("a batch is running in each language", func() bool {
		running := map[string]bool{}
		for label := range s.waitingAtGates() {
			if c, role := parseLabel(label); role == "bulletin-batch" {
				running[c.language()] = true
			}
		}
		return len(running) == len(shopLanguages)
	})
}

// eraseWave erases most customers of a wave. Half of the slow handlers publish
// while that goes on, and the others after it is complete.
func (s *shop) eraseWave(number int, wave []customer) {
	var ids []string
	restart := func() {}
	for i, c := range wave {
		if c.isErased() {
			spec := api.ErasureSpec{ID: fmt.Sprintf("%032x", int(c)), Key: c.key(), All: true, Published: api.PublishedErase}
			s.insist(func() error {
				_, err := s.client.Erase(s.Context(), spec)
				return err
			})
			ids = append(ids, spec.ID)
		}
		if c%2 == 0 {
			s.write(fmt.Sprint("gate-", c), "")
		}
		if i == waveSize/2 {
			restart = s.killNode(number%2 == 0)
		}
	}
	if number%2 == 1 {
		s.killWorker(shopLanguages[(number+1)%3])
	}
	restart()
	for _, id := range ids {
		s.insist(func() error {
			erasure, err := s.client.Erasure(s.Context(), id)
			if err == nil && erasure.State != api.ErasureComplete {
				err = fmt.Errorf("the erasure %s stays %s: %q", id, erasure.State, erasure.WaitsFor)
			}
			return err
		})
	}
	s.checkNothingIsLeft(fmt.Sprint("after wave ", number+1), s.canariesInFiles())
}

// finishWave opens all gates, stops the polls, and awaits the remaining work.
func (s *shop) finishWave(wave []customer) {
	for _, c := range wave {
		s.write(fmt.Sprint("gate-", c), "")
		s.write(fmt.Sprint("over-", c), "")
	}
	s.until("all handlers have passed their gates", func() bool { return len(s.waitingAtGates()) == 0 })
	s.until("no job is ready or running", func() bool {
		return !slices.ContainsFunc(shopLanguages, func(language string) bool { return !s.isQuiet(language) })
	})
	s.awaitWork(func(yield func(string) bool) {
		for _, c := range wave {
			if !c.isErased() {
				yieldLabels(yield, c, slices.Concat(firstRoles, lastRoles), true)
			}
		}
		for _, e := range s.readDiary().all("published") {
			if _, role := parseLabel(e.Label); mustSurvive(e.Label) && role != "reminder" {
				yield(e.Label)
			}
		}
	})
}

func (s *shop) isQuiet(language string) bool {
	return !slices.ContainsFunc(shopQueues, func(queue string) bool {
		q, err := s.client.Queue(s.Context(), language+"-"+queue)
		return err != nil || q.Ready+q.InFlight+q.Retrying > 0
	})
}

func mustSurvive(label string) bool {
	c, role := parseLabel(label)
	return !c.isErased() || shopRoles[role].Foreign
}

func yieldLabels(yield func(string) bool, c customer, roles []string, isGateOpen bool) {
	for _, first := range roles {
		for _, role := range rolesAfter(first, isGateOpen) {
			yield(c.label(role))
		}
	}
}

// awaitWork fails unless each of the labels gets an effect.
func (s *shop) awaitWork(labels func(yield func(string) bool)) {
	s.Helper()
	s.insist(func() error {
		missing := map[string]bool{}
		for label := range labels {
			missing[label] = true
		}
		for _, e := range s.readDiary().all("effect") {
			delete(missing, e.Label)
		}
		if len(missing) > 0 {
			return fmt.Errorf("%d jobs or events are lost: %.500s", len(missing), strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
		}
		return nil
	})
}

// waitingAtGates returns the labels whose handlers wait in a living worker.
func (s *shop) waitingAtGates() map[string]bool {
	waiting := map[string]bool{}
	for _, e := range s.readDiary().all("waits", "passed") {
		if e.What == "passed" {
			delete(waiting, e.Label)
		} else if !s.lost[e.Run] {
			waiting[e.Label] = true
		}
	}
	return waiting
}

// checkOthersKeepTheirJobs looks at the jobs that have not ended well, and at
// some results. awaitWork has seen the effects of all others.
func (s *shop) checkOthersKeepTheirJobs() {
	states := map[string]string{
		"order": api.JobDone, "receipt": api.JobDone, "payout": api.JobDone, "summary": api.JobDone, "audit": api.JobDone,
		"reminder": api.JobDelayed, "sleeper": api.JobSuspended, "failure": api.JobDead, "billing": api.JobDead, "invoice": api.JobDead,
	}
	for _, e := range s.knownJobs() {
		c, role := parseLabel(e.Label)
		if !mustSurvive(e.Label) || states[role] == "" {
			continue
		}
		job, err := s.client.Job(s.Context(), e.Text, e.Job, client.JobOptions{})
		hasResult := job.Result != nil && strings.Contains(*job.Result, c.canary(role, "result"))
		if err != nil || job.State != states[role] || hasResult != (job.State == api.JobDone) {
			s.Errorf("the job of %q is %s, and has its result: %t (%v)", e.Label, job.State, hasResult, err)
		}
	}
}

// checkRepeats returns how many effects were repeated. That is right only after
// a worker was killed before it learnt that the broker had stored the outcome.
func (s *shop) checkRepeats() (repeats int) {
	isStored, last := map[[2]string]bool{}, map[string]event{}
	var wrong []string
	for _, e := range s.readDiary().all("effect", "stored") {
		if e.What == "stored" {
			isStored[[2]string{e.Run, e.Job}] = true
			continue
		}
		if earlier, isRepeat := last[e.Label]; isRepeat && mustSurvive(e.Label) {
			repeats++
			if !s.lost[earlier.Run] || isStored[[2]string{earlier.Run, earlier.Job}] {
				wrong = append(wrong, fmt.Sprintf("%s (line %d)", e.Label, e.line))
			}
		}
		last[e.Label] = e
	}
	if len(wrong) > 0 {
		s.Errorf("no kill explains %d repeats: %.500s", len(wrong), strings.Join(wrong, ", "))
	}
	return repeats - len(wrong)
}

// knownJobs returns one line of the diary for each job in a queue.
func (s *shop) knownJobs() map[string]event {
	jobs := map[string]event{}
	for _, e := range s.readDiary().all("published", "effect") {
		if e.Job != "" {
			jobs[e.Job] = e
		}
	}
	return jobs
}
