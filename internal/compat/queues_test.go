//go:build linux || darwin

package compat

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// videoJobs is the number of jobs of 100 KiB that fill three segments.
const videoJobs = 25

// keep lets a queue keep its finished jobs, so that its state stays the same.
const keep = " --set retention_settled=false"

// fillQueues is the part of fill that needs format version 4. It leaves three
// jobs in flight for finishQueues, and their receipts in a topic.
func (o operator) fillQueues(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()

	// Key order. anna:1 is in flight and blocks two jobs, bert:2 has failed
	// once and blocks one, and the key cat is finished.
	do("", "topics create accounts@ --queue --order key --set max_blocked=100 --set attribute.team=billing"+keep)
	do("anna:a1\nbert:b1\nanna:a2\ncat:c1\nbert:b2\nanna:a3\nbert:b3\n", "pub accounts@ --key-separator :")
	first := w.receive("accounts", "", "a1/1", "b1/1", "c1/1")
	w.ack(first[1:]...)
	w.nack(w.receive("accounts", "", "b2/1")[0], client.NackOptions{HasDelay: true, Text: "try again"})

	// Message ids, a delayed job, and a second shared group with a lease.
	do("", "topics create mails@ --queue --set dedup_window_ms=7d --set delivery_max_attempts=0"+keep)
	do(mails, "pub mails@ --ndjson")
	w.ack(w.receive("mails", "", "m1/1", "m2/1")...)
	audited := w.receive("mails", "audit"+tag, "m1/1", "m2/1")
	w.ack(audited[0])
	do("", "topics create reminders@ --queue"+keep)
	do("late\n", "pub reminders@ --delay 30d")

	// A named dead-letter topic: one dead letter is redriven, and one stays.
	do("", "topics create failed@ --queue"+keep)
	do("", "topics create imports@ --queue --set dead_letter_topic=failed@"+keep)
	do("i1\ni2\n", "pub imports@")
	for _, job := range w.receive("imports", "", "i1/1", "i2/1") {
		w.nack(job, client.NackOptions{Reject: true, Text: "bad file"})
	}
	eventually(o.t, "dead letters", func() bool { return strings.Count(do("", "dlq list failed@ --named"), "\n") == 2 })
	do("", "dlq redrive failed@ --named --limit 1")

	// A gap: the first job is stuck, and retention removes the second segment.
	do("", "topics create videos@ --queue --set retention_settled=false --set retention_grace_ms=0")
	do("stuck\n", "pub videos@")
	stuck := w.receive("videos", "", "stuck/1")
	do(strings.Repeat("v", videoJobs*100<<10), "pub videos@ --size 102400")
	for left := videoJobs; left > 0; {
		jobs := w.lease("videos", "", patience)
		w.ack(jobs...)
		left -= len(jobs)
	}
	// Only now, because holes that are made between two acks may leave too few
	// records for a second copy to be worthwhile.
	do("", "topics set videos@ retention_settled=true")
	eventually(o.t, "a gap", func() bool {
		return strings.Count(do("", "tail videos@ --from earliest --follow=false"), "\n") <= videoJobs
	})

	do("", "topics create receipts@ --partitions 1")
	do(fmt.Sprintf("%s\n%s\n%s\n", first[0].Receipt, audited[1].Receipt, stuck[0].Receipt), "pub receipts@")
}

// mails is the input of a publisher that gives its messages ids.
const mails = `{"value": "m1", "id": "mail-1"}` + "\n" + `{"value": "m2", "id": "mail-2"}` + "\n"

// finishQueues works off what fillQueues has left. It fails unless the leases
// still run, their receipts are valid, and the jobs of each key come in order.
func (o operator) finishQueues(tag string) {
	o.t.Helper()
	do, w := o.tagged(tag), o.worker(tag)
	defer w.Close()

	w.ack(w.receive("accounts", "", "b2/2")...)
	w.ack(w.receive("accounts", "", "b3/1")...)
	w.receive("accounts", "")
	w.receive("mails", "audit"+tag)
	w.receive("videos", "")
	for _, receipt := range strings.Fields(do("", "tail receipts@ --from earliest --follow=false")) {
		w.ack(&client.Delivery{Receipt: client.Receipt(receipt)})
	}
	w.ack(w.receive("accounts", "", "a2/1")...)
	w.ack(w.receive("accounts", "", "a3/1")...)

	do(mails+`{"value": "m3", "id": "mail-3"}`, "pub mails@ --ndjson")
	w.ack(w.receive("mails", "", "m3/1")...)
	do("", "dlq redrive failed@ --named")
	w.ack(w.receive("imports", "", "i1/1", "i2/1")...)

	// Without the stuck job, retention goes past the gap.
	do("next\n", "pub videos@")
	w.receive("videos", "", "next/1")
	eventually(o.t, "retention", func() bool { return do("", "tail videos@ --from earliest --follow=false") == "next\n" })
}

// worker receives and settles single jobs of the queues with one tag.
type worker struct {
	*client.Client
	o   operator
	tag string
}

func (o operator) worker(tag string) worker {
	o.t.Helper()
	c, err := client.Dial(o.t.Context(), client.Options{Addrs: o.clients, DialTimeout: patience})
	if err != nil {
		o.t.Fatal(err)
	}
	return worker{c, o, tag}
}

// lease takes the jobs that are ready, with the longest lease.
func (w worker) lease(queue, group string, wait time.Duration) []*client.Delivery {
	w.o.t.Helper()
	jobs, err := w.Receive(w.o.t.Context(), queue+w.tag, client.ReceiveOptions{Group: group, Max: 100, Wait: wait, Lease: client.MaxLease})
	if err != nil {
		w.o.t.Fatal(queue, err)
	}
	return jobs
}

// receive leases jobs, and fails unless they are exactly those of want. Each is
// written as VALUE/ATTEMPT.
func (w worker) receive(queue, group string, want ...string) []*client.Delivery {
	w.o.t.Helper()
	var jobs []*client.Delivery
	if len(want) == 0 {
		jobs = w.lease(queue, group, 0)
	}
	for more := true; more && len(jobs) < len(want); {
		next := w.lease(queue, group, patience)
		jobs, more = append(jobs, next...), len(next) > 0
	}
	var got []string
	for _, job := range jobs {
		got = append(got, fmt.Sprintf("%s/%d", job.Value, job.Attempt))
	}
	if !slices.Equal(got, want) {
		w.o.t.Fatalf("%s%s delivers %q, want %q", queue, w.tag, got, want)
	}
	return jobs
}

func (w worker) ack(jobs ...*client.Delivery) {
	w.o.t.Helper()
	for _, job := range jobs {
		if err := w.Ack(w.o.t.Context(), job.Receipt); err != nil {
			w.o.t.Fatal(err)
		}
	}
}

func (w worker) nack(job *client.Delivery, opt client.NackOptions) {
	w.o.t.Helper()
	if err := w.Nack(w.o.t.Context(), job.Receipt, opt); err != nil {
		w.o.t.Fatal(err)
	}
}
