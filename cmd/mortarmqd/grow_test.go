//go:build linux || darwin

package main

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: copies of a single node's directory become a cluster, and one of its
// nodes a single node again, with every message. Neither happens without its
// flag, which is needed once.
func TestGrowAndShrink(t *testing.T) {
	testtime.Slow(t, "it starts several clusters")
	t.Parallel()
	c := newTestCluster(t, nil)
	var want []string
	publish := func(value string, addrs ...string) {
		cl, err := client.Dial(t.Context(), client.Options{Addrs: addrs, DialTimeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		p, err := cl.Producer(t.Context(), "t", client.ProducerOptions{})
		if err == nil {
			_, err = p.Publish(t.Context(), client.Message{Key: []byte("k"), Value: []byte(value)})
		}
		if want = append(want, value); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(args []string, text string) {
		if code, _, stderr := runMain(args...); code != 1 || !strings.Contains(lastLine(stderr), text) {
			t.Fatalf("%v: exit %d: %s", args, code, stderr)
		}
	}
	ports := []string{"--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0"}
	p := start(t, append(ports, "--data-dir", c.dataDir(0))...)
	publish("one", p.client)
	p.kill()
	for _, i := range []int{1, 2} {
		if err := os.CopyFS(c.dataDir(i), os.DirFS(c.dataDir(0))); err != nil {
			t.Fatal(err)
		}
	}
	refused(c.args(0), "--grow-to-cluster")
	for i := range c.nodes {
		c.start(i, "--grow-to-cluster")
	}
	publish("three", c.addrs()...)
	c.end(syscall.SIGKILL, c.healthy())
	c.heal()
	publish("after a failover", c.addrs()...)
	c.healthy()
	c.end(syscall.SIGKILL, 0, 1, 2)

	refused(append(c.args(0), "--grow-to-cluster", "--data-dir", c.dataDir(1)), "belong to node 2")
	refused(append(c.args(0), "--shrink-and-accept-data-loss"), "remove peers")
	alone := append(ports, "--data-dir", c.dataDir(2), "--node-id", "3")
	refused(append(alone, "--grow-to-cluster"), "set peers")
	refused(alone, "--shrink-and-accept-data-loss")
	p = start(t, append(alone, "--shrink-and-accept-data-loss")...)
	publish("one again", p.client)
	p.kill()
	refused(c.args(2), "belong to a single node")
	p = start(t, alone...)
	if got := p.contents("t"); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("%q, want %q", got, want)
	}
	p.kill()
}
