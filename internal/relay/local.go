package relay

import (
	"context"
	"errors"
	stdnet "net"

	"github.com/mortarmq/mortarmq/net/tcp"
)

// DialLeader opens a relay to the leader's client port, for a client in this
// process. The stream ends when another node leads. The caller closes it, and
// calls release when it is done with it.
func (r *Relay) DialLeader(ctx context.Context, caller string) (s tcp.Stream, release func(), err error) {
	to := r.routes.toLeader()
	if to == nil {
		return s, nil, errors.New("this node knows no leader")
	}
	if s, _, err = r.dial(ctx, to, portClient, caller); err != nil {
		return s, nil, r.fail(to.ID, err)
	}

	// Shut the socket down, but do not close it. A tcp.Network assumes that it
	// has closed a closed socket itself, and would not notify its client.
	socket := s.Conn.(*stdnet.TCPConn)
	stop := to.afterEnd(func() {
		_ = socket.CloseRead() // they fail if the stream has ended already
		_ = socket.CloseWrite()
	})
	return s, func() { stop() }, nil
}
