//go:build linux

package randomapps

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"
)

// link is the network between a worker and a port of the broker.
type link struct {
	net.Listener
	target  string
	isCut   atomic.Bool // bytes wait, as if all packets were lost
	isLossy atomic.Bool
}

func (s *site) newLink(target string) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	l := &link{Listener: listener, target: target}
	go func() {
		for {
			worker, err := l.Accept()
			if err != nil {
				return
			}
			go l.serve(worker)
		}
	}()
	return l
}

func (l *link) serve(worker net.Conn) {
	broker, err := net.Dial("tcp", l.target)
	if err != nil {
		worker.Close()
		return
	}
	go l.pass(broker, worker)
	l.pass(worker, broker)
}

// foreignResponses are those of proxies, gateways and other applications.
var foreignResponses = []struct{ status, body string }{
	{"200 OK", "<html>Down for maintenance</html>"},
	{"200 OK", `{"status":"ok"}`},
	{"302 Found\r\nLocation: /login", "<html>Please sign in</html>"},
	{"400 Bad Request", "<html>400 Bad Request</html>"},
	{"401 Unauthorized", `{"message":"Unauthorized"}`},
	{"403 Forbidden", "<html>403 Forbidden</html>"},
	{"404 Not Found", `{"message":"no route matches"}`},
	{"429 Too Many Requests", "<html>429 Too Many Requests</html>"},
	{"500 Internal Server Error", `{"code":500,"message":"upstream failed"}`},
	{"502 Bad Gateway", "<html>502 Bad Gateway</html>"},
	{"504 Gateway Timeout", ""},
}

// pass copies one direction, until either of them ends.
func (l *link) pass(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	buffer := make([]byte, 256<<10)
	for {
		n, err := from.Read(buffer)
		for l.isCut.Load() {
			time.Sleep(50 * time.Millisecond)
		}
		if err != nil {
			return
		}
		if l.isLossy.Load() && rand.N(3) == 0 {
			to.Write(spoil(buffer[:n]))
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// spoil returns what arrives of some bytes before their connection breaks.
func spoil(sent []byte) []byte {
	if !bytes.HasPrefix(sent, []byte("HTTP/1.1 ")) || rand.N(2) == 0 {
		return sent[:rand.N(len(sent))]
	}
	r := foreignResponses[rand.N(len(foreignResponses))]
	return fmt.Appendf(nil, "HTTP/1.1 %s\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", r.status, len(r.body), r.body)
}
