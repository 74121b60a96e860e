package relay

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/tcp"
	"github.com/mortarmq/mortarmq/wire"
)

// copyBytes is the buffer of each direction. Beyond it a slow reader slows the
// writer down, as without a relay.
const copyBytes = 32 << 10

const (
	flushTimeout = net.FlushMillis * time.Millisecond
	drainTimeout = net.DrainMillis * time.Millisecond
)

// asksForRelay reports whether first begins with a CONNECT that has the flag
// RELAY. The frame must be whole: then the leader decides about its token at
// once, and a client without a token cannot hold a slot by sending slowly.
func asksForRelay(first []byte) bool {
	const head = 4 + 1 // frame_len, op
	if len(first) < head || wire.Op(first[4]) != wire.OpConnect {
		return false
	}
	end := 4 + int64(binary.BigEndian.Uint32(first))
	if end < head || end > int64(len(first)) {
		return false
	}
	var m wire.Connect
	return m.Decode(first[head:end]) == nil && m.ClientFlags&wire.FlagConnectRelay != 0
}

// relayClient relays a client to the leader. If it returns without detach, the
// node answers the CONNECT as a follower does.
func (r *Relay) relayClient(first []byte, client tcp.Stream, detach func() bool) {
	to := r.routes.toLeader()
	if to == nil {
		return
	}
	select {
	case r.clients <- struct{}{}:
		defer func() { <-r.clients }()
	default:
		_ = r.fail(to.ID, fmt.Errorf("this node relays %d clients, which is its limit", cap(r.clients)))
		return
	}

	leader, _, err := r.dial(context.Background(), to, portClient, client.RemoteAddr().String())
	if err != nil {
		_ = r.fail(to.ID, err) // the answer to CONNECT has no place for it
		return
	}
	defer leader.Close()
	if !detach() {
		return
	}
	defer client.Close()

	defer to.afterEnd(func() {
		leader.Close()
		client.Close()
	})()
	if _, err := leader.Write(first); err != nil {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		forward(client, leader)
	}()
	forward(leader, client)
	<-done
}

// forward copies one direction until it ends, and passes the end on. The other
// direction then has drainTimeout.
func forward(from, to tcp.Stream) {
	buf := make([]byte, copyBytes)
	for {
		n, err := from.Read(buf)
		_ = to.SetWriteDeadline(time.Now().Add(flushTimeout)) // if the socket is closed, Write says so
		if n > 0 {
			if _, writeErr := to.Write(buf[:n]); writeErr != nil {
				break
			}
		}
		if err != nil {
			break
		}
	}
	_ = to.CloseWrite()
	_ = to.SetReadDeadline(time.Now().Add(drainTimeout))

	// Unread bytes would turn the close into a reset, and the last answers
	// could be lost in it. The other direction sets the deadline of this read.
	_, _ = io.Copy(io.Discard, from)
}
