package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	stdnet "net"
	"sync"
	"time"
)

// TLS makes a Layer of TLS.
type TLS struct {
	// Config returns the configuration of a new connection. Without a
	// ServerName the host that was dialed is verified.
	Config func() *tls.Config
	// HandshakeTimeout bounds the handshake. 0 leaves that to the program.
	HandshakeTimeout time.Duration
	// Failed is told why a handshake failed, or the alert with which the peer
	// refused it afterwards: the program only sees a connection that breaks.
	// addr is the one that was dialed, or the peer's.
	Failed func(addr string, err error)
	// NotTLS is sent in clear to an accepted peer that does not speak TLS.
	NotTLS []byte
}

// Layer is the Layer.
func (t TLS) Layer(socket stdnet.Conn, dialed string) io.ReadWriter {
	s := &tlsStream{options: t, addr: dialed, socket: MeteredSocket{Conn: socket}}
	s.handshake = sync.OnceValue(s.shakeHands)
	config := t.Config()
	if dialed == "" {
		s.addr, s.conn = socket.RemoteAddr().String(), tls.Server(&s.socket, config)
		return s
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = stdnet.SplitHostPort(dialed) // it could be dialed
	}
	s.conn = tls.Client(&s.socket, config)
	return s
}

// tlsStream is a connection whose first Read or Write does the handshake.
type tlsStream struct {
	options   TLS
	addr      string
	socket    MeteredSocket
	conn      *tls.Conn
	handshake func() error
}

func (s *tlsStream) shakeHands() error {
	ctx := context.Background()
	if d := s.options.HandshakeTimeout; d > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d)
		defer cancel()
	}
	err := s.conn.HandshakeContext(ctx)
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		plain.Conn.Write(s.options.NotTLS) // on an error the peer has gone
	}
	if err != nil && err != io.EOF && !errors.Is(err, stdnet.ErrClosed) {
		s.options.Failed(s.addr, err)
	}
	return err
}

func (s *tlsStream) Read(b []byte) (int, error) {
	if err := s.handshake(); err != nil {
		return 0, err
	}
	s.socket.Reset()
	n, err := s.conn.Read(b)
	// Package tls does not export the type of an alert.
	if alert, ok := errors.AsType[*stdnet.OpError](err); ok && alert.Op == "remote error" {
		s.options.Failed(s.addr, err)
	}
	return n, err
}

func (s *tlsStream) Write(b []byte) (int, error) {
	if err := s.handshake(); err != nil {
		return 0, err
	}
	return s.conn.Write(b)
}

// CloseWrite tells the peer that the stream is complete.
func (s *tlsStream) CloseWrite() error { return s.conn.CloseWrite() }
