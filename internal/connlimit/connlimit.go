// Package connlimit bounds the connections of an HTTP port.
//
// When the port is full, a new connection evicts the one that has been idle
// longest. So clients that send nothing, or read nothing, keep nobody out. The
// port decides what idle means, and says so with SetIdle. A busy connection is
// never evicted.
package connlimit

import (
	"io"
	stdnet "net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// idleMin is how long a connection must be idle before it can be evicted.
	// Without it, new connections would evict each other before any request
	// arrives.
	idleMin = 250 * time.Millisecond
	// Poll is how often a connection that waits for room tries again.
	Poll = 2 * time.Millisecond
	// Linger is how long a refused client has to send its request, and then to
	// read the refusal.
	Linger = 500 * time.Millisecond
)

// Pool holds the connections of a port. Several listeners may share one.
type Pool struct {
	// Max is the number of connections.
	Max int
	// Exempt, if set, returns how many connections do not count for Max now.
	Exempt func() int
	// Wait is how long a new connection waits for room.
	Wait time.Duration
	// Refuse gets a connection for which there is no room, and must close it.
	Refuse func(stdnet.Conn)
	// OnEvict, if set, gets a connection just before it is closed to make room.
	OnEvict func(stdnet.Conn)

	mu    sync.Mutex
	conns map[*Conn]struct{}
}

// Accept returns the next connection of l for which there is room. It is idle
// at first.
func (p *Pool) Accept(l stdnet.Listener) (*Conn, error) {
	for {
		accepted, err := l.Accept()
		if err != nil {
			return nil, err
		}
		c := p.admit(accepted)
		for began := time.Now(); c == nil && time.Since(began) < p.Wait; c = p.admit(accepted) {
			time.Sleep(Poll)
		}
		if c != nil {
			return c, nil
		}
		p.Refuse(accepted)
	}
}

// admit returns nil if there is no room now.
func (p *Pool) admit(accepted stdnet.Conn) *Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	counted := len(p.conns)
	if p.Exempt != nil {
		counted -= p.Exempt()
	}
	if counted >= p.Max {
		idle := p.longestIdle()
		if idle == nil {
			return nil
		}
		delete(p.conns, idle)
		if p.OnEvict != nil {
			p.OnEvict(idle.Conn)
		}
		idle.Conn.Close()
	}
	c := &Conn{Conn: accepted, pool: p}
	c.SetIdle()
	if p.conns == nil {
		p.conns = map[*Conn]struct{}{}
	}
	p.conns[c] = struct{}{}
	return c
}

// longestIdle returns nil if no connection has been idle for idleMin.
func (p *Pool) longestIdle() (longest *Conn) {
	before := now() - int64(idleMin)
	for c := range p.conns {
		if since := c.idleSince.Load(); since != 0 && since < before {
			longest, before = c, since
		}
	}
	return longest
}

// Count returns the number of connections, and how many of them are busy.
func (p *Pool) Count() (open, busy int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if c.idleSince.Load() == 0 {
			busy++
		}
	}
	return len(p.conns), busy
}

// Conn is a connection in a Pool.
type Conn struct {
	stdnet.Conn
	pool      *Pool
	idleSince atomic.Int64 // a result of now, or 0 while it is busy
}

// epoch is in the past, so that now is never 0.
var epoch = time.Now().Add(-time.Hour)

// now reads the monotonic clock.
func now() int64 { return int64(time.Since(epoch)) }

// SetBusy protects the connection from eviction.
func (c *Conn) SetBusy() { c.idleSince.Store(0) }

// SetIdle makes the connection idle from now on.
func (c *Conn) SetIdle() { c.idleSince.Store(now()) }

// WhileIdle makes the connection idle while wait runs, and then restores its
// state.
func (c *Conn) WhileIdle(wait func()) {
	defer c.idleSince.Store(c.idleSince.Swap(now()))
	wait()
}

// Close closes the connection and frees its room in the pool.
func (c *Conn) Close() error {
	c.pool.mu.Lock()
	delete(c.pool.conns, c)
	c.pool.mu.Unlock()
	return c.Conn.Close()
}

// Reply sends an HTTP response to a refused connection, and closes it. socket
// is the TCP connection under c, or nil. At most discardMax bytes of the
// request are discarded afterwards.
func Reply(c stdnet.Conn, socket *stdnet.TCPConn, response string, discardMax int64) {
	defer c.Close()
	// A client takes a response before its request for a broken connection. One
	// that sends nothing is answered too, so errors do not matter here.
	_ = c.SetDeadline(time.Now().Add(Linger))
	_, _ = c.Read(make([]byte, 16<<10))

	_ = c.SetDeadline(time.Now().Add(Linger))
	if _, err := io.WriteString(c, response); err != nil || socket == nil || socket.CloseWrite() != nil {
		return
	}
	// A close with unread bytes is a reset, which may destroy the response.
	_, _ = io.CopyN(io.Discard, c, discardMax)
}
