//go:build linux || darwin

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

var (
	retentionFor   = flag.Duration("retention.for", time.Second, "how long TestRetention publishes; from 30m on it judges the bytes on disk")
	retentionKills = flag.Int("retention.kills", 1, "how often TestRetention kills the broker")
	retentionRate  = flag.Int("retention.rate", 400, "messages of 1 KiB that TestRetention publishes in a second")
)

const (
	burstsPerSecond = 4
	burstsPerMinute = 60 * burstsPerSecond
)

func retainedValue(n int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint32(nil, uint32(n)), 256)
}

// tally is a group that notes which messages it got.
type tally struct {
	pause sync.RWMutex // its handlers wait while this is locked

	mu   sync.Mutex
	seen []bool
	left int
}

func (g *tally) handle(_ context.Context, d *client.Delivery) error {
	g.pause.RLock()
	defer g.pause.RUnlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := int(binary.BigEndian.Uint32(d.Value)); bytes.Equal(d.Value, retainedValue(n)) && !g.seen[n] {
		g.seen[n], g.left = true, g.left-1
	}
	return nil
}

func (g *tally) hasAll() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.left == 0
}

// retentionRun is a broker with retention_settled, and its clients.
type retentionRun struct {
	*testing.T
	dir   string
	p     *process
	sizes []int64 // of the data directory, every 5 s
}

func (r *retentionRun) start(clientAddr, adminAddr string) {
	r.p = start(r.T, "--data-dir", r.dir, "--listen-client", clientAddr, "--listen-admin", adminAddr, "--retention-settled=true", "--retention-grace-ms=1000")
}

func (r *retentionRun) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *retentionRun) await(what string, done func() bool) {
	r.Helper()
	for end := time.Now().Add(3 * time.Minute); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			r.Fatalf("waited in vain until %s", what)
		}
	}
}

// size returns the bytes below a directory. Files may vanish meanwhile.
func (r *retentionRun) size(dir string) (sum int64) {
	filepath.Walk(filepath.Join(r.dir, dir), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// Goal: with retention_settled, a broker that is killed again and again gives
// every message to two groups, of which one stands still for a third of each
// minute. The bytes on its disk stay flat, and in the end the topic is empty.
func TestRetention(t *testing.T) {
	testtime.Heavy(t)
	t.Parallel()
	r, ctx := &retentionRun{T: t, dir: t.TempDir()}, t.Context()
	r.start(testkit.FreeAddr(t), testkit.FreeAddr(t))
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{r.p.client}, DialTimeout: time.Minute})
	r.must(err)
	defer cl.Close()
	producer, err := cl.Producer(ctx, "kept", client.ProducerOptions{})
	r.must(err)
	bursts, each := int(retentionFor.Seconds()*burstsPerSecond), *retentionRate/burstsPerSecond
	var groups []*tally
	for _, name := range []string{"slow", "fast"} {
		c, err := cl.Consumer(ctx, "kept", name, client.ConsumerOptions{})
		r.must(err)
		g := &tally{seen: make([]bool, bursts*each), left: bursts * each}
		groups = append(groups, g)
		go c.Run(ctx, g.handle)
	}
	r.publish(producer, groups[0], bursts, each)
	r.must(producer.Close(ctx))
	r.await("both groups have every message", func() bool { return groups[0].hasAll() && groups[1].hasAll() })
	r.await("the topic is empty", func() bool { return len(slices.Concat(r.p.log("kept")...)) == 0 })
	if *retentionFor >= time.Minute { // it takes a checkpoint
		r.await("no segment is left", func() bool { return r.size("topics") == 0 })
	}
	t.Logf("both groups got all %d messages over %d kills; %d bytes of segments are left", bursts*each, *retentionKills, r.size("topics"))
	if *retentionFor >= 30*time.Minute {
		r.judgeSizes()
	}
}

func (r *retentionRun) publish(producer *client.Producer, slow *tally, bursts, each int) {
	kills := rand.New(rand.NewPCG(1, 0)).Perm(bursts)[:*retentionKills]
	tick := time.NewTicker(time.Second / burstsPerSecond)
	defer tick.Stop()
	for i := range bursts {
		<-tick.C
		if i%burstsPerMinute == 0 {
			r.Logf("minute %d: %d MiB published, %d MiB on disk, %d MiB of them segments", i/burstsPerMinute, i*each>>10, r.size("")>>20, r.size("topics")>>20)
			slow.pause.Lock()
			time.AfterFunc(min(*retentionFor, 20*time.Second), slow.pause.Unlock)
		}
		if i%(5*burstsPerSecond) == 0 {
			r.sizes = append(r.sizes, r.size(""))
		}
		for n := range each { // one that fails is missed by the groups
			r.must(producer.PublishAsync(r.Context(), client.Message{Value: retainedValue(i*each + n)}, func(client.Result, error) {}))
		}
		if slices.Contains(kills, i) {
			r.Logf("second %d: kill", i/burstsPerSecond)
			r.p.kill()
			r.start(r.p.client, r.p.admin)
		}
	}
}

// judgeSizes compares the thirds of the run. In the first one the journal gets
// its files, so it may be smaller.
func (r *retentionRun) judgeSizes() {
	var means [3]int64
	n := len(r.sizes) / 3
	for i, size := range r.sizes[:3*n] {
		means[i/n] += size / int64(n)
	}
	third := int64(retentionFor.Seconds()) / 3 * int64(*retentionRate) << 10
	r.Logf("each third published %d MiB; on disk were %d, %d and %d MiB on average, and %d MiB at most",
		third>>20, means[0]>>20, means[1]>>20, means[2]>>20, slices.Max(r.sizes)>>20)
	if means[2]-means[1] > third/10 {
		r.Error("the bytes on disk grow")
	}
}
