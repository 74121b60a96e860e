//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// .ci/clients sets these, and has the flags for the full size. A peer is a
// program that uses a client library. It finds the broker in MORTARMQ_URL, and
// takes one of these:
//
//	diary QUEUE FILE SLOTS LEASE_MS  works as runWorker does
//	echo QUEUE                       returns each job, JSON parsed and encoded
//	publish QUEUE                    publishes samples, and prints the job ids
//
// A job of diary may end in a word: "retry" fails its first delivery before the
// start, and "result" and "reject" end it with its own text.
var peerCommands = map[string]*string{
	"python":     flag.String("clients.python", "", "the command of the peer in Python"),
	"typescript": flag.String("clients.typescript", "", "the command of the peer in TypeScript"),
}

// samples are the values that every language publishes. The last is JSON.
var samples = []string{
	allBytes(),
	"grüße 🧱",
	`{"max":18446744073709551615,"min":-9223372036854775808,"odd":9007199254740993}`,
}

func allBytes() string {
	b := make([]byte, 256)
	for i := range b {
		b[i] = byte(i)
	}
	return string(b)
}

func needPeers(t *testing.T) {
	for language, command := range peerCommands {
		if *command == "" {
			t.Skipf("it needs -clients.%s, which .ci/clients sets", language)
		}
	}
}

func peerCommand(language, url string, args ...string) *exec.Cmd {
	words := append(strings.Fields(*peerCommands[language]), args...)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = append(os.Environ(), "MORTARMQ_URL="+url)
	return cmd
}

// startPeer runs a worker. Its stop sends SIGTERM, and wants the exit code 0.
func startPeer(t *testing.T, language, url string, args ...string) (cmd *exec.Cmd, stop func()) {
	var log testkit.Buffer
	cmd = peerCommand(language, url, args...)
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s worker %d: %s", language, cmd.Process.Pid, log.String())
		}
	})
	return cmd, func() {
		cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s worker %d after SIGTERM: %v", language, cmd.Process.Pid, err)
		}
	}
}

// Goal: with workers in Python and TypeScript, over a kill of the leader, a
// rolling restart and transfers, no job is lost and none starts twice.
func TestClientsOutlastBrokers(t *testing.T) {
	needPeers(t)
	p := newEmptyPlant(t, 0, "--listen-http", "127.0.0.1:0")
	r := newHTTPRecorder(t)
	p.onPublish = r.publish
	var urls []string
	for i := range p.httpAddrs {
		urls = append(urls, r.listen(&p.httpAddrs[i]))
	}

	languages := map[int]string{} // by process id
	var stops []func()
	for language := range peerCommands {
		for i := range *workersCount {
			// Each node is the first choice of some workers.
			url := strings.Join(slices.Concat(urls[i%3:], urls[:i%3]), ",")
			cmd, stop := startPeer(t, language, url, "diary", "jobs", p.diary, strconv.Itoa(*workersSlots), fmt.Sprint(workersLease.Milliseconds()))
			languages[cmd.Process.Pid] = language
			p.workers, stops = append(p.workers, cmd), append(stops, stop)
		}
	}
	p.until("all workers ask for jobs", func() bool {
		var q struct{ Receives int }
		return p.ask(p.healthy(), "GET", "/v1/queues/jobs", &q) && q.Receives >= len(p.workers)
	})

	p.suffer(p.brokerFaults()...)
	for _, stop := range stops {
		stop()
	}
	p.judge()
	r.judge()

	diary, lines := p.readDiary(), map[string]int{}
	for pid, language := range languages {
		lines[language] += strings.Count(diary, fmt.Sprintf(" %d\n", pid))
	}
	for language, n := range lines {
		t.Logf("%s has run %d jobs", language, n/2)
		if n == 0 {
			t.Errorf("%s was not tested", language)
		}
	}
}

// Goal: a job of any language is stored as the same bytes, and a worker of any
// language gets it, and returns it as its result, unchanged.
func TestClientsShareJobs(t *testing.T) {
	needPeers(t)
	broker := start(t, "--data-dir", t.TempDir(), "--storage-reserve", "0%",
		"--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--listen-http", "127.0.0.1:0")
	broker.serving()
	url := "http://" + broker.http
	c := newWorkshop(t, broker.client).dial()
	languages := []string{"go", "python", "typescript"}

	for _, worker := range languages {
		t.Run("worker in "+worker, func(t *testing.T) {
			queue := worker
			if _, err := c.DeclareQueue(t.Context(), queue, client.QueueOptions{}); err != nil {
				t.Fatal(err)
			}
			jobs := map[string][]string{}
			for _, publisher := range languages {
				jobs[publisher] = publishSamples(t, c, publisher, url, queue)
			}
			if worker == "go" {
				startEcho(t, c, queue)
			} else {
				startPeer(t, worker, url, "echo", queue)
			}
			for publisher, ids := range jobs {
				for i, id := range ids {
					checkEcho(t, c, queue, id, publisher, samples[i])
				}
			}
		})
	}
}

func publishSamples(t *testing.T, c *client.Client, language, url, queue string) (ids []string) {
	if language != "go" {
		out, err := peerCommand(language, url, "publish", queue).CombinedOutput()
		if ids = strings.Fields(string(out)); err != nil || len(ids) != len(samples) {
			t.Fatalf("%s: %v: %s", language, err, out)
		}
		return ids
	}
	p, err := c.Producer(t.Context(), queue, client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close(t.Context())
	for i, value := range samples {
		m := client.Message{Key: []byte("k"), Value: []byte(value), Priority: wire.PriorityHigh, Headers: client.Headers{{Name: "tenant", Value: "a"}}}
		if i == len(samples)-1 {
			m.Headers = append(m.Headers, client.Header{Name: "content-type", Value: "application/json"})
		}
		result, err := p.Publish(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, result.JobID())
	}
	return ids
}

func startEcho(t *testing.T, c *client.Client, queue string) {
	w, err := c.Worker(t.Context(), queue, client.WorkerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	go w.Run(t.Context(), func(_ context.Context, d *client.Delivery) error { return d.SetResult(d.Value) })
}

func checkEcho(t *testing.T, c *client.Client, queue, id, publisher, want string) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // only ends a test that hangs
	defer cancel()
	job, err := c.WaitJob(ctx, queue, id, client.JobOptions{})
	if err != nil {
		t.Fatal(err)
	}
	key, value, _ := job.Bytes()
	result, _ := job.ResultBytes()
	if string(value) != want || string(result) != want {
		t.Errorf("%s has published %q, and the result is %q; want %q. The error is %q", publisher, value, result, want, job.Error)
	}
	if string(key) != "k" || job.Priority != "high" || !slices.Contains(job.Headers, api.MakeHeader("tenant", []byte("a"))) {
		t.Errorf("%s has published %+v", publisher, job)
	}
}
