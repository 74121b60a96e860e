package actor

import (
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// refusalCounter counts the PUBs of a client library that the broker refuses.
// The library silently retries most of them.
type refusalCounter struct {
	conn   net.ConnID
	reader wire.FrameReader
	count  uint64
}

// observe reads what the events of a turn have brought.
func (r *refusalCounter) observe(events []net.Event) {
	for i := range events {
		switch e := &events[i]; {
		case e.Kind == net.EventOpened && e.Conn&core.LookoutConn == 0:
			r.conn, r.reader = e.Conn, wire.FrameReader{}
		case e.Kind == net.EventBytes && e.Conn == r.conn:
			eachFrame(&r.reader, e.Data, r.onFrame)
		}
	}
}

func (r *refusalCounter) onFrame(f wire.Frame) {
	var e wire.Err
	if f.Op == wire.OpErr && e.DecodeTailed(f.Payload) == nil && e.RequestOp == wire.OpPub {
		r.count++
	}
}
