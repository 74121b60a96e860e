//go:build linux || darwin

package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

var (
	backupMiB  = flag.Int("backup.mib", 6, "MiB that the broker has before TestBackup backs it up")
	backupRate = flag.String("backup.rate", "", "its --rate, if not the default")
)

// Goal: mortarmq backs up real brokers, and what it restores serves.
func TestBackup(t *testing.T) {
	testtime.Slow(t, "it builds the command line, and moves much data")
	t.Parallel()
	tool := buildProgram(t, "../mortarmq")
	t.Run("UnderLoad", func(t *testing.T) { backupTest{t, tool}.underLoad() })
	t.Run("Metric", func(t *testing.T) { backupTest{t, tool}.metric() })
	t.Run("Cluster", func(t *testing.T) { backupTest{t, tool}.cluster() })
	t.Run("AcrossJoin", func(t *testing.T) { backupTest{t, tool}.acrossJoin() })
}

type backupTest struct {
	*testing.T
	tool string
}

func (t backupTest) check(err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

func (t backupTest) mortarmq(args ...string) {
	t.Helper()
	began := time.Now()
	out, err := exec.Command(t.tool, args...).CombinedOutput()
	t.Logf("%s, %.1f s: %s", args[0], time.Since(began).Seconds(), bytes.TrimSpace(out))
	t.check(err)
}

func (t backupTest) producer(addrs ...string) *client.Producer {
	c, err := client.Dial(t.Context(), client.Options{Addrs: addrs, DialTimeout: time.Minute})
	t.check(err)
	t.Cleanup(func() { c.Close() })
	p, err := c.Producer(t.Context(), "t", client.ProducerOptions{})
	t.check(err)
	return p
}

// fill publishes random messages of 16 KiB, and returns how many.
func (t backupTest) fill(mib int, addrs ...string) int {
	p, random := t.producer(addrs...), rand.NewChaCha8([32]byte{})
	for i := range 64 * mib {
		m := client.Message{Key: fmt.Append(nil, i), Value: make([]byte, 16<<10)}
		random.Read(m.Value)
		t.check(p.PublishAsync(t.Context(), m, func(_ client.Result, err error) {
			if err != nil {
				t.Error(err)
			}
		}))
	}
	t.check(p.Close(t.Context()))
	return 64 * mib
}

// sums returns a hash of all fields of each record, by partition.
func (t backupTest) sums(addrs ...string) (sums [4][][8]byte) {
	a, err := admin.New(admin.Options{Addrs: addrs, RetryTimeout: time.Minute})
	t.check(err)
	for o := (admin.TailOptions{Back: 1 << 62, Max: 1000}); ; {
		page, err := a.Tail(t.Context(), "t", o)
		if t.check(err); len(page.Items) == 0 {
			return sums
		}
		for _, r := range page.Items {
			value := r.Value
			r.Value = ""
			rest, err := json.Marshal(r)
			t.check(err)
			sum := sha256.Sum256(append(rest, value...))
			sums[r.Partition] = append(sums[r.Partition], [8]byte(sum[:]))
		}
		o.From = page.Next
	}
}

// backupLoad is 16 publishers that each wait for their answers.
type backupLoad struct {
	mu    sync.Mutex
	count int
	last  [4]uint64 // the highest acknowledged sequence of each partition
	stop  func()
}

func (t backupTest) load(p *client.Producer) *backupLoad {
	var stopped atomic.Bool
	var publishers sync.WaitGroup
	l := &backupLoad{stop: func() { stopped.Store(true); publishers.Wait() }}
	t.Cleanup(l.stop)
	for range 16 {
		publishers.Go(func() {
			for !stopped.Load() {
				r, err := p.Publish(t.Context(), client.Message{Value: make([]byte, 100)})
				if err != nil {
					t.Error(err)
					return
				}
				l.mu.Lock()
				l.count, l.last[r.Partition] = l.count+1, max(l.last[r.Partition], r.Sequence)
				l.mu.Unlock()
			}
		})
	}
	return l
}

// during returns the publishes per second while f runs, and what was
// acknowledged before.
func (l *backupLoad) during(f func()) (rate float64, before [4]uint64) {
	l.mu.Lock()
	began, count, before := time.Now(), l.count, l.last
	l.mu.Unlock()
	f()
	l.mu.Lock()
	defer l.mu.Unlock()
	return float64(l.count-count) / time.Since(began).Seconds(), before
}

func (t backupTest) underLoad() {
	top := t.TempDir()
	run := func(name string) *process {
		p := start(t.T, append(withPorts(top+name), "--storage-reserve", "0", "--segment-max-bytes", fmt.Sprint(min(1+*backupMiB/32, 64), "MiB"))...)
		p.serving()
		return p
	}
	old := run("/old")
	filled := t.fill(*backupMiB, old.client)
	args := []string{"backup", top + "/backup", "--admin", old.admin}
	if *backupRate != "" {
		args = append(args, "--rate", *backupRate)
	}
	load := t.load(t.producer(old.client))
	alone := func() { time.Sleep(time.Duration(*backupMiB) * 10 * time.Millisecond) } // only measures
	before, _ := load.during(alone)
	during, acknowledged := load.during(func() { t.mortarmq(args...) })
	after, _ := load.during(alone)
	load.stop()
	t.Logf("publishes per second: %.0f before, %.0f during, %.0f after the backup: slowed by %.1f%%", before, during, after, 100-200*during/(before+after))
	t.mortarmq("verify", top+"/backup")
	t.mortarmq("restore", top+"/backup", top+"/new")
	t.mortarmq("verify", top+"/new")
	restored := run("/new")
	want, got, records := t.sums(old.admin), t.sums(restored.admin), 0
	for p := range want {
		n := len(got[p])
		if records += n; uint64(n) < acknowledged[p] || n > len(want[p]) || !slices.Equal(got[p], want[p][:n]) {
			t.Fatalf("partition %d differs: %d of %d records, %d were acknowledged", p, n, len(want[p]), acknowledged[p])
		}
	}
	if t.Log(records, "records are equal"); records < filled {
		t.Fatal("published:", filled)
	}
	var same *process
	err := t.publishAcross(old, func() *process {
		t.mortarmq(args...) // fetches the rest
		t.mortarmq("restore", top+"/backup", top+"/same", "--same-cluster")
		same = run("/same")
		return same
	})
	if code, _ := client.CodeOf(err); code != wire.CodeSeqGap {
		t.Error("a producer did not learn of its lost message:", err)
	}
	if err := t.publishAcross(same, func() *process { return restored }); !errors.Is(err, client.ErrTopicReplaced) {
		t.Error("a client did not notice the new cluster:", err)
	}
	restored.kill()
}

// publishAcross returns the outcome of a publish that is under way when one
// broker takes the place of another. The producer must work after that.
func (t backupTest) publishAcross(from *process, restore func() *process) error {
	sent, replaced := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(sent); <-replaced })
	front := newProxy(t.T, func() (toBroker, toClient func([]byte)) {
		var seen []byte
		return func(b []byte) {
			if seen = append(seen, b...); bytes.Contains(seen, []byte("under way")) {
				hold()
			}
		}, func([]byte) {}
	})
	front.target.Store(&from.client)
	p := t.producer(front.addr())
	publish := func(value string) error {
		_, err := p.Publish(t.Context(), client.Message{Key: []byte("k"), Value: []byte(value)})
		return err
	}
	t.check(publish("before the backup"))
	to := restore()
	t.check(publish("after the backup"))
	outcome := make(chan error, 1)
	go func() { outcome <- publish("under way") }()
	<-sent
	front.target.Store(&to.client)
	from.kill()
	close(replaced)
	err := <-outcome
	t.check(publish("later"))
	return err
}

// cluster follows the runbook: three nodes are lost, and made from a backup.
func (t backupTest) cluster() {
	c, dir := newTestCluster(t.T, nil), t.TempDir()
	admins := func() []string { return []string{c.nodes[0].admin, c.nodes[1].admin, c.nodes[2].admin} }
	c.heal()
	t.fill(1, c.addrs()...)
	c.healthy()
	t.mortarmq("backup", dir, "--admin", strings.Join(admins(), ","))
	want := t.sums(admins()...)
	for i := range c.nodes {
		c.wipe(i)
	}
	t.mortarmq("restore", dir, c.dataDir(0))
	for _, i := range []int{1, 2} {
		t.check(os.CopyFS(c.dataDir(i), os.DirFS(c.dataDir(0))))
	}
	for i := range c.nodes {
		c.start(i, "--grow-to-cluster")
	}
	c.healthy()
	if got := t.sums(admins()...); !slices.EqualFunc(got[:], want[:], slices.Equal) {
		t.Error("the records differ")
	}
	t.fill(1, c.addrs()...)
	c.end(syscall.SIGKILL, 0, 1, 2)
}

// metric: only a backup that is complete sets the time of the last one, and a
// restart keeps it.
func (t backupTest) metric() {
	last := func(p *process) float64 {
		p.serving()
		resp, err := http.Get("http://" + p.admin + "/metrics")
		t.check(err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		t.check(err)
		_, value, _ := strings.Cut(string(text), "\nmortarmq_backup_last_success_timestamp_seconds ")
		var at float64
		_, err = fmt.Sscan(value, &at)
		t.check(err)
		return at
	}
	data, backup := t.TempDir(), t.TempDir()
	p, other := start(t.T, withPorts(data)...), start(t.T, withPorts(t.TempDir())...)
	p.serving()
	began := float64(time.Now().Unix())
	t.mortarmq("backup", backup, "--admin", p.admin)
	at := last(p)
	if at < began || at > float64(time.Now().Unix()) {
		t.Errorf("the backup began at %f, and the metric is %f", began, at)
	}

	// This one begins and ends, and is refused in between.
	other.serving()
	out, _ := exec.Command(t.tool, "backup", backup, "--admin", other.admin).CombinedOutput()
	if got := last(other); got != 0 || !bytes.Contains(out, []byte("is of the cluster")) {
		t.Errorf("the metric is %f after: %s", got, out)
	}

	p.kill()
	if got := last(start(t.T, withPorts(data)...)); got != at {
		t.Errorf("the metric was %f, and is %f after a restart", at, got)
	}
}
