package tcp

import (
	"errors"
	stdnet "net"
	"sync/atomic"
)

const (
	// overheadBytesMax bounds what is read for the handshake and for each Read.
	// Package tls would collect 256 KiB for whoever announces a certificate.
	overheadBytesMax = 48 << 10
	// helloBytesMax bounds what a server reads before it answers. Package tls
	// keeps the lists of a ClientHello in up to ten times their size. A hello
	// with a post-quantum key has about 2 KiB.
	helloBytesMax = 8 << 10
)

var errOverhead = errors.New("tls: the peer sent more than 8 KiB of hello, or 48 KiB of handshake")

// MeteredSocket goes under a tls.Conn, and bounds the memory that its peer can
// make it take.
type MeteredSocket struct {
	stdnet.Conn
	read    atomic.Int64
	written atomic.Bool
}

// Reset starts the count anew. Call it before each Read of the tls.Conn.
func (m *MeteredSocket) Reset() { m.read.Store(0) }

// Read fails when too much was read since Reset.
func (m *MeteredSocket) Read(b []byte) (int, error) {
	limit := helloBytesMax
	if m.written.Load() {
		limit = overheadBytesMax
	}
	left := limit - int(m.read.Load())
	if left <= 0 {
		return 0, errOverhead
	}
	n, err := m.Conn.Read(b[:min(len(b), left)])
	m.read.Add(int64(n))
	return n, err
}

// Write ends the limit for the hello.
func (m *MeteredSocket) Write(b []byte) (int, error) {
	m.written.Store(true)
	return m.Conn.Write(b)
}
