//go:build linux || darwin

package cli

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/node/driver"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
)

// newBroker starts a broker that accepts the tokens with the given digests, or
// any client if there are none.
func newBroker(t *testing.T, digests [][32]byte) *broker {
	t.Helper()
	return startBroker(t, session.Config{TokenDigests: digests}, op.Settings{DeliveryMaxAttempts: 2, RetryBackoffBaseMs: 100, PartitionDefaultCount: 2})
}

// newShortLeaseBroker starts a broker with leases of half a second. The first
// failed delivery of a message makes it a dead letter.
func newShortLeaseBroker(t *testing.T) *broker {
	t.Helper()
	return startBroker(t, session.Config{DeliveryLease: 500 * clock.Millisecond}, op.Settings{DeliveryMaxAttempts: 1, RetryBackoffBaseMs: 10, PartitionDefaultCount: 2})
}

// startBroker starts a broker in this process and waits until it serves.
func startBroker(t *testing.T, sessions session.Config, settings op.Settings) *broker {
	t.Helper()
	return startBrokerIn(t, t.TempDir(), sessions, settings)
}

// reopenBroker starts a broker on a data directory that exists.
func reopenBroker(t *testing.T, dir string) *broker {
	t.Helper()
	return startBrokerIn(t, dir, session.Config{}, op.Settings{})
}

func startBrokerIn(t *testing.T, dir string, sessions session.Config, settings op.Settings) *broker {
	t.Helper()
	d, err := driver.Open(driver.Options{
		DataDir: dir, ListenClient: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler),
		Node: node.Config{
			NewClusterID: [16]byte{1}, Version: "test", Session: sessions, Settings: settings,
			Store: store.Options{NodeID: 1, JournalFileBytes: 4 << 20, ReservePercent: -1, ReserveBytes: -1},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	port, err := admin.Bind("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := admin.Serve(port, "127.0.0.1:0", d, admin.Options{TokenDigests: sessions.TokenDigests})
	ended := make(chan error, 1)
	go func() { ended <- d.Run(context.Background()) }()
	stop := sync.OnceFunc(func() {
		d.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		a.Close()
		d.Close()
	})
	t.Cleanup(stop)
	b := &broker{t: t, addr: d.ClientAddr(), admin: a.Addr(), dir: dir, stop: stop}
	b.env = map[string]string{"MORTARMQ_ADDR": b.addr, "MORTARMQ_ADMIN": b.admin}
	deadline := time.Now().Add(30 * time.Second)
	for code := -1; code != 0; _, code = b.run("topics list") {
		if time.Now().After(deadline) {
			t.Fatal("the broker does not serve")
		}
	}
	return b
}

// makeDeadLetters publishes values to a topic and rejects them in a group, so
// that each becomes a dead letter.
func (b *broker) makeDeadLetters(topic, group string, values ...string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	token := ""
	if b.env["MORTARMQ_TOKEN_FILE"] != "" {
		token = "secret"
	}
	c, err := client.Dial(ctx, client.Options{Addrs: []string{b.addr}, Token: token})
	if err != nil {
		b.t.Fatal(err)
	}
	defer c.Close()
	p, err := c.Producer(ctx, topic, client.ProducerOptions{})
	if err != nil {
		b.t.Fatal(err)
	}
	for _, v := range values {
		if _, err := p.Publish(ctx, client.Message{Key: []byte("k"), Value: []byte(v)}); err != nil {
			b.t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		b.t.Fatal(err)
	}
	cons, err := c.Consumer(ctx, topic, group, client.ConsumerOptions{})
	if err != nil {
		b.t.Fatal(err)
	}
	left := len(values)
	done := make(chan struct{})
	go func() {
		<-done
		cons.Stop(ctx)
	}()
	err = cons.Run(ctx, func(context.Context, *client.Delivery) error {
		if left--; left == 0 { // all messages have one key, so one handler gets them all
			close(done)
		}
		return client.Reject(errors.New("bad"))
	})
	if err != nil {
		b.t.Fatal(err)
	}
}
