//go:build linux || darwin

package main

import (
	"bytes"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"sync"
	"time"
)

// httpFault is what a proxy does to requests, or to their answers.
type httpFault struct {
	// onRequest strikes before the broker has seen the request.
	onRequest bool
	// once strikes only the first receive, ack, nack and extend.
	once bool
	// strike answers in place of the broker. body is the broker's answer. If
	// strike is nil, the request or answer goes on after delay.
	strike func(w http.ResponseWriter, body []byte, choice int)
	delay  time.Duration
}

// faultyProxy stands between workers and an httpRecorder. So the history has
// what the broker did, whatever a worker got to see of it.
type faultyProxy struct {
	mu    sync.Mutex
	rng   *rand.Rand
	fault *httpFault     // nil while all is well
	hits  map[string]int // of that fault, by the last word of the path
}

// set changes the fault, and returns the hits of the last one.
func (p *faultyProxy) set(f *httpFault) map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	hits := p.hits
	p.fault, p.hits = f, map[string]int{}
	return hits
}

func (p *faultyProxy) hasHit(verb string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hits[verb] > 0
}

// draw returns the fault that strikes now, or nil. A quarter of all requests
// get through, so that workers reach each step of the protocol.
func (p *faultyProxy) draw(verb string, onRequest bool) (f *httpFault, choice int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f = p.fault
	if f == nil || f.onRequest != onRequest || p.hits[verb] > 0 && (f.once || p.rng.IntN(4) == 0) {
		return nil, 0
	}
	p.hits[verb]++
	return f, p.rng.Int()
}

func (p *faultyProxy) before(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, in *http.Request) {
		struck := func(onRequest bool, body []byte) bool {
			f, choice := p.draw(path.Base(in.URL.Path), onRequest)
			if f == nil {
				return false
			}
			select {
			case <-time.After(f.delay):
			case <-in.Context().Done():
			}
			if f.strike != nil {
				f.strike(w, body, choice)
			}
			return f.strike != nil
		}
		if struck(true, nil) {
			return
		}
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, in)
		body := answer.Body.Bytes()
		// A receive without a job would waste a fault that strikes once.
		isEmpty := path.Base(in.URL.Path) == "receive" && !bytes.Contains(body, []byte(`"receipt"`))
		if isEmpty || !struck(false, body) {
			maps.Copy(w.Header(), answer.Header())
			w.WriteHeader(answer.Code)
			w.Write(body)
		}
	}
}

// breakConnection resets the connection, closes it, or ends it in mid-answer.
func breakConnection(w http.ResponseWriter, body []byte, choice int) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	const head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
	half := string(body[:len(body)/2])
	switch choice % 4 {
	case 0:
		conn.(*net.TCPConn).SetLinger(0)
	case 1:
		io.WriteString(conn, head+"Content-Length: "+strconv.Itoa(len(body)+1)+"\r\n\r\n"+half)
	case 2: // only the JSON tells that something is missing
		io.WriteString(conn, head+"Connection: close\r\n\r\n"+half)
	}
}

// foreignAnswers are those of proxies, gateways and other applications.
var foreignAnswers = []struct {
	status int
	body   string
}{
	{200, "<html>Down for maintenance</html>"},
	{200, `{"status":"ok"}`},
	{204, ""},
	{302, "<html>Please sign in</html>"},
	{400, "<html>400 Bad Request</html>"},
	{401, `{"message":"Unauthorized"}`},
	{403, "<html>403 Forbidden</html>"},
	{404, "default backend - 404"},
	{404, `{"message":"no route matches"}`},
	{429, "<html>429 Too Many Requests</html>"},
	{500, `{"code":500,"message":"upstream failed"}`},
	{502, "<html>502 Bad Gateway</html>"},
	{503, "no healthy upstream"},
	{504, ""},
}

func answerAsAnother(w http.ResponseWriter, _ []byte, choice int) {
	a := foreignAnswers[choice%len(foreignAnswers)]
	if a.body != "" && a.body[0] == '{' {
		w.Header().Set("Content-Type", "application/json")
	}
	if a.status == http.StatusFound {
		w.Header().Set("Location", "/login")
	}
	w.WriteHeader(a.status)
	io.WriteString(w, a.body)
}
