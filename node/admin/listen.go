package admin

import (
	"cmp"
	"context"
	"fmt"
	stdnet "net"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// ConnectionsMax is the default of Options.MaxConnections.
	ConnectionsMax = 64
	// socketBytes bounds what the system buffers of an answer.
	socketBytes = 256 << 10
)

// listener bounds the connections of the port.
//
// A connection is busy only while the broker works on its request. It is idle,
// and may be evicted, while it waits: for the request, for the client to read,
// or for memory that other answers hold. If all are busy, a new connection
// waits for one to end, and is refused if that takes too long.
type listener struct {
	stdnet.Listener
	pool *connlimit.Pool
}

func limitConnections(l stdnet.Listener, most int, limits *limits) *listener {
	most = cmp.Or(most, ConnectionsMax)
	refuse := func(c stdnet.Conn) { refuseConn(c, most) }
	return &listener{l, &connlimit.Pool{Max: most, Wait: limits.wait, Refuse: refuse, OnEvict: dropUnsent}}
}

// Accept returns the next connection that is admitted.
func (l *listener) Accept() (stdnet.Conn, error) {
	c, err := l.pool.Accept(l.Listener)
	if err != nil {
		return nil, err
	}
	if tcp, ok := socketOf(c.Conn); ok {
		_ = tcp.SetWriteBuffer(socketBytes) // the connection also works without it
	}
	return &trackedConn{Conn: c}, nil
}

// trackedConn is a connection of the port.
type trackedConn struct {
	*connlimit.Conn
	header headerCount
}

// accepted returns the connection as its listener has accepted it.
func (k *trackedConn) accepted() stdnet.Conn { return k.Conn.Conn }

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

// Write blocks once the system's buffers are full, so the connection is idle
// meanwhile. Each call starts the idle time anew.
func (k *trackedConn) Write(b []byte) (n int, err error) {
	k.WhileIdle(func() { n, err = k.Conn.Write(b) })
	if err != nil {
		dropUnsent(k.accepted())
	}
	return n, err
}

// dropUnsent makes the close of a connection a reset. Otherwise the system
// would keep unread answers for minutes, however many there are.
func dropUnsent(c stdnet.Conn) {
	if tcp, ok := socketOf(c); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed
	}
}

type connKey struct{}

// keepConn is the http.Server's ConnContext: requests find their connection in
// their context.
func keepConn(ctx context.Context, c stdnet.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// whileWorking marks a request's connection as busy while next runs. Before and
// after that, the http.Server only waits for the client.
func whileWorking(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k := r.Context().Value(connKey{}).(*trackedConn)
		k.SetBusy()
		defer func() {
			k.SetIdle()
			// The rest of a body may still arrive. Unread, it causes a reset.
			_ = k.SetReadDeadline(time.Now().Add(connlimit.Linger)) // fails only if the connection is closed
		}()
		next.ServeHTTP(w, r)
	})
}

// refuseConn answers with a 503.
func refuseConn(c stdnet.Conn, most int) {
	const code = wire.CodeBackpressure
	message := fmt.Sprintf("all %d connections of the admin port are in use: close some, or raise admin_max_connections", most)
	body := fmt.Sprintf("{\n  \"code\": \"%04X\",\n  \"name\": %q,\n  \"message\": %q\n}\n", uint16(code), code.String(), message)
	const format = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
	socket, _ := socketOf(c)
	connlimit.Reply(c, socket, fmt.Sprintf(format, len(body), body), headerBytesMax)
}
