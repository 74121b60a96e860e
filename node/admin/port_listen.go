package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	stdnet "net"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/net/tcp"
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

// tlsListener puts TLS under each connection. It is below listener, so a
// handshake takes a place and has the deadline of a header, and headers are
// counted in clear.
type tlsListener struct {
	stdnet.Listener
	config func() *tls.Config
}

func (l tlsListener) Accept() (stdnet.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	socket := &tcp.MeteredSocket{Conn: c}
	return tlsConn{tls.Server(socket, l.config()), socket}, nil
}

type tlsConn struct {
	*tls.Conn
	socket *tcp.MeteredSocket
}

// Read tells a client that speaks plain HTTP what is wrong.
func (c tlsConn) Read(b []byte) (int, error) {
	err := c.Handshake() // returns at once when it is done
	var n int
	if err == nil {
		c.socket.Reset()
		n, err = c.Conn.Read(b)
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		const code = wire.CodeUnsupportedVersion
		body := fmt.Sprintf(`{"code": "%04X", "name": "%v", "message": "this port speaks TLS: use https (mortarmq --tls)"}`+"\n", uint16(code), code)
		fmt.Fprintf(plain.Conn, "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s", len(body), body)
		c.Close()
	}
	return n, err
}

// Close sends no alert, because that could wait for the client. HTTP marks the
// end of an answer itself.
func (c tlsConn) Close() error { return c.NetConn().Close() }

// socketOf returns the socket of a connection, with or without TLS.
func socketOf(c stdnet.Conn) (*stdnet.TCPConn, bool) {
	switch over := c.(type) {
	case tlsConn:
		c = over.socket.Conn
	case relayedConn:
		c = over.Conn
	}
	socket, ok := c.(*stdnet.TCPConn)
	return socket, ok
}

// headerItemsMax bounds the lines of a header, the commas in its fields and the
// parameters of its URL, all together. Package http makes an entry of a map
// from each, which takes forty times the bytes of a short one. A proxy may list
// hundreds of a person's groups with commas.
const headerItemsMax = 1024

var errHeaderItems = errors.New("the request's header has too many items")

// headerCount counts the items of a connection's only header as it arrives.
type headerCount struct {
	items  int
	fields bool // the request line has ended
	inLine bool // the present line is not empty
	ended  bool
}

func (h *headerCount) add(b []byte) {
	for i := 0; i < len(b) && !h.ended; i++ {
		switch c := b[i]; {
		case c == '\n':
			h.items++
			h.ended, h.fields, h.inLine = !h.inLine, true, false
		case c == '&' && !h.fields, c == ',' && h.fields:
			h.items++
			h.inLine = true
		case c != '\r':
			h.inLine = true
		}
	}
}
