//go:build linux || darwin

package cli

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/node/driver"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
)

// newBroker starts a broker that accepts the tokens with the given digests, or
// any client if there are none.
func newBroker(t *testing.T, digests [][32]byte) *broker {
	t.Helper()
	return startBroker(t, session.Config{TokenDigests: digests}, op.Settings{DeliveryMaxAttempts: 2, RetryBackoffBaseMs: 100, PartitionDefaultCount: 2})
}

// newLeaseBroker starts a broker with leases of that length. The first failed
// delivery of a message makes it a dead letter.
func newLeaseBroker(t *testing.T, lease time.Duration) *broker {
	t.Helper()
	settings := op.Settings{DeliveryMaxAttempts: 1, RetryBackoffBaseMs: 10, PartitionDefaultCount: 2}
	return startBroker(t, session.Config{DeliveryLease: clock.Duration(lease.Milliseconds()) * clock.Millisecond}, settings)
}

// newMemoryBroker starts a broker that waits for no disk. It is for commands
// that give the broker only a second or two.
func newMemoryBroker(t *testing.T) *broker {
	t.Helper()
	m := brokertest.Start(t, "listen_client=127.0.0.1:0", "listen_admin=127.0.0.1:0")
	b := &broker{t: t, addr: m.ClientAddr(), admin: m.AdminAddr()}
	b.env = map[string]string{"MORTARMQ_ADDR": b.addr, "MORTARMQ_ADMIN": b.admin}
	return b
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
	o := testbroker.Options(t)
	o.DataDir, o.Node.Session, o.Node.Settings = dir, sessions, settings
	b, d := startNode(t, o)
	<-d.Ready()
	return b
}

// startNode starts a node with an admin port.
func startNode(t *testing.T, o driver.Options) (*broker, *driver.Driver) {
	t.Helper()
	port, err := admin.Bind("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d, stopNode := testbroker.Start(t, o)
	a := admin.Serve(port, "127.0.0.1:0", d, admin.Options{TokenDigests: o.Node.Session.TokenDigests})
	b := &broker{t: t, addr: d.ClientAddr(), admin: a.Addr(), dir: o.DataDir}
	b.env = map[string]string{"MORTARMQ_ADDR": b.addr, "MORTARMQ_ADMIN": b.admin}
	b.stop = sync.OnceFunc(func() {
		stopNode()
		a.Close()
	})
	t.Cleanup(b.stop)
	return b, d
}

// makeDeadLetters publishes values to a topic and rejects them in a group, so
// that each becomes a dead letter.
func (b *broker) makeDeadLetters(topic, group string, values ...string) {
	b.t.Helper()
	token := ""
	if b.env["MORTARMQ_TOKEN_FILE"] != "" {
		token = "secret"
	}
	c := testbroker.Dial(b.t, b.addr, token)
	defer c.Close()
	var messages []client.Message
	for _, v := range values {
		messages = append(messages, client.Message{Key: []byte("k"), Value: []byte(v)})
	}
	testbroker.Publish(b.t, c, topic, messages...)
	testbroker.Consume(b.t, c, topic, group, len(values), func(*client.Delivery) error { return client.Reject(errors.New("bad")) })
}
