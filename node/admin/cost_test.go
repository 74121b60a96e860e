//go:build linux || darwin

package admin

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	stdnet "net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// changer calls change when the first bytes of a body are written.
type changer struct {
	*httptest.ResponseRecorder
	change func()
}

func (c changer) Write(b []byte) (int, error) {
	if c.Body.Len() == 0 {
		c.change()
	}
	return c.ResponseRecorder.Write(b)
}

// Goal: large values arrive as small ones do, and no copy of them is made: a
// change of their end after the answer has begun still reaches the reader.
func TestLargeValuesAreNotCopied(t *testing.T) {
	for _, path := range []string{"/v1/tail?topic=t", "/v1/dlq?topic=t&values=true"} {
		var a inspect.Answer
		for _, unit := range []string{`"value":"`, "", "\xff", "\u2028é<\n", "\x01"} {
			for _, n := range []int{1, 100_001} {
				r := format.Record{Key: []byte(unit), Value: bytes.Repeat([]byte(unit), n)}
				a.Records, a.Partitions = append(a.Records, r), append(a.Partitions, 0)
				a.DeadLetters = append(a.DeadLetters, inspect.DeadLetter{Record: r})
			}
		}
		w := changer{httptest.NewRecorder(), func() { a.Records[1].Value[900_000], a.Records[5].Value[100_000] = 'x', 'x' }}
		Handler(stub{a}, Options{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
		var body List[Content]
		if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil || len(body.Items) != len(a.Records) {
			t.Fatal(path, w.Code, len(body.Items), err)
		}
		for i, r := range a.Records {
			if !reflect.DeepEqual(body.Items[i], api.MakeContent(r.Key, r.Value)) {
				t.Errorf("%s: item %d differs", path, i)
			}
		}
	}
}

// Goal: a slow reader loses its connection when another request waits for its
// memory, also if it has closed its sending side. That request is answered.
func TestSlowReaderMakesWay(t *testing.T) {
	const size = 2 << 20 // more than the system buffers
	stats := &inspect.Stats{Groups: []inspect.GroupStats{{Name: strings.Repeat("g", size/10), Topic: "t"}}}
	for path, q := range map[string]Querier{"/v1/tail?topic=t": &archive{size: size}, "/metrics": stub{inspect.Answer{Stats: stats}}} {
		l, err := Bind("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		h := newHandler(q, Options{})
		h.limits.wait, h.limits.write, h.limits.hold, h.limits.scrapes.free = time.Minute, time.Hour, 0, size*3/2
		s := h.serve(l)
		t.Cleanup(s.Close)
		var first io.Reader
		for range 2 {
			c := ask(t, s.Addr(), path)
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil || resp.StatusCode != http.StatusOK {
				t.Fatal(path, resp, err)
			}
			if first != nil {
				c.Close()
				break
			}
			first = resp.Body
			if err := c.(*stdnet.TCPConn).CloseWrite(); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := io.Copy(io.Discard, first); err == nil {
			t.Errorf("%s: the slow reader takes its answer for whole", path)
		}
	}
}

// Goal: a header of many small items is refused. Positions of partitions and
// the lines of a body are no such items.
func TestHeaderItems(t *testing.T) {
	_, addr := port(t, stub{}, Options{}, 0)
	many := func(s string) string { return strings.Repeat(s, 300) }
	for i, c := range []struct {
		query, fields, body string
		status              int
	}{
		{fields: strings.Repeat("a:\n", 253), status: http.StatusOK},
		{fields: strings.Repeat("a:\n", 254), status: http.StatusBadRequest},
		{fields: "Trailer: " + many("a,") + "\r\n", status: http.StatusBadRequest},
		{query: many("a&"), status: http.StatusBadRequest},
		{query: "from=" + many("1,"), status: http.StatusOK},
		{fields: "Content-Length: 600\r\n", body: many("a\n"), status: http.StatusOK},
	} {
		conn := send(t, addr, "GET /?"+c.query+" HTTP/1.1\r\nHost: localhost\r\n"+c.fields+"\r\n"+c.body)
		if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != c.status {
			t.Error(i, resp, err)
		}
	}
}
