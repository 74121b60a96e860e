//go:build linux || darwin

package driver

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	stdnet "net"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/net/tcp"
)

const (
	handshakeTimeout = 3 * time.Second
	// handshakeLogEvery bounds what strangers can write into the log.
	handshakeLogEvery = 10 * time.Second
)

// peerTLS puts TLS under the connections between nodes.
type peerTLS struct {
	config *tls.Config
	log    *slog.Logger

	mu       sync.Mutex
	loggedAt time.Time
}

// peerLayer returns the layer for config, which may be nil.
func peerLayer(config *tls.Config, log *slog.Logger) tcp.Layer {
	if config == nil {
		return nil
	}
	return (&peerTLS{config: config, log: log}).wrap
}

func (p *peerTLS) wrap(socket stdnet.Conn, dialed string) io.ReadWriter {
	conn := tls.Server(socket, p.config)
	if dialed != "" {
		config := p.config.Clone()
		config.ServerName, _, _ = stdnet.SplitHostPort(dialed) // it could be dialed
		conn = tls.Client(socket, config)
	}
	return tlsStream{conn, sync.OnceValue(func() error { return p.handshake(conn) })}
}

// handshake logs why it fails: the node only sees a connection that breaks.
func (p *peerTLS) handshake(conn *tls.Conn) error {
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	err := conn.HandshakeContext(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && err != io.EOF && time.Since(p.loggedAt) >= handshakeLogEvery {
		p.loggedAt = time.Now()
		p.log.Warn("a TLS handshake between nodes failed", "remote", conn.RemoteAddr().String(), "error", err)
	}
	return err
}

// tlsStream is a connection whose first Read or Write does the handshake.
type tlsStream struct {
	conn      *tls.Conn
	handshake func() error
}

func (s tlsStream) Read(b []byte) (int, error) {
	if err := s.handshake(); err != nil {
		return 0, err
	}
	return s.conn.Read(b)
}

func (s tlsStream) Write(b []byte) (int, error) {
	if err := s.handshake(); err != nil {
		return 0, err
	}
	return s.conn.Write(b)
}
