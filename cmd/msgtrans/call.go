package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/net/msgtrans"
	wire "github.com/mortarmq/mortarmq/wire/msgtrans"
)

// client holds the flags that the subcommands call and send share.
type client struct {
	fs       flagSet
	payload  *string
	size     *int
	ext      *string
	biz      *uint8
	compress *string
	urgent   *bool
	count    *int
	timeout  *time.Duration
	drain    *time.Duration
	retry    *time.Duration
	insecure *bool
	ca       *string
	offer    *[]string
}

func newClient(name string) *client {
	fs := flags(name)
	return &client{
		fs:       fs,
		payload:  fs.String("payload", "hello", "payload of each message"),
		size:     fs.Int("size", 0, "send this many zero bytes instead of --payload"),
		ext:      fs.String("ext", "", "extension header of each message"),
		biz:      fs.Uint8("biz", 0, "biz_type of each message"),
		compress: fs.String("compress", "none", "compression of the payload: none, zstd or zlib"),
		urgent:   fs.Bool("high-priority", false, "set the flag HIGH_PRIORITY"),
		count:    fs.Int("count", 1, "number of messages"),
		timeout:  durationFlag(fs, "timeout", 10*time.Second, "time limit for connecting, and for each request"),
		drain:    durationFlag(fs, "drain", 10*time.Second, "time limit for closing the connection in an orderly way"),
		retry:    durationFlag(fs, "retry", 0, "keep trying to connect for this long"),
		insecure: fs.Bool("insecure", false, "do not check the server's certificate"),
		ca:       fs.String("ca", "", "trust the certificates in this file instead of the system's"),
		offer:    fs.StringSlice("subprotocol", []string{msgtrans.Subprotocol}, "WebSocket subprotocols to offer; empty means none"),
	}
}

// dial parses args, connects and returns the message to send.
func (c *client) dial(ctx context.Context, args []string) (*msgtrans.Client, msgtrans.Message, error) {
	var m msgtrans.Message
	if err := c.fs.parse(args, 1, "give the address of one server, such as tcp://127.0.0.1:9000"); err != nil {
		return nil, m, err
	}
	addr := c.fs.Arg(0)
	switch {
	case !strings.Contains(addr, "://"):
		return nil, m, wrong("the address %q has no transport: use tcp://%s, or tcps, ws, wss or quic", addr, addr)
	case *c.size < 0 || int64(*c.size) > wire.PacketBytesCeiling:
		return nil, m, wrong("--size %d is outside 0..%d", *c.size, wire.PacketBytesCeiling)
	case *c.count < 1:
		return nil, m, wrong("--count %d is less than 1", *c.count)
	case *c.timeout <= 0:
		return nil, m, wrong("--timeout %v must be positive", *c.timeout)
	case *c.drain <= 0:
		return nil, m, wrong("--drain %v must be positive", *c.drain)
	case *c.retry < 0:
		return nil, m, wrong("--retry %v must not be negative", *c.retry)
	case *c.insecure && *c.ca != "":
		return nil, m, wrong("--insecure and --ca cannot be combined")
	}
	m = msgtrans.Message{Biz: *c.biz, Ext: []byte(*c.ext), Payload: []byte(*c.payload)}
	if *c.size > 0 {
		m.Payload = make([]byte, *c.size)
	}
	if *c.urgent {
		m.Flags |= msgtrans.HighPriority
	}
	var ok bool
	if m.Compression, ok = map[string]msgtrans.Compression{"none": msgtrans.None, "zstd": msgtrans.Zstd, "zlib": msgtrans.Zlib}[keyword.Fold(*c.compress)]; !ok {
		return nil, m, wrong("--compress %q is not one of none, zstd, zlib", *c.compress)
	}
	conf, err := clientTLS(*c.ca, *c.insecure)
	if err != nil {
		return nil, m, err
	}
	conn, err := c.connect(ctx, addr, conf)
	return conn, m, err
}

// connect dials addr, repeatedly if --retry is set.
func (c *client) connect(ctx context.Context, addr string, conf *tls.Config) (*msgtrans.Client, error) {
	return msgtrans.Dial(ctx, addr, msgtrans.ClientOptions{
		Options: msgtrans.Options{
			TLS:              conf,
			HandshakeTimeout: *c.timeout,
			RequestTimeout:   *c.timeout,
			DrainTimeout:     *c.drain,
		},
		Reconnect:    msgtrans.Backoff{Disabled: true, First: *c.retry, Max: time.Second},
		Subprotocols: *c.offer,
	})
}

// call sends requests one after the other and prints the responses.
func call(ctx context.Context, args []string, out io.Writer) error {
	c := newClient("call")
	conn, m, err := c.dial(ctx, args)
	if err != nil {
		return err
	}
	for range *c.count {
		start := time.Now()
		r, err := conn.Request(ctx, m)
		if err != nil {
			return errors.Join(err, conn.Close())
		}
		fmt.Fprintf(out, "response %d in %v: biz %d, flags %#04x, %s, ext %q, %d bytes %.80q\n",
			r.ID, time.Since(start).Round(time.Microsecond), r.Biz, uint16(r.Flags), r.Compression, r.Ext, len(r.Payload), r.Payload)
	}
	return conn.Shutdown(ctx)
}

// send sends one-way messages. It returns when the server has received all of
// them.
func send(ctx context.Context, args []string, out io.Writer) error {
	c := newClient("send")
	conn, m, err := c.dial(ctx, args)
	if err != nil {
		return err
	}
	for range *c.count {
		if err := conn.Send(ctx, m); err != nil {
			return errors.Join(err, conn.Close())
		}
	}
	if err := conn.Shutdown(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "%d messages of %d bytes\n", *c.count, len(m.Payload))
	return nil
}
