package admin

import (
	"crypto/tls"
	"errors"
	"fmt"
	stdnet "net"

	"github.com/mortarmq/mortarmq/net/tcp"
	"github.com/mortarmq/mortarmq/wire"
)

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
