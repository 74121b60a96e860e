package gateway

import (
	"crypto/tls"
	"fmt"
	"io"
	stdnet "net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wire"
)

const (
	// stayMin is how long a connection may wait for a request before it can
	// make room. Without it, new connections would replace each other before
	// any request arrives.
	stayMin = 250 * time.Millisecond
	// refusalsMax connections at a time are told why they are refused, within
	// refusalTimeout. Further ones are only closed.
	refusalsMax    = 16
	refusalTimeout = 500 * time.Millisecond
)

// listener bounds the connections of the port. When it is full, the one that
// has waited longest for a request makes room. So clients that send nothing
// keep nobody out.
type listener struct {
	*stdnet.TCPListener
	max      int
	plain    bool // the port does not speak TLS
	refusals chan struct{}
	refused  atomic.Uint64

	mu    sync.Mutex
	conns map[*conn]struct{}
}

func newListener(l *stdnet.TCPListener, most int, plain bool) *listener {
	return &listener{TCPListener: l, max: most, plain: plain, refusals: make(chan struct{}, refusalsMax), conns: map[*conn]struct{}{}}
}

// conn is a connection of the port.
type conn struct {
	*stdnet.TCPConn
	listener  *listener
	idleSince atomic.Int64 // since epoch; 0 while it has a request
}

// epoch makes times monotonic.
var epoch = time.Now().Add(-time.Hour)

// Accept returns the next connection that is admitted.
func (l *listener) Accept() (stdnet.Conn, error) {
	for {
		socket, err := l.AcceptTCP()
		if err != nil {
			return nil, err
		}
		if c := l.admit(socket); c != nil {
			return c, nil
		}
		l.refused.Add(1)
		l.refuse(socket)
	}
}

func (l *listener) admit(socket *stdnet.TCPConn) *conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Since(epoch)
	if len(l.conns) >= l.max {
		idle := l.longestIdle(now - stayMin)
		if idle == nil {
			return nil
		}
		delete(l.conns, idle)
		idle.TCPConn.Close()
	}
	c := &conn{TCPConn: socket, listener: l}
	c.idleSince.Store(int64(now))
	l.conns[c] = struct{}{}
	return c
}

// longestIdle returns nil if no connection has been idle since before.
func (l *listener) longestIdle(before time.Duration) (longest *conn) {
	for c := range l.conns {
		if since := time.Duration(c.idleSince.Load()); since != 0 && since < before {
			longest, before = c, since
		}
	}
	return longest
}

// anyBusy reports whether a connection has a request, or has not sent all of
// its answer.
func (l *listener) anyBusy() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		if c.idleSince.Load() == 0 {
			return true
		}
	}
	return false
}

func (l *listener) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.conns)
}

// refuse answers with a 503 that clients of both APIs understand.
func (l *listener) refuse(socket *stdnet.TCPConn) {
	if !l.plain || len(l.refusals) == cap(l.refusals) {
		socket.Close()
		return
	}
	l.refusals <- struct{}{} // only Accept adds to it
	go func() {
		defer func() { <-l.refusals }()
		defer socket.Close()
		_ = socket.SetDeadline(time.Now().Add(refusalTimeout)) // if it is closed, Read says so

		// A client takes an answer before its request for a broken connection.
		_, _ = socket.Read(make([]byte, 1))
		const code = wire.CodeBackpressure
		body := fmt.Sprintf(`{"code":"%04X","name":"%v","__type":"ServiceUnavailable","message":"all %d connections of the HTTP port are in use: close some, or raise http_max_connections"}`+"\n", uint16(code), code, l.max)
		fmt.Fprintf(socket, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nx-amzn-query-error: ServiceUnavailable;Receiver\r\n"+
			"Retry-After: 1\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s", len(body), body)

		// Unread bytes would cause a reset, and the answer might be lost in it.
		_ = socket.CloseWrite()
		_, _ = io.Copy(io.Discard, socket)
	}()
}

// Close closes the connection and frees its place.
func (c *conn) Close() error {
	c.listener.mu.Lock()
	delete(c.listener.conns, c)
	c.listener.mu.Unlock()
	return c.TCPConn.Close()
}

// noteState is the ConnState of the http.Server.
func noteState(accepted stdnet.Conn, state http.ConnState) {
	if secured, ok := accepted.(*tls.Conn); ok {
		accepted = secured.NetConn()
	}
	switch c := accepted.(*conn); state {
	case http.StateActive:
		c.idleSince.Store(0)
	case http.StateIdle:
		c.idleSince.Store(int64(time.Since(epoch)))
	}
}
