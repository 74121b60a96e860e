package admin

import (
	"context"
	stdnet "net"
	"sync"

	"github.com/mortarmq/mortarmq/net/tcp"
)

// relayPort is the listener for connections that other nodes relay. They take
// the same places as those of the port itself.
type relayPort struct {
	addr   stdnet.Addr
	conns  chan stdnet.Conn
	closed chan struct{}
	once   sync.Once
}

func newRelayPort(addr stdnet.Addr) *relayPort {
	return &relayPort{addr: addr, conns: make(chan stdnet.Conn), closed: make(chan struct{})}
}

// adopt waits until s is accepted.
func (p *relayPort) adopt(s tcp.Stream, caller string) {
	select {
	case p.conns <- relayedConn{s, callerAddr(caller)}:
	case <-p.closed:
		s.Close()
	}
}

func (p *relayPort) Accept() (stdnet.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, stdnet.ErrClosed
	}
}

func (p *relayPort) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *relayPort) Addr() stdnet.Addr { return p.addr }

// relayedConn is a connection of a caller at another node.
type relayedConn struct {
	tcp.Stream
	caller callerAddr
}

func (c relayedConn) RemoteAddr() stdnet.Addr { return c.caller }

// callerAddr names a caller and the node that relays for it.
type callerAddr string

func (a callerAddr) Network() string { return "relay" }
func (a callerAddr) String() string  { return string(a) }

// cameOverRelay reports whether another node has relayed a request.
func cameOverRelay(ctx context.Context) bool {
	k, ok := ctx.Value(connKey{}).(*trackedConn)
	if ok {
		_, ok = k.accepted().(relayedConn)
	}
	return ok
}
