//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/wire/api"
)

var (
	compactionMiB   = flag.Int("compaction.mib", 24, "MiB that pass through the queue of TestCompaction; from 1024 on, segments have their default size")
	compactionValue = flag.Int("compaction.value", 1024, "bytes of each of its jobs")
)

// compactionRun is a queue on three nodes, in which one job in a thousand is
// delayed for a year.
type compactionRun struct {
	*testCluster
	client  *client.Client
	jobs    int
	done    atomic.Int64
	mu      sync.Mutex
	delayed map[int]string // job ids
	kills   int            // that have met a compaction
}

func compactionValueOf(job int) string {
	return fmt.Sprintf("%010d", job) + strings.Repeat(string(rune('a'+job%26)), *compactionValue-10)
}

// Goal: one job in a thousand is delayed for a year. After a checkpoint, the
// segments of each node take less than three times their bytes and four
// segments. All of these jobs are intact after kills during compaction.
func TestCompaction(t *testing.T) {
	testtime.Slow(t, "three nodes take much data, and restart")
	t.Parallel()
	segment, full := 1<<20, *compactionMiB >= 1024
	if full {
		segment = 64 << 20
	}
	r := &compactionRun{testCluster: newTestCluster(t, nil), jobs: *compactionMiB << 20 / *compactionValue, delayed: map[int]string{}}
	r.flags = []string{"--retention-settled=true", "--retention-grace-ms=0", fmt.Sprint("--segment-max-bytes=", segment)}
	r.heal()
	r.healthy()
	r.pass(full)
	live := int64(len(r.delayed) * *compactionValue)
	limit := 3*live + 4*int64(segment)

	if full {
		time.Sleep(65 * time.Second) // two checkpoints
	} else {
		r.until("retention", func() bool { return r.kept() < len(r.delayed) + 2*segment / *compactionValue })
		for i := range r.nodes {
			r.checkpoint(i)
			r.until("a compaction", func() bool { return r.killIfCompacting(i, 200*time.Millisecond) || r.stored(i) < limit })
			r.healthy()
		}
	}
	for i := range r.nodes {
		var stored int64 // measured once: another compaction may begin
		r.until("the compaction", func() bool { stored = r.stored(i); return stored < limit || full })
		t.Logf("node %d has %d bytes of segments and indexes for %d live bytes, after %d kills during compactions", i+1, stored, live, r.kills)
		if stored >= limit {
			t.Errorf("that is more than %d", limit)
		}
	}

	r.checkDelayed()
	r.end(syscall.SIGKILL, r.healthy())
	r.checkDelayed() // in the files of another node
	if n := r.logged("diagnostic id"); n > 0 {
		t.Errorf("the nodes have logged %d damages", n)
	}
}

func (r *compactionRun) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// pass publishes all jobs, and waits until a worker has done those that are not
// delayed. With kills it ends each node twice meanwhile, during a compaction.
func (r *compactionRun) pass(kills bool) {
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	var err error
	r.client, err = client.Dial(ctx, client.Options{Addrs: r.addrs(), DialTimeout: time.Minute})
	r.check(err)
	r.t.Cleanup(func() { r.client.Close() })
	w, err := r.client.Worker(ctx, "jobs", client.WorkerOptions{Slots: 256})
	r.check(err)
	go w.Run(ctx, func(context.Context, *client.Delivery) error {
		r.done.Add(1)
		return nil
	})
	p, err := r.client.Producer(ctx, "jobs", client.ProducerOptions{})
	r.check(err)

	for job := range r.jobs {
		m := client.Message{Value: []byte(compactionValueOf(job))}
		if job%1000 == 500 {
			m.Delay = 365 * 24 * time.Hour
		}
		r.check(p.PublishAsync(ctx, m, func(res client.Result, err error) {
			if err != nil {
				r.t.Error(err)
			} else if m.Delay > 0 {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.delayed[job] = res.JobID()
			}
		}))
		if job%100 == 0 {
			r.until("the worker", func() bool { return (job-job/1000-int(r.done.Load()))**compactionValue < 64<<20 })
			if kills && job*7/r.jobs > r.kills {
				r.killIfCompacting(r.kills%3, 0)
			}
		}
	}
	r.check(p.Close(ctx))
	r.until("the last job", func() bool {
		q, err := r.client.Queue(ctx, "jobs")
		return err == nil && q.Ready+q.InFlight == 0
	})
}

// killIfCompacting looks for a compaction for some time. If it sees one, it
// kills the node and starts it again.
func (r *compactionRun) killIfCompacting(i int, d time.Duration) bool {
	for begin := time.Now(); ; time.Sleep(100 * time.Microsecond) {
		if found, _ := filepath.Glob(filepath.Join(r.dataDir(i), "topics/1/*", format.CompactedTemp)); len(found) > 0 {
			r.end(syscall.SIGKILL, i)
			r.start(i)
			r.kills++
			return true
		}
		if time.Since(begin) >= d {
			return false
		}
	}
}

func (r *compactionRun) admin() *admin.Client {
	a, err := admin.New(admin.Options{Addrs: []string{r.nodes[r.healthy()].admin}, RetryTimeout: time.Minute})
	r.check(err)
	return a
}

// checkpoint makes a node write one now, and not within 30 s. A leader does so
// for a backup.
func (r *compactionRun) checkpoint(i int) {
	r.until("a checkpoint of the leader", func() bool {
		if r.healthy() == i {
			_, err := r.admin().Backup().Begin(r.t.Context())
			return err == nil
		}
		r.admin().TransferLeader(r.t.Context(), uint16(i+1)) // it is repeated if it fails
		return false
	})
}

// kept returns how many jobs retention has not removed.
func (r *compactionRun) kept() (n int) {
	topic, err := r.admin().Topic(r.t.Context(), "jobs")
	r.check(err)
	for _, p := range topic.Items {
		n += int(p.Messages)
	}
	return n
}

// stored returns the bytes of a node's segments and indexes.
func (r *compactionRun) stored(i int) (n int64) {
	filepath.WalkDir(filepath.Join(r.dataDir(i), format.TopicsDir), func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			if info, err := e.Info(); err == nil {
				n += info.Size()
			}
		}
		return nil
	})
	return n
}

// checkDelayed looks each delayed job up by its id.
func (r *compactionRun) checkDelayed() {
	if want := (r.jobs + 499) / 1000; len(r.delayed) != want {
		r.t.Fatalf("%d of %d delayed jobs were published", len(r.delayed), want)
	}
	for job, id := range r.delayed {
		var got api.Job
		r.until("a lookup", func() bool {
			var err error
			got, err = r.client.Job(r.t.Context(), "jobs", id, client.JobOptions{})
			return err == nil
		})
		if got.State != api.JobDelayed || got.Value == nil || *got.Value != compactionValueOf(job) {
			r.t.Fatalf("job %d is not intact: %+v", job, got)
		}
	}
}
