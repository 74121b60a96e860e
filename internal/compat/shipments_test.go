//go:build linux || darwin

package compat

import (
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/wire/api"
)

var released = flag.String("released", "", "with -run ReleasedWorkers: a copy of testdata/orders that imports the last release's libraries")

const shipmentTables = `
	CREATE TABLE shipments (id serial PRIMARY KEY, queue text, signalled boolean DEFAULT false);
	-- A row for each run of a step's function, and how often the step has returned that run's value.
	CREATE TABLE runs (id serial PRIMARY KEY, shipment int REFERENCES shipments, step text, returns int DEFAULT 0);
	CREATE INDEX ON runs (shipment, step);
	CREATE VIEW saved AS SELECT runs.*, queue FROM runs JOIN shipments ON shipments.id = shipment WHERE returns > 0;
	-- Publishers pause for these queues, so that a slow machine builds no endless backlog.
	CREATE VIEW overloaded AS SELECT queue FROM shipments WHERE id NOT IN (SELECT shipment FROM runs WHERE step = 'send')
		GROUP BY queue HAVING count(*) >= 30`

var shipmentQueues = []string{"shipments-python", "shipments-typescript"}

// shipments is the publishers and workers of testdata/orders/shipments.py and
// shipments.mjs. Each workflow comes through the outbox, waits for a child and
// a timer, and then sleeps until the test signals it.
type shipments struct {
	shop
	db         *pgx.Conn
	client     *client.Client
	publishers []func(os.Signal) error // each stops one
}

func startShipments(s shop) *shipments {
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
		s.do("", "topics create %s --queue --set history_ms=1d", queue)
	}
	load := &shipments{shop: s, db: db, client: cl}
	for _, command := range releasedCommands("shipments") {
		s.background(command + " work")
		load.publishers = append(load.publishers, s.background(command+" publish"))
	}
	return load
}

// releasedCommands returns the command of an application for each language.
func releasedCommands(application string) map[string]string {
	path := filepath.Join(*released, application)
	return map[string]string{"python": "python " + path + ".py", "typescript": "node " + path + ".mjs"}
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
		WHERE queue = $1 AND NOT signalled AND random() < $2 AND id IN (SELECT shipment FROM saved) RETURNING id`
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

// flows waits until more workflows have begun in each queue. Then it wakes so
// few that some sleep through all restarts.
func (s *shipments) flows() {
	s.t.Helper()
	before := s.count("shipments")
	for _, queue := range shipmentQueues {
		eventually(s.t, "more workflows in "+queue, func() bool {
			time.Sleep(200 * time.Millisecond) // leave the database to the workers
			return s.count("saved WHERE queue = $1 AND shipment > $2 AND step = 'charge'", queue, before) >= 10
		})
	}
	s.checkSavedSteps()
	s.signal(0.1)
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
	eventually(s.t, "the end of all jobs", func() bool {
		s.signal(1)
		isIdle := s.count("mortarmq_outbox WHERE error IS NULL") == 0
		for _, queue := range shipmentQueues {
			isIdle = isIdle && s.do("", "jobs list %s --limit 1", queue) == ""
		}
		return isIdle
	})
	s.checkSavedSteps()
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

// checkFound fails unless a search of o's broker finds each of these shipments,
// among the living jobs or in the history.
func (s *shipments) checkFound(o operator, ids []int) {
	s.t.Helper()
	w := o.worker("")
	defer w.Close()
	found := map[string]bool{}
	for _, queue := range shipmentQueues {
		for job, err := range w.Search(s.t.Context(), queue, client.JobSelection{Task: "ship"}) {
			if err != nil {
				s.t.Fatal(err)
			}
			found[job.Name] = true
		}
	}
	for _, id := range ids {
		if !found[strconv.Itoa(id)] {
			s.t.Fatalf("a search finds %d shipments, but not number %d", len(found), id)
		}
	}
}

// checkBackup adds a backup of the cluster to the bucket, and restores it with
// the same programs.
func (s *shipments) checkBackup(p programs, nodes []*broker, bucket string) {
	s.t.Helper()
	begun := s.begun()
	p.against(nodes...).withBucket(bucket).do("", "backup %s", backupsURL)
	restored := p.start(s.t, p.restoreBucket(s.t, bucket)).ready()
	s.checkFound(p.against(restored), begun)
	restored.stop()
	s.t.Logf("%s has restored all %d shipments from the bucket", p, len(begun))
}

// Goal: the steps of upgrading.md for three nodes and the outbox relay, while
// the last release's workers in Python and TypeScript run workflows. The
// cluster is upgraded with the format pinned, taken back, and upgraded for
// good. No workflow is lost, and no saved step runs again. The history stays
// whole, and one bucket takes the backups of all stages.
func TestUpgradeUnderReleasedWorkers(t *testing.T) {
	if *released == "" {
		t.Skip("it needs the released libraries and PostgreSQL: run .ci/clients upgrade")
	}
	all := releases(t)
	r := all[len(all)-1]
	old, now := r.programs(t), programs(os.Getenv("MORTARMQ_BIN"))

	c := newCluster(t)
	var urls []string
	for i := range c.nodes {
		c.start(i, old, "--listen-http", testkit.FreeAddr(t), "--listen-admin", testkit.FreeAddr(t))
		urls = append(urls, "http://"+c.nodes[i].http)
	}
	c.lead(0)
	s := shop{operator: old.against(c.nodes[:]...), commands: releasedCommands("orders")}
	s.env = append(append(os.Environ(), s.env...), "MORTARMQ_URL="+strings.Join(urls, ","))
	s.run(s.do("", "outbox schema"), psql)
	// These stay dead, half spawned, suspended or held through all restarts.
	for queue := range s.commands {
		s.beginOrders(queue)
	}
	stopRelay := s.background(string(old) + "/mortarmq outbox relay")
	load := startShipments(s)
	defer func() {
		if t.Failed() {
			t.Logf("the outbox and the queues:\n%s%s", s.do("", "outbox status"), s.do("", "topics list"))
		}
	}()
	eventually(t, "sleeping workflows", func() bool { return load.count("saved WHERE step = 'send'") >= 40 })
	asleep := load.numbers("SELECT shipment FROM saved WHERE step = 'send'")

	bucket := t.TempDir()
	roll := func(version uint8, p programs, args ...string) {
		c.lead(0)
		load.checkBackup(old, c.nodes[:], bucket) // it also leaves a checkpoint for p to read
		for i, n := range c.nodes {
			n.stop()
			c.start(i, p, append(args, "--listen-http", n.http, "--listen-admin", n.admin)...)
			c.nodes[i].ready()
			if i == 0 {
				c.lead(0) // so that each release leads the other
			}
			load.flows()
			if got := versionOf(t, c.dataDir(i)); got != version {
				t.Fatalf("node %d has version %d with %s %v", i+1, got, p, args)
			}
		}
		if err := stopRelay(syscall.SIGTERM); err != nil {
			t.Fatal("the relay after SIGTERM: ", err)
		}
		stopRelay = s.background(string(p) + "/mortarmq outbox relay")
		t.Logf("all nodes run %s %v, and %d workflows lack their signal", p, args, load.count("shipments WHERE NOT signalled"))
	}
	roll(r.format, now, r.pin())
	roll(r.format, old)
	roll(r.format, now, r.pin())
	roll(format.Newest, now)
	now.awaitNewestLog(c.nodes[:]...)
	load.flows()

	t.Logf("%d workflows have slept through all 12 restarts", load.count("shipments WHERE NOT signalled AND id = ANY($1)", asleep))
	load.finish()
	for queue := range s.commands {
		s.finishOrders(queue)
		s.finishAgents(queue + "-agents")
	}
	load.checkFound(s.operator, load.begun())
	load.checkBackup(now, c.nodes[:], bucket)
}
