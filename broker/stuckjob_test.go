//go:build linux || darwin

package broker_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

var stuckMiB = flag.Int64("stuck.mib", 16, "how many MiB of jobs pass the stuck ones in TestStuckJobs")

// openOnDisk returns a broker with real files, and clients of both its ports.
func openOnDisk(t *testing.T, dir string, config map[string]string) (*client.Client, *admin.Client) {
	config["listen_admin"] = "127.0.0.1:0"
	b, err := broker.Open(broker.Options{Dir: dir, Config: config, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { must(t, b.Close()) })
	c, err := b.Client()
	must(t, err)
	a, err := admin.New(admin.Options{Addrs: []string{b.AdminAddr()}})
	must(t, err)
	return c, a
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bytesIn returns the size of the files below dir. Some may go meanwhile.
func bytesIn(dir string) (n int64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil
		}
		if info, err := e.Info(); err == nil {
			n += info.Size()
		}
		return nil
	})
	return n
}

// Goal: one job is delayed for 30 days and one fails for ever, while many
// others pass. Each keeps its own segment and no more, and the broker names the
// first.
func TestStuckJobs(t *testing.T) {
	const jobBytes, rounds, checkpointBytes = 32 << 10, 8, 256 << 20
	total := *stuckMiB << 20
	segment := min(total/16, 64<<20)
	dir, ctx := t.TempDir(), t.Context()
	c, a := openOnDisk(t, dir, map[string]string{
		"segment_max_bytes": strconv.FormatInt(segment, 10), "retention_grace_ms": "0", "retry_backoff_max_ms": "1000",
	})
	w, err := c.Worker(ctx, "jobs", client.WorkerOptions{Slots: 64})
	must(t, err)
	_, err = a.SetTopic(ctx, "jobs", admin.Changes{"delivery_max_attempts": "0"})
	must(t, err)
	p, err := c.Producer(ctx, "jobs", client.ProducerOptions{})
	must(t, err)

	var open sync.WaitGroup
	go w.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		if len(d.Value) != jobBytes {
			return errors.New("it fails for ever")
		}
		open.Done()
		return nil
	})

	stuck := map[int]client.Message{0: {Value: []byte("later"), Delay: client.MaxDelay}, 2: {Value: []byte("fails")}}
	job := client.Message{Value: make([]byte, jobBytes)}
	for round := range rounds {
		if m, ok := stuck[round]; ok {
			_, err := p.Publish(ctx, m)
			must(t, err)
		}
		for range total / rounds / jobBytes {
			open.Add(1)
			must(t, p.PublishAsync(ctx, job, nil))
		}
		must(t, p.Flush(ctx))
		open.Wait()

		// Files go with the next checkpoint.
		files := bytesIn(filepath.Join(dir, "topics"))
		t.Logf("%5d MiB have passed: %4d MiB in segments, %4d MiB in all files", total*int64(round+1)/rounds>>20, files>>20, bytesIn(dir)>>20)
		if files > 3*checkpointBytes+3*segment {
			t.Fatal("the segments grow")
		}
	}

	var kept api.TopicPartition
	for end := time.Now().Add(time.Minute); kept.Bytes == 0 || kept.Bytes > uint64(3*segment); time.Sleep(50 * time.Millisecond) {
		topic, err := a.Topic(ctx, "jobs")
		must(t, err)
		if kept = topic.Items[0]; time.Now().After(end) {
			t.Fatalf("the queue keeps more than three segments: %+v", kept)
		}
	}
	if got := fmt.Sprint(kept.HeldBy); got != "&{1 delayed }" {
		t.Fatalf("retention is held by %s", got)
	}
	t.Logf("the queue keeps %d MiB, with %d of %d jobs", kept.Bytes>>20, kept.Messages, kept.LastSeq)
}
