//go:build linux || darwin

package broker_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

var churnQueues = flag.Int("churn.queues", 100, "how many queues TestQueueChurn makes; beyond 32767 their ids come back")

// Goal: queues are made, used and deleted one after the other, for ever. Once
// all topic ids were given, neither memory nor disk grow. The times are
// printed.
func TestQueueChurn(t *testing.T) {
	const rounds = 10
	dir, ctx := t.TempDir(), t.Context()
	c, _ := openOnDisk(t, dir, map[string]string{})
	var heapThen, diskThen int64
	for round, made := 1, 0; round <= rounds; round++ {
		began, before := time.Now(), made
		for ; made < *churnQueues*round/rounds; made++ {
			name := fmt.Sprint("queue", made)
			_, err := c.DeclareQueue(ctx, name, client.QueueOptions{})
			must(t, err)
			p, err := c.Producer(ctx, name, client.ProducerOptions{})
			must(t, err)
			_, err = p.Publish(ctx, client.Message{Value: []byte(name)})
			must(t, err)
			must(t, p.Close(ctx))
			jobs, err := c.Receive(ctx, name, client.ReceiveOptions{Max: 2})
			if err != nil || len(jobs) != 1 || string(jobs[0].Value) != name {
				t.Fatalf("%s has %d jobs: %v", name, len(jobs), err)
			}
			must(t, c.Ack(ctx, jobs[0].Receipt))
			_, err = c.DeleteTopic(ctx, name)
			must(t, err)
		}
		each := time.Since(began) / time.Duration(max(1, made-before))

		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		// The journal has a bound of its own, and fills it by chance.
		heap, disk := int64(m.HeapAlloc), bytesIn(dir)-bytesIn(filepath.Join(dir, "journal"))
		dirs, _ := os.ReadDir(filepath.Join(dir, "topics"))
		t.Logf("%6d queues: %5d us each, heap %5.1f MiB, %5.1f MiB of files and %3d MiB of journal, %d directories",
			made, each.Microseconds(), float64(heap)/(1<<20), float64(disk)/(1<<20), (bytesIn(dir)-disk)>>20, len(dirs))

		// Group ids wrap last, and their tables grow until then.
		switch {
		case made <= 2*wire.MaxTopicPairs:
		case heapThen == 0:
			heapThen, diskThen = heap, disk
		case heap > heapThen*5/4+8<<20 || disk > diskThen*5/4+8<<20:
			t.Fatal("memory or disk grow")
		}
	}
}
