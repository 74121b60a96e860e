package tcp

import (
	"context"
	stdnet "net"

	"github.com/mortarmq/mortarmq/net"
)

// dial starts to connect to addr.
func (n *Network) dial(id net.ConnID, addr string) {
	c := newConn(n, id, net.PlaneDialed)
	ctx, cancel := context.WithTimeout(n.closing, n.options.DialTimeout)
	c.cancelDial, c.dialed = cancel, addr
	if !n.register(c) {
		cancel()
		return
	}
	go c.connect(ctx, addr)
}

// connect dials, then starts the reader in a new goroutine, whose stack is
// small: dialing grows the stack, and the reader may live for days.
func (c *conn) connect(ctx context.Context, addr string) {
	var dialer stdnet.Dialer
	socket, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		c.finish(net.CauseRefused)
		c.network.tasks.Done()
		return
	}
	c.mu.Lock()
	c.cancelDial()
	c.cancelDial = nil
	c.mu.Unlock()
	go c.run(socket.(*stdnet.TCPConn))
}
