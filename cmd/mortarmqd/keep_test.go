//go:build linux || darwin

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: with real brokers and real `sub --exec`, a job runs once although
// members join and leaders change, and a group takes more than 10 members.
func TestRunningJobsAreKept(t *testing.T) {
	testtime.Slow(t, "it builds a program, and outlasts a revoke")
	t.Parallel()
	tool := filepath.Join(t.TempDir(), "mortarmq")
	if out, err := exec.Command("go", "build", "-ldflags=-s", "-o", tool, "../mortarmq").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	alone := func(t *testing.T) *jobSite {
		t.Parallel()
		p := start(t, "--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--storage-reserve", "0%")
		p.serving()
		return &jobSite{t: t, tool: tool, dir: t.TempDir(), addr: p.client, admin: p.admin}
	}

	t.Run("SecondWorker", func(t *testing.T) {
		s := alone(t)
		s.begin(4)
		s.worker()
		s.until("a rebalance", func() bool { return strings.Contains(s.run("", "groups", "list"), "rebalancing") })
		time.Sleep(11 * time.Second) // longer than a revoke of any other member lasts
		s.finish(4)
		s.until("the move", func() bool { return strings.Contains(s.run("", "groups", "list"), "stable") })
	})

	t.Run("NewLeaders", func(t *testing.T) {
		t.Parallel()
		c := newTestCluster(t, nil)
		s := &jobSite{t: t, tool: tool, dir: t.TempDir(), addr: strings.Join(c.addrs(), ",")}
		var admins []string
		for i := range c.nodes {
			c.start(i)
			admins = append(admins, c.nodes[i].admin)
		}
		s.admin = strings.Join(admins, ",")
		c.healthy()
		s.begin(1)
		s.worker() // it would get the job if the first one lost it
		for range 3 {
			c.transfer()
		}
		c.end(syscall.SIGKILL, c.healthy())
		s.finish(1)
	})

	t.Run("EleventhWorker", func(t *testing.T) {
		s := alone(t)
		s.begin(1)
		var last *testkit.Buffer
		for range 10 {
			last = s.worker()
		}
		s.until("10 members without a partition", func() bool { return strings.Count(s.run("", "groups", "describe", "g"), "\t-1\t") == 10 })
		s.until("the hint", func() bool { return strings.Contains(last.String(), "use mortarmq work") })
		s.finish(1)
	})
}

// jobSite runs jobs that note their start and their end in files, and last
// until the file "go" exists.
type jobSite struct {
	t           *testing.T
	tool, dir   string
	addr, admin string
}

const waitingJob = `job="$MORTARMQ_PARTITION:$MORTARMQ_ATTEMPT"; echo $job >>started
while [ -e started ] && [ ! -e go ]; do sleep 0.1; done; echo $job >>ended`

func (s *jobSite) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.tool, args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "MORTARMQ_ADDR="+s.addr, "MORTARMQ_ADMIN="+s.admin)
	cmd.WaitDelay = time.Second
	return cmd
}

func (s *jobSite) run(input string, args ...string) string {
	s.t.Helper()
	cmd := s.command(s.t.Context(), args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%v: %v: %s", args, err, out)
	}
	return string(out)
}

// worker starts a member, and returns its standard error.
func (s *jobSite) worker() *testkit.Buffer {
	var errs testkit.Buffer
	cmd := s.command(s.t.Context(), "sub", "jobs", "--group", "g", "--exec", waitingJob)
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { cmd.Wait() })
	return &errs
}

// begin starts a worker, and lets it begin a job in each partition.
func (s *jobSite) begin(partitions int) {
	s.run("", "topics", "create", "jobs", "--partitions", strconv.Itoa(partitions))
	for p := range partitions {
		key := "k"
		for int(wire.Partition([]byte(key), uint16(partitions))) != p {
			key += "k"
		}
		s.run("job\n", "pub", "jobs", "--key", key)
	}
	s.worker()
	s.until("all jobs run", func() bool { return len(s.notes("started")) == partitions })
}

// finish lets the jobs end, and checks that each ran once, as attempt 1.
func (s *jobSite) finish(jobs int) {
	if err := os.WriteFile(filepath.Join(s.dir, "go"), nil, 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.until("no lag", func() bool {
		out, _ := s.command(s.t.Context(), "groups", "list").Output() // there may be no leader yet
		return strings.HasPrefix(string(out), "g\tjobs\t0\t")
	})
	want := []string{"0:1", "1:1", "2:1", "3:1"}[:jobs]
	if started, ended := s.notes("started"), s.notes("ended"); !slices.Equal(started, want) || !slices.Equal(ended, want) {
		s.t.Errorf("as partition:attempt, %v were started and %v ended; want %v", started, ended, want)
	}
}

func (s *jobSite) notes(name string) []string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name)) // it is missing until the first note
	return slices.Sorted(strings.FieldsSeq(string(text)))
}

func (s *jobSite) until(what string, done func() bool) {
	s.t.Helper()
	(&testCluster{t: s.t}).until(what, done)
}
