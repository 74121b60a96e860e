//go:build linux || darwin

package driver

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	stdnet "net"
	"testing"

	"go.uber.org/goleak"

	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal, invariant 3: no test leaves a goroutine behind.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// broker is a driver that runs.
type broker struct {
	*Driver
	t     *testing.T
	ended chan error
}

func openDriver(t *testing.T, dir string) *Driver {
	t.Helper()
	d, err := Open(Options{
		DataDir: dir, ListenClient: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler),
		Node: node.Config{
			NewClusterID: [16]byte{1}, Version: "test",
			Store: store.Options{NodeID: 1, JournalFileBytes: 4 << 20, ReservePercent: -1, ReserveBytes: -1},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d
}

func runDriver(t *testing.T, d *Driver) *broker {
	b := &broker{Driver: d, t: t, ended: make(chan error, 1)}
	go func() { b.ended <- d.Run(context.Background()) }()
	return b
}

// stopAndWait stops the driver and waits for its end.
func (b *broker) stopAndWait() {
	b.t.Helper()
	b.Stop()
	if err := <-b.ended; err != nil {
		b.t.Fatal(err)
	}
}

// testClient is a client that sends and reads frames by hand.
type testClient struct {
	stdnet.Conn
	t  *testing.T
	in *bufio.Reader
}

func (b *broker) dial() *testClient {
	b.t.Helper()
	c, err := stdnet.Dial("tcp", b.ClientAddr())
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { c.Close() })
	return &testClient{Conn: c, t: b.t, in: bufio.NewReader(c)}
}

// connected returns a client whose CONNECT was answered, and the answer.
func (b *broker) connected() (*testClient, wire.ConnectResult) {
	b.t.Helper()
	p := b.dial()
	p.send((&wire.Connect{ProtocolVersion: wire.Version, ClientFlags: wire.FlagConnectLeaderHint}).Append(nil))
	var res wire.ConnectResult
	if err := res.Decode(p.ok(wire.OpConnect), wire.FlagConnectLeaderHint); err != nil {
		b.t.Fatal(err)
	}
	return p, res
}

// declared returns a client that has declared the topic.
func (b *broker) declared() *testClient {
	b.t.Helper()
	p, _ := b.connected()
	p.send(declare())
	p.ok(wire.OpDeclare)
	return p
}

func (p *testClient) send(frame []byte) {
	p.t.Helper()
	if _, err := p.Write(frame); err != nil {
		p.t.Fatal(err)
	}
}

// ok reads the next frame, which must be OK to a request of that kind, and
// returns its result.
func (p *testClient) ok(o wire.Op) []byte {
	p.t.Helper()
	f, err := p.frame()
	if err != nil {
		p.t.Fatal(err)
	}
	var ok wire.OK
	if wire.Op(f[0]) != wire.OpOK {
		p.t.Fatalf("instead of OK to %v: %q", o, f)
	}
	if err := ok.Decode(f[1:]); err != nil || ok.RequestOp != o {
		p.t.Fatalf("instead of OK to %v: OK to %v, %v", o, ok.RequestOp, err)
	}
	return ok.Result
}

func (p *testClient) frame() ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(p.in, head[:]); err != nil {
		return nil, err
	}
	f := make([]byte, binary.BigEndian.Uint32(head[:]))
	_, err := io.ReadFull(p.in, f)
	return f, err
}

func ping() []byte { return (&wire.Ping{}).Append(nil) }

func declare() []byte { return (&wire.Declare{Topic: []byte("t"), PartitionCount: 1}).Append(nil) }

func publish() []byte { return (&wire.Pub{TopicID: 1, Value: []byte("m")}).Append(nil) }
