//go:build linux || darwin

package admin

import (
	"context"
	"crypto/sha256"
	stdnet "net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// testLocalAddr is where the requests of serveFrom arrive.
var testLocalAddr = &stdnet.TCPAddr{IP: stdnet.ParseIP("192.0.2.1"), Port: 7190}

// serveFrom serves a GET as if it came from an address, with header lines.
func serveFrom(h http.Handler, remote, url string, header ...string) (int, string) {
	ctx := context.WithValue(context.Background(), http.LocalAddrContextKey, testLocalAddr)
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", url, nil)
	r.RemoteAddr = remote
	for _, line := range header {
		if name, value, ok := strings.Cut(line, ": "); ok {
			r.Header.Set(name, value)
		}
	}
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// Goal: with tokens, no route shows a key, a value or an error text to another
// machine that has no token. Names and numbers stay open.
func TestMessagesNeedTokenFromOtherMachines(t *testing.T) {
	b := newQueueBroker(t)
	b.create("q", api.TopicSpec{Order: api.OrderKey})
	m := client.Message{Key: []byte("private"), Value: []byte("private")}
	b.send("q", m, m, m)
	b.reject("q", b.receive("q", 1)[0], "private")
	b.receive("q", 1)
	b.block("q", 1)

	const other = "198.51.100.7:4000"
	var all sync.WaitGroup // each refusal pauses
	for _, c := range []struct {
		remote, header      string
		anonymousRead, sees bool
	}{
		{remote: other},
		{remote: other, header: "Authorization: Bearer wrong"},
		{remote: other + " via node 2"},
		{remote: other, header: "X-Forwarded-For: 127.0.0.1"},
		{remote: "127.0.0.1:4000", header: "X-Forwarded-For: 198.51.100.7"},
		{remote: other, header: "Authorization: Bearer right", sees: true},
		{remote: other, anonymousRead: true, sees: true},
		{remote: "127.0.0.1:4000", sees: true},
		{remote: "[::1]:4000 via node 2", sees: true},
		{remote: "192.0.2.1:4000", sees: true},
	} {
		h := Handler(b.driver, Options{TokenDigests: [][32]byte{sha256.Sum256([]byte("right"))}, AnonymousRead: c.anonymousRead})
		for path, needsToken := range map[string]bool{
			"tail?topic=q&from=1": true, "search?topic=q": true, "dlq?topic=q": true, "dlq/search?topic=q": true, "dlq/errors?topic=q": true,
			"queues/q/letters?values=true": true, "explain?topic=q&partition=0": false,
		} {
			all.Go(func() {
				status, body := serveFrom(h, c.remote, "/v1/"+path, c.header)
				if strings.Contains(body, "private") != c.sees || (status == http.StatusUnauthorized) != (needsToken && !c.sees) {
					t.Errorf("%+v, %s: %d %s", c, path, status, body)
				}
			})
		}
		for _, path := range []string{"/metrics", "/v1/topics", "/v1/overview", "/v1/message?topic=q&partition=0&sequence=3"} {
			if status, body := serveFrom(h, c.remote, path, c.header); status != http.StatusOK || strings.Contains(body, "private") {
				t.Errorf("%+v, %s: %d %s", c, path, status, body)
			}
		}
		all.Go(func() {
			if _, body := serveFrom(h, c.remote, "/v1/whoami", c.header); strings.Contains(body, `"read"`) != c.sees {
				t.Errorf("%+v: %s", c, body)
			}
		})
	}
	all.Wait()
}

// Goal: behind a port mapping, where requests do not arrive over loopback, a
// web page with a foreign name stays out. Programs use any name.
func TestRebindingBehindPortMapping(t *testing.T) {
	const browser = "Accept-Language: en"
	tokens := [][32]byte{sha256.Sum256([]byte("right"))}
	for _, c := range []struct {
		options      Options
		host, header string
		want         int
	}{
		{Options{}, "evil.example:7190", browser, 403},
		{Options{TokenDigests: tokens, AnonymousRead: true}, "evil.example:7190", browser, 403},
		{Options{}, "localhost:7190", browser, 200},
		{Options{}, "mortarmq:7190", browser, 200},
		{Options{}, "mq.example.com:7190", "", 200},
		{Options{Origins: []string{"http://mq.example.com:7190"}}, "mq.example.com:7190", browser, 200},
		{Options{TokenDigests: tokens}, "mq.example.com:7190", browser, 200},
	} {
		if status, body := serveFrom(Handler(stub{}, c.options), "192.0.2.254:4000", "http://"+c.host+"/v1/broker", c.header); status != c.want {
			t.Errorf("%+v: %d %s", c, status, body)
		}
	}
}
