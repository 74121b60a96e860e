//go:build linux || darwin

package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// Goal: the commands tell what has happened to a job, and no terminal code of a
// log gets through.
func TestJobHistory(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.steps([]step{{"topics create q --queue --set history_ms=1d", exitOK, "created"}, {"topics create plain --queue", exitOK, "created"}})
	ids := strings.Fields(b.exec("4711\n14711\n", "pub q --print-ids --task charge").out)
	c, err := client.Dial(t.Context(), client.Options{Addrs: []string{b.addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	jobs, err := c.Receive(t.Context(), "q", client.ReceiveOptions{Max: 1, Wait: time.Minute, Worker: "w", WorkerVersion: "v1"})
	if err != nil || len(jobs) != 1 {
		t.Fatal(jobs, err)
	}
	logged := client.WithLogs(t.Context(), map[client.Receipt]string{jobs[0].Receipt: "\x1b[2Jgone\n"})
	if err := c.Nack(logged, jobs[0].Receipt, client.NackOptions{Reject: true, Text: "IOError"}); err != nil {
		t.Fatal(err)
	}
	b.eventually("jobs search --state dead", ids[0], "IOError")
	b.steps([]step{
		{"jobs search --text 14711 --since 2d", exitOK, "q\t" + ids[1] + "\tready\tcharge"},
		{"jobs search q --text absent", exitOK, "goes back to"},
		{"jobs search plain", exitOK, "history_ms=7d"},
		{"jobs search q --limit 1", exitOK, "raise --limit"},
		{"jobs search q --since soon", exitUsage, "is not a time"},
		{"jobs show q " + ids[0], exitOK, "run\tattempt=1 outcome=rejected worker=w version=v1"},
		{"jobs show q " + ids[0], exitOK, "x1b[2Jgone\nrun_error\tIOError"},
		{"jobs trend q", exitOK, "charge\tv1"},
		{"jobs trend q --step hour", exitOK, ":00:00.000Z\t0\t1"},
		{"topics workers q", exitOK, "\tv1\t"},
		{"jobs retry q " + ids[0] + " --dry-run", exitUsage, "name one job"},
		{"jobs retry q --error IOError", exitOK, "1"},
		{"jobs rerun q " + ids[0], exitOK, "j"},
		{"jobs cancel q --text absent", exitOK, "0"},
		{"jobs cancel q --text 4711 --yes", exitUsage, "--count 3"},
		{"jobs cancel q --text 4711 --count 3", exitOK, "3"},
	})
}

// Goal: the jobs of a long list, and those that one purge has ended, come in
// pages without a loss, the newest first.
func TestSearchOfManyJobs(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.steps([]step{{"topics create q --queue --partitions 1 --set history_ms=1d", exitOK, "created"}})
	ids := strings.Fields(b.exec(strings.Repeat("x\n", 1100), "pub q --print-ids").out)
	for _, state := range []string{"ready", "cancelled"} {
		rows := strings.Split(strings.TrimSpace(b.exec("", "jobs search q --limit 2000 --state "+state).out), "\n")
		for i, row := range rows {
			if len(rows) != len(ids) || !strings.Contains(row, ids[len(ids)-1-i]) {
				t.Fatalf("%s: row %d of %d is %q", state, i, len(rows), row)
			}
		}
		b.exec("", "topics purge q")
	}
}
