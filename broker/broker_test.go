//go:build linux || darwin

package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	stdnet "net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit"
)

// Goal, invariant 2: no goroutine is left.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var quiet = slog.New(slog.DiscardHandler)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func open(t *testing.T, dir string, config map[string]string) *Broker {
	config["storage_reserve"], config["partition_default_count"] = "0", "1"
	b := must(Open(Options{Dir: dir, Config: config, Log: quiet}))
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// publish publishes a message, which must get the sequence.
func publish(t *testing.T, c *client.Client, sequence uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p := must(c.Producer(ctx, "t", client.ProducerOptions{}))
	if r := must(p.Publish(ctx, client.Message{Value: []byte("m")})); r.Sequence != sequence {
		t.Fatalf("sequence %d, want %d", r.Sequence, sequence)
	}
}

// Goal: the directory is locked until Close and keeps what was published.
// Clients in memory and at the port share one broker.
func TestReopenWithPorts(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir, map[string]string{})
	publish(t, must(b.Client()), 1)
	if _, err := Open(Options{Dir: dir, Log: quiet}); err == nil {
		t.Fatal("two brokers in one directory")
	}
	b.Close()
	if _, err := b.Client(); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	b = open(t, dir, map[string]string{"listen_client": "127.0.0.1:0", "listen_admin": "127.0.0.1:0"})
	defer must(stdnet.Dial("tcp", b.AdminAddr())).Close()
	outer := must(client.Dial(t.Context(), client.Options{Addrs: []string{b.ClientAddr()}}))
	defer outer.Close()
	inner := must(b.Dial(t.Context(), client.Options{}))
	defer inner.Close()
	publish(t, outer, 2)
	publish(t, inner, 3)
	b.Close() // with connections open
}

// Goal: Open says why it cannot start, also if recovery finds that out.
func TestRefused(t *testing.T) {
	used := t.TempDir()
	open(t, used, map[string]string{}).Close()
	for want, o := range map[string]Options{
		"either":                  {},
		"did you mean max_topics": {InMemory: true, Config: map[string]string{"max_topic": "1"}},
		"Options.Log":             {InMemory: true, Config: map[string]string{"log_level": "warn"}},
		"other machines":          {InMemory: true, Config: map[string]string{"listen_client": "0.0.0.0:0"}},
		"node 1":                  {Dir: used, Config: map[string]string{"node_id": "2"}},
	} {
		o.Log = quiet
		if _, err := Open(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// Goal: three embedded nodes are a cluster, and each one's client finds the
// leader.
func TestCluster(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	must(0, os.WriteFile(secret, []byte("a secret of some length"), 0o600))
	var addrs, peers []string
	for range 6 {
		addrs = append(addrs, testkit.FreeAddr(t))
	}
	for i := range 3 {
		peers = append(peers, fmt.Sprintf(`{"id":%d,"addr":%q,"client_addr":%q}`, i+1, addrs[i], addrs[3+i]))
	}
	var nodes []*Broker
	for i := range 3 {
		nodes = append(nodes, open(t, t.TempDir(), map[string]string{
			"node_id": fmt.Sprint(i + 1), "listen_peer": addrs[i], "listen_client": addrs[3+i],
			"peers": "[" + strings.Join(peers, ",") + "]", "cluster_secret_file": secret,
		}))
	}
	for i, b := range nodes {
		c := must(b.Dial(t.Context(), client.Options{DialTimeout: time.Minute}))
		publish(t, c, uint64(i+1))
		c.Close()
	}
}

// Goal: no broker starts in a backup, and the attempt leaves nothing there.
func TestBackupIsNoDataDirectory(t *testing.T) {
	whole := filepath.Join(t.TempDir(), "op-75")
	must(0, os.Mkdir(whole, 0o700))
	for entries, dir := range []string{whole + "/", filepath.Dir(whole)} {
		b, err := Open(Options{Dir: dir, Log: quiet})
		if err == nil {
			b.Close()
		}
		if !strings.Contains(fmt.Sprint(err), "mortarmq restore") || len(must(os.ReadDir(dir))) != entries {
			t.Errorf("%s: %v", dir, err)
		}
	}
}
