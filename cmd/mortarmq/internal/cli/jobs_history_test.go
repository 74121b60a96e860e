//go:build linux || darwin

package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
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

// Goal: a rerun has the arguments of the publish, whatever a restart has made
// of them.
func TestRerunAfterRestart(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.prints("topics create q --queue --set history_ms=1d", exitOK)
	id := strings.TrimSpace(b.exec("1\n", "pub q --print-ids").out)
	w := b.newWorker()
	changeWorkflow(t, w, w.take("q", 1)[0], workflowRequest{Action: wire.WorkflowRestart, Value: []byte("2")})
	restarted, err := w.Receive(t.Context(), "q", client.ReceiveOptions{Wait: time.Minute, WorkflowLevel: wire.LevelFinalFailures})
	b.check(err)
	b.check(w.Ack(t.Context(), restarted[0].Receipt))

	b.prints("jobs show q "+id, exitOK, "value\t2")
	b.prints("jobs rerun q "+id, exitOK)
	b.prints("jobs rerun q --state done --count 1", exitOK)
	if again := w.take("q", 3); len(again) != 2 || string(again[0].Value) != "1" || string(again[1].Value) != "1" {
		t.Errorf("the reruns are %+v", again)
	}
}

// Goal: a rerun by filters publishes each selected job once, over several
// pages, and nothing without their number.
func TestRerunOfManyJobs(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.prints("topics create q --queue --set history_ms=1d --set retention_grace_ms=0", exitOK)
	b.prints("topics create plain --queue", exitOK)
	var values []string
	for i := range 120 {
		values = append(values, fmt.Sprintf("%03d", i))
	}
	b.exec(strings.Join(values, "\n"), "pub q --task mail")
	b.exec("other\n", "pub q --task charge")
	large := strings.TrimSpace(b.exec(strings.Repeat("x", 500<<10), "pub q --task mail --key large --print-ids").out)
	w := b.newWorker()
	for _, job := range w.take("q", 200) {
		b.check(w.Ack(t.Context(), job.Receipt))
	}
	b.eventually("jobs show q "+large, "value_cut")
	b.exec("living\n", "pub q --task mail --delay 1h")

	b.steps([]step{
		{"jobs rerun q", exitUsage, "name one job"},
		{"jobs rerun q --task mail", exitUsage, "--count 121"},
		{"jobs rerun q --task mail --count 120", exitUsage, "none was changed"},
		{"jobs rerun q --state ready --count 1", exitUsage, "done, dead, cancelled"},
		{"jobs rerun plain --task mail --dry-run", exitUsage, "set history_ms"},
		{"jobs rerun q --key large --dry-run", exitOK, "1"},
		{"jobs rerun q --task mail --count 121", exitRefused, "refused 1 job; the first is job " + large},
	})
	var got []string
	for _, job := range w.take("q", 200) {
		got = append(got, string(job.Value))
	}
	slices.Sort(got)
	if !slices.Equal(got, values) {
		t.Errorf("the reruns have %q", got)
	}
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
