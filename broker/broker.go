//go:build linux || darwin || windows

package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/server"
)

// ErrClosed is the error of Client and Dial when the broker has ended.
var ErrClosed = errors.New("mortarmq: the broker has ended")

// Broker is a running embedded broker. Its methods may be called from any
// goroutine.
type Broker struct {
	server running
	nodes  []string // the client addresses of the cluster's nodes; empty for a single node
	done   chan struct{}
	err    error // why the broker has ended; set before done is closed

	closing context.Context // ends when Close is called, or the broker has ended
	cancel  context.CancelFunc
	stop    sync.Once

	mu     sync.Mutex
	client *client.Client
}

// running is the part of *server.Server that Broker uses. If Broker had a field
// of the concrete type, every importing package would compile all generic
// containers of the node again, which takes seconds.
type running interface {
	Run(context.Context) error
	Ready() <-chan struct{}
	Pipes() *pipe.Network
	ClientAddr() string
	AdminAddr() string
	HTTPAddr() string
	Stop()
	Close()
}

// Open starts a broker. A single node is ready to serve when Open returns. For
// a node of a cluster, Open does not wait until it is ready, because that
// depends on the other nodes.
func Open(o Options) (*Broker, error) {
	c, err := o.config()
	if err != nil {
		return nil, wrap(err)
	}
	b := &Broker{done: make(chan struct{})}
	if b.server, err = server.Open(c, o.server(c)); err != nil {
		return nil, wrap(err)
	}
	for _, p := range c.Peers {
		b.nodes = append(b.nodes, p.ClientAddr)
	}
	if own := c.Advertise.ClientAddr; own != "" && !slices.Contains(b.nodes, own) {
		b.nodes = append(b.nodes, own)
	}
	b.closing, b.cancel = context.WithCancel(context.Background())
	go b.run()
	if len(b.nodes) == 0 {
		select {
		case <-b.server.Ready():
		case <-b.done:
			return nil, b.err
		}
	}
	return b, nil
}

func (b *Broker) run() {
	defer close(b.done)
	b.err = wrap(b.server.Run(context.Background()))
	b.closeClient() // otherwise the client would wait forever for a broker that has failed
	b.server.Close()
}

// Client returns a client that the broker owns, the same one at every call. Do
// not close it, because it is closed with the broker. To set a token or other
// options, use Dial.
func (b *Broker) Client() (*client.Client, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var err error
	if b.client == nil {
		b.client, err = b.Dial(b.closing, client.Options{})
	}
	return b.client, err
}

// Dial returns a new client, which the caller must close. Dial overwrites
// o.Addrs and o.Network. The client of a single node uses no socket. The client
// of a cluster uses TCP, because any node may be the leader.
func (b *Broker) Dial(ctx context.Context, o client.Options) (*client.Client, error) {
	if b.closing.Err() != nil {
		return nil, ErrClosed
	}
	o.Addrs, o.Network = b.nodes, nil
	if pipes := b.server.Pipes(); len(b.nodes) == 0 {
		o.Addrs = []string{pipe.Addr}
		o.TLS, o.TLSFunc = nil, nil
		o.Network = func(wake func()) client.Network { return pipes.NewClient(wake) }
	}
	return client.Dial(ctx, o)
}

// ClientAddr returns the address of the client port, or "" if there is none.
func (b *Broker) ClientAddr() string { return b.server.ClientAddr() }

// AdminAddr returns the address of the admin port, or "" if there is none.
func (b *Broker) AdminAddr() string { return b.server.AdminAddr() }

// HTTPAddr returns the address of the HTTP port, or "" if there is none.
func (b *Broker) HTTPAddr() string { return b.server.HTTPAddr() }

// Done returns a channel that is closed when the broker has ended, either
// through Close or through an error that would make mortarmqd exit, such as a
// failed fsync. Close then returns that error.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Close closes the broker's own client, drains the other connections for at
// most 8 s, and releases the ports and the data directory. It may be called
// more than once.
func (b *Broker) Close() error {
	b.closeClient()
	b.stop.Do(b.server.Stop)
	<-b.done
	return b.err
}

func (b *Broker) closeClient() {
	b.cancel()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.client != nil {
		b.client.Close()
		b.client = nil
	}
}

func wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("mortarmq: %w", err)
}
