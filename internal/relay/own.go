package relay

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/net/tcp"
)

// DialLeader opens a relay to the leader's client port, for a client in this
// process. The stream is closed when another node leads. The caller calls
// release when it is done with the stream.
func (r *Relay) DialLeader(ctx context.Context, caller string) (s tcp.Stream, release func(), err error) {
	to := r.routes.toLeader()
	if to == nil {
		return s, nil, errors.New("this node knows no leader")
	}
	if s, _, err = r.dial(ctx, to, portClient, caller); err != nil {
		return s, nil, r.fail(to.node, err)
	}
	stop := to.afterEnd(func() { s.Close() })
	return s, func() { stop() }, nil
}
