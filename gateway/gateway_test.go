//go:build linux || darwin

package gateway_test

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	stdnet "net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/server"
)

// shortTimeout is for tests that wait until a request's time is over. Their
// other requests must keep it on a loaded machine.
const shortTimeout = 3 * time.Second

// connect opens a connection to the port, and sends some bytes.
func (n *node) connect(t *testing.T, first string) stdnet.Conn {
	t.Helper()
	conn, err := stdnet.Dial("tcp", n.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, first); err != nil {
		t.Fatal(err)
	}
	return conn
}

func readAnswer(t *testing.T, conn stdnet.Conn) answer {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // the caller checks it
	return answer{t, resp.StatusCode, resp.Header, string(body)}
}

func head(path string, length int) string {
	return fmt.Sprintf("POST /v1/topics/%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", path, length)
}

func (n *node) metrics() string {
	admin := n.caller
	admin.url = "http://" + n.AdminAddr()
	return admin.do("GET", "/metrics", "").ok().body
}

func (n *node) awaitMetric(line string) {
	n.t.Helper()
	eventually(n.t, line, func() bool { return strings.Contains(n.metrics(), "\nmortarmq_http_"+line+"\n") })
}

// Goal: a client that is slow or vanishes within its request stores nothing,
// and keeps neither its connection nor memory.
func TestSlowAndVanishedSenders(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	n := startNode(t, server.Options{HTTPTimeout: shortTimeout}, nil)
	n.makeQueue("q")
	slowHead := n.connect(t, "POST /v1/topics/q/messages HTTP/1.1\r\nHo")
	slowBody := n.connect(t, head("q/messages", 10)+"half")
	slowSQS := n.connect(t, "POST / HTTP/1.1\r\nHost: localhost\r\nX-Amz-Target: AmazonSQS.SendMessage\r\nContent-Length: 10\r\n\r\n{")
	n.connect(t, head("q/messages", 1<<20)+strings.Repeat("x", 1<<19)).Close()

	readAnswer(t, slowBody).refused(408, "MALFORMED_PAYLOAD", "too slowly")
	readAnswer(t, slowSQS).fault("RequestTimeout", "too slowly")
	_, _ = io.ReadAll(slowHead) // it ends, in one way or another
	n.awaitMetric("requests_in_progress 0")
	n.awaitMetric("buffered_bytes 0")
	n.do("GET", "/v1/topics/q", "").has("ready", "0")
}

// Goal: a message whose answer breaks off goes back without an attempt.
func TestVanishedWithinAnswer(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	n.makeQueue("q")
	n.post("q/messages", strings.Repeat("x", 15<<20)) // more than sockets buffer
	conn := n.connect(t, head("q/receive?lease=1h", 0))
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	if a := n.post("q/receive?wait=30s", ""); !strings.Contains(a.body[:min(200, len(a.body))], `"attempt":1,`) {
		t.Errorf("%.200s", a.body)
	}
}

// startSmall starts a node with the smallest budget of memory, and the queue q.
func startSmall(t *testing.T) *node {
	t.Parallel()
	n := startNode(t, server.Options{Limits: server.Limits{MemoryBytes: 256 << 20}, HTTPTimeout: time.Minute}, nil)
	n.makeQueue("q")
	return n
}

// holdMemory takes all but about 300 kB of that budget. Each connection holds a
// third, with a body that is not whole.
func (n *node) holdMemory(t *testing.T) (holders []stdnet.Conn) {
	for range 3 {
		holders = append(holders, n.connect(t, head("q/messages", 16_700_000)+strings.Repeat("x", 8<<20)))
	}
	eventually(t, "memory is held", func() bool { return regexp.MustCompile(`buffered_bytes 5\.0\d*e\+07`).MatchString(n.metrics()) })
	return holders
}

// Goal: large bodies share a budget. Beyond it they are refused at once, and
// small ones pass.
func TestMemoryBudget(t *testing.T) {
	n := startSmall(t)
	holders := n.holdMemory(t)
	large := strings.Repeat("x", 1<<20)
	n.do("POST", "/v1/topics/q/messages", large).refused(503, "BACKPRESSURE", "memory")
	n.post("q/messages", "small")
	holders[0].Close()
	eventually(t, "room again", func() bool { return n.do("POST", "/v1/topics/q/messages", large).status == 200 })
}

// Goal: the budget counts what a body is decoded into, and not only its text.
func TestMemoryBudgetOfDecoding(t *testing.T) {
	n := startSmall(t)
	n.holdMemory(t)
	n.do("POST", "/v1/topics/q/batch", strings.Repeat(`{"value":1}`, 1400)).refused(503, "BACKPRESSURE", "memory")
	n.post("q/batch", strings.Repeat(`{"value":1}`, 100)).has("failed", "0")
}

// Goal: the budget counts received messages, although it had room when the poll
// began. If it does not fit, it goes back without an attempt.
func TestMemoryBudgetOfAnswers(t *testing.T) {
	n := startSmall(t)
	n.post("q/messages", strings.Repeat("x", 1<<20))
	holders := n.holdMemory(t)
	n.do("POST", "/v1/topics/q/receive?wait=60s", "").refused(503, "BACKPRESSURE", "memory")
	n.sqs("ReceiveMessage", "q", everything).fault("ServiceUnavailable", "memory")
	if t.Failed() {
		return // the message is leased
	}
	for _, conn := range holders {
		conn.Close()
	}
	n.awaitMetric("buffered_bytes 0")
	n.post("q/receive?wait=60s", "").has("items.0.attempt", "1")
	n.awaitMetric("buffered_bytes 0")
}

// Goal: a message that waits for room in a budget of the broker does not hold
// up the caller's other messages to its topic.
func TestFullBudgetHoldsUpNoOther(t *testing.T) {
	for budget, taker := range map[string]string{
		"max_delayed":     `{"value": %d, "delay_ms": "1h"}`,
		"max_message_ids": `{"value": 0, "id": "%d"}`,
	} {
		t.Run(budget, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, server.Options{}, map[string]string{budget: "1"})
			n.makeQueue("q")
			n.post("q/batch", fmt.Sprintf(taker, 1)).has("failed", "0")

			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			ended := make(chan error, 1)
			go func() {
				_, err := n.try(ctx, "POST", "/v1/topics/q/batch", fmt.Sprintf(taker, 2))
				ended <- err
			}()
			eventually(t, "a refusal", func() bool { return strings.Contains(n.metrics(), `rejected_total{code="QUOTA_EXCEEDED"}`) })

			n.post("q/messages", "passes").has("sequence", "2")
			n.post("q/batch", `{"value": "passes"}`).has("items.0.sequence", "3")
			if giveUp(); <-ended == nil {
				t.Error("the others have passed only when the wait was over")
			}
		})
	}
}

// Goal: in a batch, a message that lacks room is overtaken by all whose order
// is not promised. The refused ones name the limit, and are not stored.
func TestBatchAtALimit(t *testing.T) {
	const delayed = `"delay_ms": "1h"`
	for why, c := range map[string]struct {
		limit, settings, filler string
		batch                   []string
		stored                  []int
	}{
		"delayed_room": {
			"max_delayed", "", delayed,
			[]string{`"key": "a"`, delayed + `, "key": "a", "name": "n"`, `"key": "a"`, `"name": "n", "key": "b"`, `"key": "b"`, `"name": "m"`, delayed},
			[]int{0, 2, 5},
		},
		"delayed_key_room": {"max_delayed", `"delay_holds_key": 1`, delayed, []string{delayed + `, "key": "a"`, `"key": "a"`, `"key": "b"`}, []int{2}},
		"id_room":          {"max_message_ids", "", `"id": "0"`, []string{`"id": "1", "key": "a"`, `"key": "a"`, `"retry_id": "2"`, delayed}, []int{2, 3}},
	} {
		t.Run(why, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, server.Options{HTTPHold: time.Hour}, map[string]string{c.limit: "1"})
			n.http.Timeout = time.Minute
			n.do("PUT", "/v1/topics/q", `{"queue": true, "order": "key", "settings": {`+c.settings+`}}`)
			n.post("q/batch", `{"value": 0, `+c.filler+`}`).has("failed", "0")

			body := `{"value": 0, ` + strings.Join(c.batch, `} {"value": 0, `) + `}`
			answer := n.do("POST", "/v1/topics/q/batch", body, "Mortarmq-Quota", "refuse")
			for i := range c.batch {
				if place := slices.Index(c.stored, i); place >= 0 {
					answer.has(fmt.Sprintf("items.%d.sequence", i), fmt.Sprint(place+2))
				} else {
					answer.has(fmt.Sprintf("items.%d.error.reason", i), why)
				}
			}
			n.post("q/messages?name=last", "x").has("sequence", fmt.Sprint(len(c.stored)+2))

			if want := `mortarmq_limit_max{limit="` + c.limit + `"} 1`; !strings.Contains(n.metrics(), want+"\n") {
				t.Errorf("the metrics lack %s", want)
			}
			eventually(t, "a warning", func() bool {
				n.post("q/messages", "x")
				return strings.Contains(n.log.String(), "% of the limit "+c.limit+" is used")
			})
		})
	}
}

// Goal: at http_max_connections a silent connection makes room, and one with a
// request does not.
func TestMaxConnections(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{HTTPTimeout: time.Minute}, map[string]string{"http_max_connections": "2"})
	n.makeQueue("q")
	n.http.CloseIdleConnections()
	n.awaitMetric("connections 0")

	first := n.connect(t, head("q/receive?wait=60s", 0))
	n.awaitMetric("requests_in_progress 1") // until then it counts as silent
	silent := n.connect(t, "")
	n.awaitMetric("connections 2")
	// A connection that is refused gets no answer if its request is late.
	ask := func() (a answer) {
		eventually(t, "an answer", func() bool {
			var err error
			a, err = n.try(t.Context(), "GET", "/", "", "Connection", "close")
			return err == nil
		})
		return a
	}
	eventually(t, "room", func() bool { return ask().status == 200 })
	if _, err := silent.Read(make([]byte, 1)); err == nil {
		t.Error("the silent connection has stayed")
	}

	n.awaitMetric("connections 1")
	second := n.connect(t, head("q/receive?wait=60s", 0))
	n.awaitMetric("requests_in_progress 2")
	ask().refused(503, "BACKPRESSURE", "http_max_connections")

	// A stop ends long polls with an empty answer.
	n.stop()
	readAnswer(t, first).ok().has("items", "[]")
	readAnswer(t, second).ok().has("items", "[]")
}

// Goal: a user's quota holds here too, and SDKs know the error.
func TestQuota(t *testing.T) {
	t.Parallel()
	slow := user("slow", allRights...)
	slow["bytes_per_second"] = 1
	n := startNode(t, server.Options{HTTPHold: 1500 * time.Millisecond}, map[string]string{"users_file": usersFile(t, slow)})
	c := n.as("slow")
	// On a loaded machine the short timeout may end any request with a 503.
	served := func(method, path, body string, headers ...string) (a answer) {
		eventually(t, "an answer in time", func() bool {
			a = c.do(method, path, body, headers...)
			return a.status != 503
		})
		return a
	}
	served("PUT", "/v1/topics/q", `{"queue": true}`).ok()
	served("PUT", "/v1/topics/other", `{"queue": true}`).ok()
	// It uses the quota up. If an earlier try has done that, it is refused.
	if a := served("POST", "/v1/topics/q/messages", strings.Repeat("x", 1000)); a.status != 429 {
		a.ok()
	}

	var held sync.WaitGroup
	held.Go(func() {
		served("POST", "/", sqsBody("q", object{"MessageBody": "x"}), c.sqsHeaders("SendMessage")...).fault("RequestThrottled", "")
	})
	served("POST", "/v1/topics/other/batch", `{"value": 1}`).refused(429, "RATE_LIMITED", "")
	held.Wait()
}

// Goal: publishes that time out behind a rate limit are told so, and not that
// the leader is lost.
func TestRateLimitIsNoLostQuorum(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	n := startNode(t, server.Options{HTTPHold: 4 * time.Second}, nil)
	eventually(t, "a queue", func() bool {
		return n.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"publish_max_rate": 1}}`).status/100 == 2
	})
	// A disk that stalls for the whole time is a lost quorum, so one of several
	// rounds must be without that answer.
	var wrong chan answer
	for range 4 {
		eventually(t, "a producer", func() bool { return n.do("POST", "/v1/topics/q/messages", "x").status == 200 })
		wrong = make(chan answer, 30)
		var posts sync.WaitGroup
		for range cap(wrong) {
			posts.Go(func() {
				if a := n.do("POST", "/v1/topics/q/messages", "x"); a.status != 200 && a.status != 429 {
					wrong <- a
				}
			})
		}
		if posts.Wait(); len(wrong) == 0 {
			return
		}
	}
	a := <-wrong
	t.Error(a.status, a.body)
}

// Goal: a token that is removed stops working, and works again when it is back.
func TestReloadedUsers(t *testing.T) {
	t.Parallel()
	file := usersFile(t, user("a", allRights...))
	hangUp := make(chan os.Signal)
	n := startNode(t, server.Options{Reload: hangUp}, map[string]string{"users_file": file})
	c := n.as("a")
	c.makeQueue("q")
	for i, name := range []string{"a", "b", "a"} {
		if err := os.WriteFile(file, []byte(toJSON(object{"users": []object{user(name, allRights...)}})), 0o600); err != nil {
			t.Fatal(err)
		}
		hangUp <- syscall.SIGHUP
		hangUp <- syscall.SIGHUP // taken when the first is done
		n.as(name).post("q/messages", "x").has("sequence", fmt.Sprint(i+1))
		n.as(name).post("q/receive", "").has("items.#", "1")
		if name != "a" {
			c.do("POST", "/v1/topics/q/messages", "x").refused(401, "AUTH_FAILED", "wrong")
		}
	}
}

// certificate returns the files of a certificate for 127.0.0.1, and a client
// that trusts it.
func certificate(t *testing.T) (certFile, keyFile string, c *http.Client) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []stdnet.IP{stdnet.IPv4(127, 0, 0, 1)}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	c = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	return writeFile(t, string(cert)), writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))), c
}

// Goal: with a certificate the port speaks HTTP/2, and a stream or long poll
// outlasts the time limits of a request.
func TestTLS(t *testing.T) {
	t.Parallel()
	cert, key, secure := certificate(t)
	n := startNode(t, server.Options{HTTPTimeout: shortTimeout}, map[string]string{"tls_cert_file": cert, "tls_key_file": key})
	if a := n.do("GET", "/", ""); a.status != 400 || !strings.Contains(a.body, "HTTPS") {
		t.Errorf("plain HTTP gets %d %s", a.status, a.body)
	}
	c := caller{t: t, url: "https://" + n.HTTPAddr(), http: secure}
	c.sqs("CreateQueue", "", object{"QueueName": "q"}).has("QueueUrl", c.url+"/000000000000/q")
	resp, err := secure.Get(c.url)
	if err != nil || resp.ProtoMajor != 2 {
		t.Fatal(resp, err)
	}
	resp.Body.Close()

	next := c.events("q/events", "")
	next()
	c.post(fmt.Sprint("q/receive?wait=", shortTimeout*11/10), "").has("items", "[]")
	c.post("q/messages", "x")
	if event := next(); !strings.Contains(event, `"value":"x"`) {
		t.Errorf("%q", event)
	}
}

// Goal: requests are counted under labels that no caller chooses, the manual
// has every metric, and the status names the port.
func TestMetrics(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	n.createQueue("q", nil)
	n.sqs("Invented", "", nil)
	n.post("q/messages", "x")
	n.awaitMetric(`requests_total{action="CreateQueue",api="sqs",status="200"} 1`)
	n.awaitMetric(`requests_total{action="none",api="sqs",status="400"} 1`)
	n.awaitMetric(`requests_total{action="publish",api="mortarmq",status="200"} 1`)

	page, err := os.ReadFile("../docs/reference/http.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`mortarmq_http_\w+`).FindAllString(n.metrics(), -1) {
		if !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("docs/reference/http.md lacks %s", name)
		}
	}
	newCaller(t, "http://"+n.AdminAddr()).do("GET", "/v1/broker", "").has("http_addr", n.HTTPAddr())
}

// Goal: an address that is taken ends the start, even if it is the default.
func TestAddressInUse(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	for _, asked := range []bool{true, false} {
		values := map[string]string{"data_dir": t.TempDir(), "listen_client": "127.0.0.1:0", "listen_admin": "127.0.0.1:0"}
		if asked {
			values["listen_http"] = n.HTTPAddr()
		}
		c, err := config.FromValues(values)
		if err != nil {
			t.Fatal(err)
		}
		c.HTTP.Listen = n.HTTPAddr()
		s, err := server.Open(c, server.Options{Log: slog.New(slog.DiscardHandler)})
		if err == nil {
			s.Close()
		}
		if !strings.Contains(fmt.Sprint(err), "listen_http: address in use") {
			t.Errorf("asked %v: %v", asked, err)
		}
	}
}

// Goal: a limit is refused by its name, without a wait if only an operator can
// lift it. However often the port tries, the request has one line of audit.
func TestLimitsAreNamed(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	audited := func(n *node, action string, want int) {
		t.Helper()
		if got := strings.Count(n.log.String(), `action="`+action); got != want {
			t.Errorf("%d lines for %s", got, action)
		}
	}
	n := startNode(t, server.Options{HTTPHold: time.Hour}, map[string]string{"max_topics": "1"})
	n.http.Timeout = time.Minute
	n.makeQueue("q")
	n.do("PUT", "/v1/topics/second", "").refused(409, "QUOTA_EXCEEDED", "max_topics")
	audited(n, "PUT /v1/topics/second", 1)
	n.sqs("CreateQueue", "", object{"QueueName": "third"}).fault("OverLimit", "max_topics")

	n = startNode(t, server.Options{HTTPHold: 2 * time.Second}, map[string]string{"max_delayed": "1"})
	eventually(t, "a refusal names max_delayed", func() bool {
		n.do("PUT", "/v1/topics/q", `{"queue": true}`)
		return strings.Contains(n.do("POST", "/v1/topics/q/messages?delay=1h", "x").get("message"), "max_delayed")
	})
}

// Goal: a caller who prefers a short wait learns why its publish is held, and
// is told to try again.
func TestPreferredWait(t *testing.T) {
	testtime.Waits(t)
	n := startNode(t, server.Options{HTTPHold: time.Hour}, map[string]string{"max_delayed": "1"})
	n.http.Timeout = time.Minute
	n.makeQueue("q")
	n.do("POST", "/v1/topics/q/messages?delay=1h", "x", "Prefer", "wait=soon").ok()
	for path, body := range map[string]string{"messages?delay=1h": "x", "batch": strings.Repeat(`{"value": 1, "delay_ms": "1h"}`+"\n", 2)} {
		eventually(t, "a refusal names max_delayed", func() bool {
			a := n.do("POST", "/v1/topics/q/"+path, body, "Prefer", "handling=lenient, wait=2")
			return a.status == 503 && a.get("name") == "BACKPRESSURE" && strings.Contains(a.get("message"), "max_delayed")
		})
	}
}

// Goal: the list of queues has pages, and only the queues of its user.
func TestListQueues(t *testing.T) {
	narrow := user("narrow")
	narrow["consume"] = "b"
	c := start(t, "users_file="+usersFile(t, user("all", allRights...), narrow)).as("all")
	c.makeQueue("a")
	c.makeQueue("b")
	c.do("GET", "/v1/topics?max=1", "").has("items.#", "1", "items.0.name", "a")
	c.do("GET", "/v1/topics?after=a", "").has("items.#", "1", "items.0.name", "b")
	c.as("narrow").do("GET", "/v1/topics", "").has("items.#", "1", "items.0.name", "b")
	c.do("DELETE", "/v1/topics", "").refused(405, "MALFORMED_PAYLOAD", "GET")
}
