//go:build linux || darwin

package compat

import (
	"flag"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

var releasedLoad = flag.Int("released.load", 100, "with -run ReleasedWorkers: the most workflows that a queue gets between two restarts")

const shipmentTables = `
	CREATE TABLE shipments (id serial PRIMARY KEY, queue text, signalled boolean DEFAULT false, sleeps boolean DEFAULT false);
	-- A row for each run of a step's function, and how often the step has returned that run's value.
	CREATE TABLE runs (id serial PRIMARY KEY, shipment int REFERENCES shipments, step text, returns int DEFAULT 0);
	CREATE INDEX ON runs (shipment, step);
	CREATE VIEW saved AS SELECT runs.*, queue FROM runs JOIN shipments ON shipments.id = shipment WHERE returns > 0;
	-- Each queue may get so many shipments after that id.
	CREATE TABLE quota AS SELECT 0 AS after, 0 AS most;
	-- Publishers pause for these queues, so that a slow machine builds no endless backlog, and has time left for the test.
	CREATE VIEW overloaded AS SELECT queue FROM shipments WHERE id NOT IN (SELECT shipment FROM runs WHERE step = 'send')
		GROUP BY queue HAVING count(*) >= 30
		UNION SELECT queue FROM shipments, quota WHERE id > after GROUP BY queue, most HAVING count(*) >= most`

// Each queue has so many workflows that sleep until the load ends, and so many
// jobs that the rate limit of their key holds back.
const sleepersPerQueue, rationedPerQueue = 10, 3

var shipmentQueues = []string{"shipments-go", "shipments-python", "shipments-typescript"}

// shipments is the publishers and workers of testdata/orders/shipments.py and
// its two ports. Each workflow comes through the outbox, waits for a child and
// a timer, and then sleeps until the test signals it.
type shipments struct {
	shop
	db         *pgx.Conn
	client     *client.Client
	publishers []func(os.Signal) error // each stops one
	sleepers   []sleeper
	tries      int // how often tryPublishers has run
}

// sleeper is a workflow that waits for its signal until the load ends.
type sleeper struct {
	shipment   int
	queue, job string
	cursor     string // after the chunks that it wrote before the wait
}

func startShipments(s shop, commands map[string]string) *shipments {
	t := s.t
	s.run(shipmentTables, psql)
	db, err := pgx.Connect(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close(t.Context()) })
	cl, err := client.Dial(t.Context(), client.Options{Addrs: s.clients, DialTimeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })

	for _, queue := range shipmentQueues {
		s.do("", "topics create %s --queue --set history_ms=1d --set max_running_per_key=4", queue)
		s.do("", "limits set %s rationed max_rate=1/d max_burst=1", queue)
		for range 1 + rationedPerQueue {
			s.do("{}\n", "pub %s --task quote --key rationed", queue)
		}
	}
	load := &shipments{shop: s, db: db, client: cl}
	load.allow(sleepersPerQueue)
	for _, command := range commands {
		s.background(command + " work")
		load.publishers = append(load.publishers, s.background(command+" publish"))
	}
	for _, queue := range shipmentQueues {
		load.chooseSleepers(queue)
		eventually(t, "the one job that the burst allows", func() bool { return len(s.jobs(queue, "--task quote")) <= rationedPerQueue })
	}
	return load
}

func (s *shipments) chooseSleepers(queue string) {
	const sent = "saved WHERE queue = $1 AND step = 'send'"
	eventually(s.t, "sleeping workflows in "+queue, func() bool { return s.count(sent, queue) >= sleepersPerQueue })
	w := s.worker("")
	defer w.Close()
	ids := s.numbers("UPDATE shipments SET sleeps = true WHERE id IN (SELECT shipment FROM "+sent+" LIMIT $2) RETURNING id", queue, sleepersPerQueue)
	jobs := s.find(s.operator, ids)
	for _, id := range ids {
		var page api.StreamPage
		w.readJob(queue, jobs[id].ID+"/stream/page", &page)
		z := sleeper{id, queue, jobs[id].ID, page.Cursor}
		eventually(s.t, "the wait for a signal", func() bool { return z.isAsleep(w) })
		s.sleepers = append(s.sleepers, z)
	}
}

func (z sleeper) isAsleep(w worker) bool {
	var job api.Job
	w.readJob(z.queue, z.job, &job)
	return job.Suspended && job.WaitsFor.Name == "arrived"
}

// checkWaiting fails unless the sleepers still sleep, and the rate limits still
// hold their jobs back.
func (s *shipments) checkWaiting() {
	s.t.Helper()
	w := s.worker("")
	defer w.Close()
	for _, z := range s.sleepers {
		if !z.isAsleep(w) {
			s.t.Fatalf("shipment %d no longer waits for its signal", z.shipment)
		}
	}
	for _, queue := range shipmentQueues {
		if jobs := s.jobs(queue, "--task quote"); len(jobs) != rationedPerQueue {
			s.t.Fatalf("the limit in %s holds back %v: %s", queue, jobs, s.do("", "limits list %s", queue))
		}
	}
}

func (s *shipments) numbers(query string, args ...any) []int {
	s.t.Helper()
	rows, _ := s.db.Query(s.t.Context(), query, args...) // rows has the error too
	numbers, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		s.t.Fatal(query, err)
	}
	return numbers
}

func (s *shipments) count(from string, args ...any) int {
	s.t.Helper()
	return s.numbers("SELECT count(*) FROM "+from, args...)[0]
}

// signal sends their signal to a random share of the workflows that have begun
// and have none yet. The youngest get it before they wait for it.
func (s *shipments) signal(share float64) {
	const pick = `UPDATE shipments SET signalled = true
		WHERE queue = $1 AND NOT signalled AND NOT sleeps AND random() < $2 AND id IN (SELECT shipment FROM saved) RETURNING id`
	for _, queue := range shipmentQueues {
		for _, id := range s.numbers(pick, queue, share) {
			name := strconv.Itoa(id)
			arrived := api.Signal{Name: "arrived", Value: []byte(name), ID: name}
			if _, err := s.client.SignalJob(s.t.Context(), queue, "", arrived, client.JobOptions{Name: name}); err != nil {
				s.t.Fatalf("the signal for shipment %d: %v", id, err)
			}
		}
	}
}

// allow lets each queue get n more shipments, after the id that it returns.
func (s *shipments) allow(n int) int {
	return s.numbers("UPDATE quota SET most = $1, after = (SELECT coalesce(max(id), 0) FROM shipments) RETURNING after", n)[0]
}

// flows waits until more workflows have begun in each queue, and wakes a few.
func (s *shipments) flows() {
	s.t.Helper()
	before := s.allow(*releasedLoad)
	for _, queue := range shipmentQueues {
		eventually(s.t, "more workflows in "+queue, func() bool {
			return s.count("saved WHERE queue = $1 AND shipment > $2 AND step = 'charge'", queue, before) >= min(10, *releasedLoad/2)
		})
	}
	s.checkSavedSteps()
	s.checkOutbox()
	s.signal(0.1)
}

// checkOutbox fails if a relay has parked a row.
func (s *shipments) checkOutbox() {
	s.t.Helper()
	if s.count("mortarmq_outbox WHERE error IS NOT NULL") > 0 {
		s.t.Fatalf("the outbox has parked rows:\n%s", s.run("SELECT queue, error FROM mortarmq_outbox WHERE error IS NOT NULL", psql))
	}
}

// checkSavedSteps fails if a step has run after a run of it was saved. That
// also finds a row of the outbox that has become two jobs.
func (s *shipments) checkSavedSteps() {
	s.t.Helper()
	again := s.numbers("SELECT DISTINCT shipment FROM saved JOIN runs USING (shipment, step) WHERE runs.id > saved.id")
	if len(again) > 0 {
		s.t.Fatalf("saved steps ran again for %d shipments: %v", len(again), again)
	}
}

// finish ends the load, and fails unless each committed shipment is finished.
func (s *shipments) finish() {
	for _, stop := range s.publishers {
		_ = stop(os.Kill) // the error only names the signal
	}
	s.run("UPDATE shipments SET sleeps = false", psql)
	for _, queue := range shipmentQueues {
		s.do("", "limits remove %s rationed", queue)
	}
	s.signal(1) // thousands of signals, which must not use up the wait below
	eventually(s.t, "the end of all jobs", func() bool {
		s.signal(1)
		isIdle := s.count("mortarmq_outbox WHERE error IS NULL") == 0
		for _, queue := range shipmentQueues {
			isIdle = isIdle && s.do("", "jobs list %s --limit 1", queue) == ""
		}
		return isIdle
	})
	s.checkSavedSteps()
	s.checkOutbox()
	if lost := s.numbers("SELECT id FROM shipments EXCEPT SELECT shipment FROM saved WHERE step = 'close'"); len(lost) > 0 {
		s.t.Errorf("these shipments were not finished: %v", lost)
	}
	for _, queue := range shipmentQueues {
		if dead := s.do("", "jobs list %s --state dead", queue); dead != "" {
			s.t.Errorf("%s has dead jobs:\n%s", queue, dead)
		}
		s.t.Logf("%s: %d workflows, %d saved steps, %d replays of them", queue, s.count("shipments WHERE queue = $1", queue),
			s.count("saved WHERE queue = $1", queue), s.numbers("SELECT sum(returns - 1) FROM saved WHERE queue = $1", queue)[0])
	}
	s.t.Logf("%d runs of steps were not saved", s.count("runs WHERE returns = 0"))
}

// begun returns the shipments that have saved a step.
func (s *shipments) begun() []int { return s.numbers("SELECT DISTINCT shipment FROM saved") }

// find returns the job of each of these shipments. It fails unless a search of
// o's broker finds them all, among the living jobs or in the history.
func (s *shipments) find(o operator, ids []int) map[int]api.Job {
	s.t.Helper()
	w := o.worker("")
	defer w.Close()
	found := map[string]api.Job{}
	for _, queue := range shipmentQueues {
		for job, err := range w.Search(s.t.Context(), queue, client.JobSelection{Task: "ship"}) {
			if err != nil {
				s.t.Fatal(err)
			}
			job.Queue = queue
			found[job.Name] = job
		}
	}
	jobs := map[int]api.Job{}
	for _, id := range ids {
		job, ok := found[strconv.Itoa(id)]
		if !ok {
			s.t.Fatalf("a search finds %d shipments, but not number %d", len(found), id)
		}
		jobs[id] = job
	}
	return jobs
}

// checkStreams fails unless o's broker has each finished shipment's stream,
// with the chunks of exactly those runs that were saved.
func (s *shipments) checkStreams(o operator) {
	s.t.Helper()
	w := o.worker("")
	defer w.Close()
	jobs, chunks := s.find(o, s.begun()), 0
	for id, job := range jobs {
		want := []string{"begun"}
		for _, run := range s.numbers("SELECT id FROM saved WHERE shipment = $1 AND step <> 'pack' ORDER BY id", id) {
			want = append(want, strconv.Itoa(run))
		}
		w.hasStream(job.Queue, job.ID, want...)
		chunks += len(want)
	}
	s.t.Logf("%v has %d complete streams with %d chunks", o.clients, len(jobs), chunks)
}

// checkCursors fails unless each sleeper's cursor leads to just its last chunk.
func (s *shipments) checkCursors() {
	s.t.Helper()
	w := s.worker("")
	defer w.Close()
	for _, z := range s.sleepers {
		run := s.numbers("SELECT id FROM saved WHERE shipment = $1 AND step = 'close'", z.shipment)[0]
		w.hasStreamAfter(z.queue, z.job, z.cursor, strconv.Itoa(run))
	}
	s.t.Logf("%d readers have resumed from the release's cursors", len(s.sleepers))
}

// checkBackup adds a backup of the cluster to the bucket, and restores it with
// the same programs.
func (s *shipments) checkBackup(p programs, nodes []*broker, bucket string) {
	s.t.Helper()
	begun := s.begun()
	p.against(nodes...).withBucket(bucket).do("", "backup %s", backupsURL)
	restored := p.start(s.t, p.restoreBucket(s.t, bucket)).ready()
	s.find(p.against(restored), begun)
	restored.stop()
	s.t.Logf("%s has restored all %d shipments from the bucket", p, len(begun))
}
