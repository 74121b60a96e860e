package admin

import (
	"context"
	"fmt"
	"io"
	stdnet "net"
	"net/http"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/wire"
)

const (
	// ConnectionsMax is the default of Options.MaxConnections.
	ConnectionsMax = 64
	// stayMin is how long a connection may wait for its client before it can
	// make room. Without it, clients that come again at once would replace each
	// other so fast that no request arrives in time, above all when the
	// processor is busy.
	stayMin = 250 * time.Millisecond
	// placePoll is how often a new connection looks for a place.
	placePoll = 2 * time.Millisecond
	// linger is how long a refused connection has to send its request, and to
	// read the refusal. After any answer it is also the time for a body that is
	// still on its way: a close with unread bytes would be a reset.
	linger = 500 * time.Millisecond
	// socketBytes bounds what the system buffers of an answer.
	socketBytes = 256 << 10
)

// listener bounds the connections of the port.
//
// When a new one comes and the port is full, the connection that has waited
// longest for its client makes room: for any bytes of a request, for the client
// to take an answer, or for memory that answers to others hold. So clients that
// send nothing or read nothing keep no other client out. Only requests that the
// broker works on keep their connections. If these take all places, a new
// connection waits until one of them is done, and is refused if that takes too
// long.
type listener struct {
	stdnet.Listener
	*places
}

// places are those of all listeners of the port.
type places struct {
	max    int
	limits *limits

	mu    sync.Mutex
	conns map[*trackedConn]struct{}
}

// trackedConn is a connection of the port.
type trackedConn struct {
	stdnet.Conn
	listener *listener
	// waitsSince is since when the connection waits for its client without
	// progress. It is zero only while the broker works on a request.
	waitsSince time.Time
	header     headerCount
}

func limitConnections(l stdnet.Listener, most int, limits *limits) *listener {
	if most == 0 {
		most = ConnectionsMax
	}
	return &listener{l, &places{max: most, limits: limits, conns: map[*trackedConn]struct{}{}}}
}

// Accept returns the next connection that is admitted.
func (l *listener) Accept() (stdnet.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		k := l.admit(c)
		for began := time.Now(); k == nil && time.Since(began) < l.limits.wait; k = l.admit(c) {
			time.Sleep(placePoll)
		}
		if k != nil {
			if tcp, ok := socketOf(c); ok {
				_ = tcp.SetWriteBuffer(socketBytes) // without it the connection works too
			}
			return k, nil
		}
		refuseConn(c, l.max)
	}
}

// admit counts c as a connection of the port. It returns nil if there is no
// room at the moment.
func (l *listener) admit(c stdnet.Conn) *trackedConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.conns) >= l.max {
		oldest := l.longestWaiting()
		if oldest == nil || time.Since(oldest.waitsSince) < stayMin {
			return nil
		}
		delete(l.conns, oldest)
		oldest.dropUnsent()
		oldest.Conn.Close()
	}
	k := &trackedConn{Conn: c, listener: l, waitsSince: time.Now()}
	l.conns[k] = struct{}{}
	return k
}

func (l *listener) longestWaiting() (longest *trackedConn) {
	for k := range l.conns { // order-free: finds the longest
		if !k.waitsSince.IsZero() && (longest == nil || k.waitsSince.Before(longest.waitsSince)) {
			longest = k
		}
	}
	return longest
}

// setWaiting records that the connection waits for its client from now on, or
// that the broker works for it. It returns what was recorded before.
func (k *trackedConn) setWaiting(since time.Time) (before time.Time) {
	k.listener.mu.Lock()
	defer k.listener.mu.Unlock()
	before, k.waitsSince = k.waitsSince, since
	return before
}

// Read fails once the header has too many items. The http.Server answers 400.
func (k *trackedConn) Read(b []byte) (n int, err error) {
	if k.header.items <= headerItemsMax {
		n, err = k.Conn.Read(b)
		k.header.add(b[:n])
	}
	if k.header.items > headerItemsMax {
		return 0, errHeaderItems
	}
	return n, err
}

// Write writes b, and so waits for the client once the system's buffers are
// full. Each Write that ends is progress.
func (k *trackedConn) Write(b []byte) (int, error) {
	before := k.setWaiting(time.Now())
	n, err := k.Conn.Write(b)
	k.setWaiting(before)
	if err != nil {
		k.dropUnsent()
	}
	return n, err
}

// dropUnsent makes the close of the connection a reset. Otherwise the system
// would keep what the client does not take, for minutes and for as many
// connections as there ever were.
func (k *trackedConn) dropUnsent() {
	if tcp, ok := socketOf(k.Conn); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed
	}
}

// Close closes the connection and frees its place.
func (k *trackedConn) Close() error {
	k.listener.mu.Lock()
	delete(k.listener.conns, k)
	k.listener.mu.Unlock()
	return k.Conn.Close()
}

type connKey struct{}

// keepConn is the http.Server's ConnContext: requests find their connection in
// their context.
func keepConn(ctx context.Context, c stdnet.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// whileWorking keeps a request's connection while next works on it. Whatever
// the http.Server does before and after that is to wait for the client.
func whileWorking(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k := r.Context().Value(connKey{}).(*trackedConn)
		k.setWaiting(time.Time{})
		defer func() {
			k.setWaiting(time.Now())
			_ = k.SetReadDeadline(time.Now().Add(linger)) // fails only if the connection is closed
		}()
		next.ServeHTTP(w, r)
	})
}

// refuseConn reads a request and answers it with 503. It then reads what the
// peer still sends: unread bytes would cause a reset, and the answer might be
// lost in it.
func refuseConn(c stdnet.Conn, most int) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(linger))
	body := fmt.Sprintf("{\n  \"code\": \"%04X\",\n  \"name\": %q,\n  \"message\": \"all %d connections of the admin port are in use: close some, or raise admin_max_connections\"\n}\n",
		uint16(wire.CodeBackpressure), wire.CodeBackpressure.String(), most)
	_, _ = c.Read(make([]byte, headerBytesMax)) // a peer that sends nothing is answered too
	_ = c.SetDeadline(time.Now().Add(linger))
	_, err := fmt.Fprintf(c, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s", len(body), body)
	tcp, ok := socketOf(c)
	if err != nil || !ok || tcp.CloseWrite() != nil {
		return // the peer has gone
	}
	_, _ = io.CopyN(io.Discard, c, headerBytesMax)
}
