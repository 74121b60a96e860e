package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/propagation"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net/hostport"
)

// DefaultAddr is the address of a broker that runs on this machine with its
// default configuration.
const DefaultAddr = "127.0.0.1:7188"

// Options configure a Client. The zero value works: a zero field stands for its
// default.
type Options struct {
	// Addrs are the client addresses of the brokers as HOST:PORT. List all
	// nodes of a cluster: one address is enough to find the leader, but only
	// while that node runs. If the client cannot reach the leader's own
	// address, a follower relays the connection. When a response is a second
	// overdue, the client asks the other nodes whether there is a new leader.
	// If connecting has just been slow, it waits up to ConnectTimeout longer
	// before it asks. Default DefaultAddr.
	Addrs []string
	// Token authenticates the client. It has at most 65 535 bytes. Default
	// empty, for a broker without tokens.
	Token string
	// TokenFunc, if set, is used instead of Token. It is called for each new
	// connection, so a token can be replaced while the client runs. It blocks
	// the client until it returns. If it returns a token that is too long, the
	// previous token is used.
	TokenFunc func() string
	// TLS, if set, is used for every connection. &tls.Config{} trusts the
	// system's authorities. Without a ServerName a broker's certificate must
	// name the host that is dialed, which may be the leader's client_addr.
	// Default nil: no TLS.
	TLS *tls.Config
	// TLSFunc, if set, takes the place of TLS. It is called for each new
	// connection, on any goroutine, and must not return nil.
	TLSFunc func() *tls.Config

	// DialTimeout is how long Dial tries to connect, if its context does not
	// end before. Default 10 s.
	DialTimeout time.Duration
	// ConnectTimeout is how long one attempt to connect may take. Default 5 s.
	ConnectTimeout time.Duration
	// ResponseTimeout is how long the client waits for a response while no
	// bytes are sent or received. After that it reconnects. Default 20 s. A
	// large message gets 1 s more for each 64 KiB, up to 45 s in all. With the
	// default, a client that only publishes also tests its connection after 10
	// s of silence, and replaces a dead one within 2 s.
	ResponseTimeout time.Duration
	// Keepalive is how long the client may be silent before it sends a PING. It
	// must be below 45 s, after which a broker closes the connection. Default
	// 30 s.
	Keepalive time.Duration
	// BackoffBase is the pause before the first retry of a request or a
	// connection. The pause doubles with each retry, and half of it is random.
	// Default 20 ms.
	BackoffBase time.Duration
	// BackoffMax is the longest pause between retries. Default 2 s.
	BackoffMax time.Duration

	// MaxInFlight is how many publishes may be awaiting a response. Further
	// publishes wait in the buffer of their Producer. Default 896, at most 960.
	// While workers have many leased jobs, the effective limit may be as low as
	// 500, to leave room for lease renewals.
	MaxInFlight int

	// OnConnection, if set, is called when a connection is made (err is nil),
	// is lost, or could not be made. addr is the broker's address. The calls
	// are made one at a time, in order and in a separate goroutine, so they may
	// be late. They may block, and may call Close. If more than 64 calls are
	// queued, the oldest are dropped.
	OnConnection func(addr string, err error)

	// Network, if set, returns a transport that the client uses instead of TCP.
	// The transport calls wake when it has events to poll. Package broker sets
	// Network for clients in the broker's process.
	Network func(wake func()) Network

	// Seed makes backoffs and producer ids repeatable, for tests. Two clients
	// with the same seed would deduplicate each other's messages. Default 0: a
	// random seed.
	Seed uint64

	// Propagator carries trace context in headers, from the context of Publish
	// to that of the handler: for example otel.GetTextMapPropagator(). The
	// client starts no spans. Default nil: none is carried.
	Propagator propagation.TextMapPropagator

	// NoRejectRetired lets a client that has connected to a promoted standby
	// reconnect to the brokers that the standby replaced. It then only logs, to
	// slog.Default(), that the brokers' lineage (the id of their data's
	// history) has changed. By default it skips them, as if they were down.
	NoRejectRetired bool
}

// Format implements fmt.Formatter. It hides Token, so that the options can be
// logged.
func (o Options) Format(f fmt.State, verb rune) {
	if o.Token != "" {
		o.Token = "<hidden>"
	}
	type withMethods = Options
	type Options withMethods // a type without methods, so that Fprintf does not call Format again
	fmt.Fprintf(f, fmt.FormatString(f, verb), Options(o))
}

// Validate returns an error if Dial would reject the options.
func (o Options) Validate() error {
	if o.DialTimeout < 0 {
		return errors.New("mortarmq: DialTimeout is negative")
	}
	if (o.TLS != nil || o.TLSFunc != nil) && o.Network != nil {
		return errors.New("mortarmq: TLS is for TCP: set either TLS or Network")
	}
	for _, a := range o.Addrs {
		if err := hostport.Check(a); err != nil {
			return fmt.Errorf("mortarmq: Addrs: %w", err)
		}
	}
	c := o.core()
	if err := c.Validate(); err != nil {
		return errors.New("mortarmq: " + err.Error())
	}
	return nil
}

func (o Options) withDefaults() Options {
	if len(o.Addrs) == 0 {
		o.Addrs = []string{DefaultAddr}
	}
	if o.DialTimeout == 0 {
		o.DialTimeout = 10 * time.Second
	}
	return o
}

func (o Options) core() core.Options {
	o = o.withDefaults()
	return core.Options{
		Addrs: o.Addrs, Token: []byte(o.Token), Seed: o.Seed, LookoutAfter: core.UsualLookoutAfter,
		ConnectTimeout: clock.Duration(o.ConnectTimeout), ResponseTimeout: clock.Duration(o.ResponseTimeout),
		Keepalive: clock.Duration(o.Keepalive), BackoffBase: clock.Duration(o.BackoffBase),
		BackoffMax: clock.Duration(o.BackoffMax), MaxInFlight: o.MaxInFlight,
	}
}

// ProducerOptions configure a Producer. The zero value works: a zero field
// stands for its default.
type ProducerOptions struct {
	// MustExist makes Client.Producer fail with ErrNotFound if the topic does
	// not exist. By default the topic is created, with the broker's default
	// number of partitions.
	MustExist bool
	// Queue makes the topic a queue, as Client.DeclareQueue does. It excludes
	// MustExist.
	Queue bool
	// Plain publishes without deduplication. If the connection is lost before
	// the response, the publish fails with ErrOutcomeUnknown. By default it is
	// retried, and the broker stores it once. Plain also gives up ordering:
	// while the broker temporarily rejects a message, for example at a rate
	// limit, it may store messages that were sent later.
	Plain bool
	// ID is a fixed producer id, which lets a program repeat an interrupted
	// bulk load. If a Producer with the same ID publishes the same messages to
	// the same partitions in the same order, only the missing ones are stored.
	// So each message needs a key or a partition. A message that was stored
	// more than 1024 messages before the end of its partition fails with
	// SEQ_EXPIRED. A later success in that partition proves that it is stored.
	// If the broker rejects a message, all later messages to its partition
	// fail. Default 0: a new id.
	ID uint64
	// MaxBufferedMessages is how many messages the Producer accepts that have
	// no outcome yet. When there are so many, publishing waits. Default 16 384.
	MaxBufferedMessages int
	// MaxBufferedBytes is how many bytes of memory their keys and values may
	// take. One message is always accepted. Default 32 MiB.
	MaxBufferedBytes int
	// OnWait is called with the reason when the broker keeps rejecting the
	// publishes to a partition, for example because its disk is full. The
	// publishes are still retried. OnWait runs in a separate goroutine. Of the
	// reasons that arrive while it runs, only the last one is kept.
	OnWait func(reason error)
}

// Validate returns an error if Client.Producer would reject the options.
func (o ProducerOptions) Validate() error {
	if o.Plain && o.ID != 0 {
		return errors.New("mortarmq: Plain excludes ID")
	}
	if o.Queue && o.MustExist {
		return errors.New("mortarmq: Queue excludes MustExist")
	}
	if o.MaxBufferedMessages < 0 || o.MaxBufferedBytes < 0 {
		return errors.New("mortarmq: a bound of the producer's buffer is negative")
	}
	return nil
}

func (o ProducerOptions) withDefaults() ProducerOptions {
	if o.MaxBufferedMessages == 0 {
		o.MaxBufferedMessages = 16384
	}
	if o.MaxBufferedBytes == 0 {
		o.MaxBufferedBytes = 32 << 20
	}
	return o
}
