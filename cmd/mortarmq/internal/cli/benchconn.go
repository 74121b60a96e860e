package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	stdnet "net"
	"os"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/wire"
)

// benchConn is one connection of the load generator. It speaks the protocol
// itself rather than through the client library, so that only the broker is
// measured.
type benchConn struct {
	conn         stdnet.Conn
	reader       wire.FrameReader
	in           []byte
	out          []byte
	topicID      uint16
	producerID   uint64
	producerSeq  uint64
	partition    uint16
	value        []byte
	headers      wire.Headers
	pubFlags     uint16
	sentAt       []time.Time // of the requests in flight; a ring that begins at oldest
	oldest       int
	inFlight     int
	latency      *hdrhistogram.Histogram
	done         int
	ctx          context.Context
	stopWatching func() bool
}

// The load generator gives up if the broker does not answer for this long, when
// it connects and after the last request.
const (
	benchConnectTimeout = 10 * time.Second
	benchDrainTimeout   = 30 * time.Second
)

// dialBench returns a connection that is ready to publish to the topic, always
// to the same partition.
func dialBench(ctx context.Context, config *tls.Config, at benchTarget, token, topic string, partitions uint16, index, inFlight, size int) (*benchConn, error) {
	conn, err := dialSocket(ctx, at.addr, config)
	switch {
	case ctx.Err() != nil:
		return nil, errInterrupted
	case err != nil:
		return nil, noBrokerError{fmt.Errorf("no broker answers on %s: %w", at.addr, err)}
	}
	c := &benchConn{
		conn: conn, ctx: ctx, in: make([]byte, 64<<10), value: make([]byte, size), sentAt: make([]time.Time, inFlight),
		latency: hdrhistogram.New(1, 60_000_000, 3), producerID: uint64(time.Now().UnixNano())<<8 | uint64(index)<<1 | 1,
	}
	for i := range c.value {
		c.value[i] = byte('a' + i%26)
	}
	c.stopWatching = context.AfterFunc(ctx, func() { conn.Close() })
	if err := c.handshake(at.flags, token, topic, partitions, index); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// handshake authenticates the connection and looks up the topic.
func (c *benchConn) handshake(flags uint16, token, topic string, partitions uint16, index int) error {
	if err := c.conn.SetDeadline(time.Now().Add(benchConnectTimeout)); err != nil {
		return c.connectionError(err)
	}
	connect := wire.Connect{ProtocolVersion: wire.Version, ClientFlags: flags, Token: []byte(token)}
	declare := wire.Declare{Topic: []byte(topic), PartitionCount: partitions}
	if _, err := c.conn.Write(declare.Append(connect.Append(nil))); err != nil {
		return c.connectionError(err)
	}
	if _, err := c.awaitOK(wire.OpConnect); err != nil {
		return err
	}
	result, err := c.awaitOK(wire.OpDeclare)
	if err != nil {
		return err
	}
	var r wire.DeclareResult
	if err := r.Decode(result); err != nil {
		return err
	}
	c.topicID, c.partition = r.TopicID, uint16(index)%r.PartitionCount
	return nil
}

func (c *benchConn) close() {
	c.stopWatching()
	c.conn.Close()
}

// connectionError returns the reason why the connection ended: an interrupt, a
// timeout, or the broker.
func (c *benchConn) connectionError(err error) error {
	switch {
	case c.ctx.Err() != nil:
		return errInterrupted
	case errors.Is(err, os.ErrDeadlineExceeded):
		return noBrokerError{fmt.Errorf("the broker on %s does not answer", c.conn.RemoteAddr())}
	}
	return noBrokerError{fmt.Errorf("the broker closed the connection: %w", err)}
}

// nextFrame waits for the next frame.
func (c *benchConn) nextFrame() (wire.Frame, error) {
	for {
		f, ok, err := c.reader.Next()
		if err != nil {
			return f, err
		}
		if ok {
			return f, nil
		}
		n, err := c.conn.Read(c.in)
		if n == 0 {
			return f, c.connectionError(err)
		}
		c.reader.Feed(c.in[:n])
	}
}

// awaitOK waits for the OK to a request with op and returns its result.
func (c *benchConn) awaitOK(op wire.Op) ([]byte, error) {
	f, err := c.nextFrame()
	if err != nil {
		return nil, err
	}
	return okResult(f, op)
}

// okResult returns the result in an OK to a request with op, and an error for
// any other frame.
func okResult(f wire.Frame, op wire.Op) ([]byte, error) {
	if f.Op == wire.OpErr {
		var e wire.Err
		if err := e.Decode(f.Payload); err != nil {
			return nil, err
		}
		return nil, codeError{e.Code, string(e.Message)}
	}
	var ok wire.OK
	if f.Op != wire.OpOK {
		return nil, fmt.Errorf("the broker answered %s with %s", op, f.Op)
	}
	if err := ok.Decode(f.Payload); err != nil {
		return nil, err
	}
	if ok.RequestOp != op {
		return nil, errors.New("the broker answered out of order")
	}
	return ok.Result, nil
}

// run publishes until end, with as many requests in flight as the load says,
// and then waits for the last answers. It records the latency, in microseconds,
// of requests that were sent after warm and answered before end.
func (c *benchConn) run(warm, end time.Time) error {
	if err := c.conn.SetDeadline(end.Add(benchDrainTimeout)); err != nil {
		return c.connectionError(err)
	}
	now := time.Now()
	for {
		c.out = c.out[:0]
		for now.Before(end) && c.inFlight < len(c.sentAt) {
			c.producerSeq++
			p := wire.Pub{TopicID: c.topicID, Partition: c.partition, ProducerID: c.producerID, ProducerSeq: c.producerSeq, Value: c.value}
			p.Flags, p.Headers = c.pubFlags, c.headers
			c.out = p.Append(c.out)
			c.sentAt[(c.oldest+c.inFlight)%len(c.sentAt)] = now
			c.inFlight++
		}
		if len(c.out) > 0 {
			if _, err := c.conn.Write(c.out); err != nil {
				return c.connectionError(err)
			}
		}
		if c.inFlight == 0 {
			return nil
		}
		n, err := c.conn.Read(c.in)
		if n == 0 {
			return c.connectionError(err)
		}
		now = time.Now()
		c.reader.Feed(c.in[:n])
		for {
			f, ok, err := c.reader.Next()
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			if _, err := okResult(f, wire.OpPub); err != nil {
				return err
			}
			sent := c.sentAt[c.oldest]
			c.oldest = (c.oldest + 1) % len(c.sentAt)
			c.inFlight--
			if sent.After(warm) && !now.After(end) {
				c.done++
				if err := c.latency.RecordValue(max(1, now.Sub(sent).Microseconds())); err != nil {
					return err
				}
			}
		}
	}
}
