//go:build linux || darwin

package compat

import (
	"regexp"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
)

// resultsKept is the highest keep_finished_ms.
const resultsKept = 400 * 24 * time.Hour

// fillJobs is the part of fill that needs format version 5.
func (o operator) fillJobs(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()

	// A job with a name and a result, and one that has replaced another.
	do("", "topics create reports@ --queue --set retention_settled=false --set keep_finished_ms="+resultsKept.String())
	do("", "topics create ids@ --partitions 1")
	do(do("r1\n", "pub reports@ --name finished --print-ids"), "pub ids@")
	if err := w.AckResult(o.t.Context(), w.receive("reports", "", "r1/1")[0].Receipt, []byte("42")); err != nil {
		o.t.Fatal(err)
	}
	do("plain\n", "pub reports@")
	do("r2\n", "pub reports@ --name waiting")
	do("r3\n", "pub reports@ --name waiting --replace --priority high")

	// Neither schedule makes a job when its data is opened years later.
	do("", "topics create timers@ --queue --set retention_settled=false")
	o.do("", "schedules set timers%s paused --cron @yearly --tz Europe/Berlin --value tick --key clock", tag)
	do("", "schedules pause timers@ paused")
	do("", "schedules run timers@ paused")
	do("", "schedules set timers@ rare --every 400d --missed skip")
}

// finishJobs fails unless the result, the name, the priority and the schedule
// that fillJobs has left still work.
func (o operator) finishJobs(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()

	// A result expires by the wall clock, also in frozen data.
	shown := do("", "jobs show reports@ "+do("", "tail ids@ --from earliest --follow=false"))
	published, err := time.Parse(time.RFC3339, regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+`).FindString(shown))
	if err != nil {
		o.t.Fatal(shown, err)
	}
	if time.Since(published) < resultsKept-time.Hour {
		says(o.t, shown, "state\tdone\n", "result\t42\n")
	}

	do("r4\n", "pub reports@ --name waiting") // the name is taken
	w.ack(w.receive("reports", "", "r3/1", "plain/1")...)

	w.ack(w.receive("timers", "", "tick/1")...)
	do("", "schedules run timers@ paused")
	w.ack(w.receive("timers", "", "tick/1")...)
}

// Goal: the data that the next release will freeze can be made and opened.
func TestStoredOfThisTree(t *testing.T) {
	testtime.Slow(t, "it starts many brokers")
	now := currentPrograms(t)
	t.Parallel()
	dir, backup, restored := t.TempDir(), t.TempDir(), t.TempDir()
	backedUp, killed := now.store(t, format.Newest, dir, backup)
	goOn(t, now, dir, "a killed node", killed, format.Newest)
	now.must(t, "mortarmq restore --same-cluster "+backup+" "+restored)
	goOn(t, now, restored, "a backup", backedUp, format.Newest)
}
