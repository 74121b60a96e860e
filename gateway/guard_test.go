//go:build linux || darwin

package gateway_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	stdnet "net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/gateway"
	"github.com/mortarmq/mortarmq/server"
)

// use is a request of either API. Its rights are all needed; none stands for
// any one right.
type use struct {
	request string // an action, or method and path
	rights  string
	queue   string
	in      object
	body    string
}

// uses returns every request that is about a topic, in an order in which each
// succeeds. receipt and job are of a message in the queue q.
func uses(receipt, job string) []use {
	one := object{"ReceiptHandle": receipt, "VisibilityTimeout": 60}
	entry := object{"Id": "a", "ReceiptHandle": receipt, "VisibilityTimeout": 60}
	list := `{"receipts": ["` + receipt + `"]}`
	return []use{
		{request: "PUT new", rights: "create"},
		{request: "PATCH new", rights: "operate", body: `{"attributes": {"a": "b"}}`},
		{request: "GET q"},
		{request: "POST q/messages", rights: "publish"},
		{request: "POST q/batch", rights: "publish", body: `{"value": 1}`},
		{request: "POST q/receive", rights: "consume"},
		{request: "POST q/extend", rights: "consume", body: list},
		{request: "GET q/events", rights: "consume|operate"},
		{request: "POST q/write", rights: "consume", body: `{"items": [{"receipt": "` + receipt + `", "chunks": [{"value": 1}]}]}`},
		{request: "GET q/jobs/" + job + "/stream", rights: "publish|consume|operate"},
		{request: "GET q/jobs/" + job + "/stream/page", rights: "publish|consume|operate"},
		{request: "POST q/jobs/" + job + "/stream/url", rights: "publish|consume|operate"},
		{request: "DELETE new", rights: "delete"},

		{request: "CreateQueue", rights: "create", in: object{"QueueName": "new", "tags": object{"a": "b"}}},
		{request: "CreateQueue", rights: "create publish", in: object{"QueueName": "new2", "Attributes": redriveTo("dead", 1)}},
		{request: "GetQueueUrl", in: object{"QueueName": "q"}},
		{request: "GetQueueAttributes", queue: "q"},
		{request: "ListQueueTags", queue: "q"},
		{request: "ListDeadLetterSourceQueues", queue: "dead"},
		{request: "ListMessageMoveTasks", in: object{"SourceArn": arn("dead")}},
		{request: "SetQueueAttributes", rights: "operate", queue: "q", in: object{"Attributes": object{"DelaySeconds": "0"}}},
		{request: "SetQueueAttributes", rights: "operate publish", queue: "new", in: object{"Attributes": redriveTo("dead", 1)}},
		{request: "TagQueue", rights: "operate", queue: "q", in: object{"Tags": object{"a": "b"}}},
		{request: "UntagQueue", rights: "operate", queue: "q", in: object{"TagKeys": []string{"a"}}},
		{request: "SendMessage", rights: "publish", queue: "q", in: object{"MessageBody": "x"}},
		{request: "SendMessageBatch", rights: "publish", queue: "q", in: object{"Entries": []object{{"Id": "a", "MessageBody": "x"}}}},
		{request: "ReceiveMessage", rights: "consume", queue: "q"},
		{request: "ChangeMessageVisibility", rights: "consume", queue: "q", in: one},
		{request: "ChangeMessageVisibilityBatch", rights: "consume", queue: "q", in: object{"Entries": []object{entry}}},
		{request: "POST q/nack", rights: "consume", body: list},
		{request: "POST q/ack", rights: "consume", body: list},
		{request: "DeleteMessage", rights: "consume", queue: "q", in: object{"ReceiptHandle": receipt}},
		{request: "DeleteMessageBatch", rights: "consume", queue: "q", in: object{"Entries": []object{{"Id": "a", "ReceiptHandle": receipt}}}},
		{request: "StartMessageMoveTask", rights: "operate publish", in: object{"SourceArn": arn("new"), "DestinationArn": arn("q")}},
		{request: "PurgeQueue", rights: "operate", queue: "q"},
		{request: "DeleteQueue", rights: "delete", queue: "new"},
	}
}

func (u use) isSQS() bool { return !strings.Contains(u.request, " ") }

func (u use) send(c caller, headers ...string) answer {
	c.t.Helper()
	if u.isSQS() {
		return c.sqs(u.request, u.queue, u.in, headers...)
	}
	method, path, _ := strings.Cut(u.request, " ")
	return c.do(method, "/v1/topics/"+path, u.body, headers...)
}

func (u use) checkRefused(a answer, status int, name, code string) {
	a.t.Helper()
	if u.isSQS() {
		a.fault(code, "")
	} else {
		a.refused(status, name, "")
	}
}

func without(rights ...string) []string {
	return slices.DeleteFunc(slices.Clone(allRights), func(r string) bool { return slices.Contains(rights, r) })
}

// Goal: each request succeeds with just its rights, and is refused to a user
// who has all rights but one of these, or all rights on other topics. That
// holds for static tokens and for JWTs.
func TestRights(t *testing.T) {
	t.Parallel()
	for _, tokens := range []string{"static", "JWT", "dialect"} {
		t.Run(tokens, func(t *testing.T) { testRights(t, tokens) })
	}
}

func testRights(t *testing.T, tokens string) {
	outsider := user("outsider")
	users := []object{user("root", allRights...), outsider, user("create publish", "create", "publish"),
		user("operate publish", "operate", "publish"), user("no consume|operate", without("consume", "operate")...),
		user("no publish|consume|operate", "create", "delete", "signal")}
	for _, right := range allRights {
		outsider[right] = []string{"elsewhere"}
		users = append(users, user(right, right), user("no "+right, without(right)...))
	}
	issuer := newSignOn(t, users...)
	signIn := func(c caller, name string) caller { return c.as(issuer.Sign(name, nil)) }
	if tokens == "dialect" {
		signIn = issuer.useAllOptions(users)
	}
	c := start(t, "users_file="+issuer.path)
	signIn(c, "root").get("/v1/topics").ok()
	root := c.as("root")
	root.deadLetters(20)
	root.do("PATCH", "/v1/topics/q", `{"settings": {"shared_results": true}}`).ok()
	job := root.post("q/messages", "x").get("job")

	task := root.sqs("StartMessageMoveTask", "", object{"SourceArn": arn("dead"), "DestinationArn": arn("q"), "MaxNumberOfMessagesPerSecond": 1}).ok()
	cancel := use{request: "CancelMessageMoveTask", rights: "operate", in: object{"TaskHandle": task.get("TaskHandle")}}
	for _, u := range append([]use{cancel}, uses(root.post("q/receive?lease=1h", "").get("items.0.receipt"), job)...) {
		t.Log(u.request, u.rights)
		as := c.as
		if tokens != "static" && !u.isSQS() {
			as = func(name string) caller { return signIn(c, name) }
		}
		u.checkRefused(u.send(as("outsider")), 403, "NOT_PERMITTED", "AccessDenied")
		for right := range strings.FieldsSeq(u.rights) {
			u.checkRefused(u.send(as("no "+right)), 403, "NOT_PERMITTED", "AccessDenied")
		}
		allowed := strings.Split(u.rights, "|")
		if u.rights == "" {
			allowed = allRights
		}
		for _, name := range allowed {
			if a := u.send(as(name)).ok(); strings.Contains(a.body, `"error"`) || strings.Contains(a.body, "SenderFault") {
				t.Error(a.body)
			}
		}
	}
	c.as("outsider").sqs("ListQueues", "", nil).ok().has("QueueUrls", "")
	c.as("consume").sqs("ListQueues", "", nil).has("QueueUrls.#", "3")
}

// Goal: a refusal names the right and the topic, whether or not that exists.
func TestRefusalNamesTheRight(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("none")))
	c.as("root").makeQueue("q")
	for _, topic := range []string{"q", "missing"} {
		for request, words := range map[string]string{
			"GET " + topic:             "has no right",
			"GET " + topic + "/jobs":   "lacks the right consume or operate or read",
			"POST " + topic + "/batch": "lacks the right publish",
		} {
			use{request: request}.send(c.as("none")).refused(403, "NOT_PERMITTED", words+` on "`+topic+`"`)
		}
	}
}

// Goal: a request that lacks its right is refused before its body is decoded.
func TestRightsComeFirst(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("none", "delete")))
	c.as("root").makeQueue("q")
	none := c.as("none")
	malformed := strings.Repeat("{", 1<<20)
	for _, request := range []string{"POST q/batch", "POST q/receive", "POST q/ack", "POST q/nack", "POST q/extend", "PUT q", "PATCH q"} {
		use{request: request, body: malformed}.send(none).refused(403, "NOT_PERMITTED", "lacks the right")
	}
	for _, action := range []string{"SendMessage", "SendMessageBatch"} {
		none.do("POST", "/", malformed, none.sqsHeaders(action)...).fault("AccessDenied", "may not publish")
	}
}

// Goal: the audit of a delete names the user and the caller's address, in both
// APIs.
func TestAuditOfDelete(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, map[string]string{"users_file": usersFile(t, user("anna", allRights...))})
	c := n.as("anna")
	c.makeQueue("a")
	c.makeQueue("b")
	c.do("DELETE", "/v1/topics/a", "").ok()
	c.sqs("DeleteQueue", "b", nil).ok()
	line := regexp.MustCompile(`audit user=anna from="127.0.0.1:\d+ over HTTP" action="delete topic [ab]" result=OK`)
	if log := n.log.String(); len(line.FindAllString(log, -1)) != 2 {
		t.Error(log)
	}
}

// Goal: without a right token no request has an effect, with users and with
// plain tokens. The log has no token.
func TestTokens(t *testing.T) {
	const secret = "s3cr/et"
	for key, file := range map[string]string{
		"users_file":        usersFile(t, user(secret, allRights...)),
		"token_digest_file": writeFile(t, fmt.Sprintf("%x\n", sha256.Sum256([]byte(secret)))),
	} {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, server.Options{}, map[string]string{key: file})
			right := n.as(secret)
			right.createQueue("q", nil)
			n.as("any").sqs("SendMessage", "q", object{"MessageBody": "x"}, "X-Amz-Security-Token", secret).ok()
			held := right.post("q/receive?lease=1h", "")
			all := append(uses(held.get("items.0.receipt"), held.get("items.0.job")), use{request: "ListQueues"})
			before := right.attributes("q").body

			var refusals sync.WaitGroup // each takes a pause
			for _, u := range all {
				for _, token := range []string{"", "wr0ng"} {
					refusals.Go(func() { u.checkRefused(u.send(n.as(token)), 401, "AUTH_FAILED", "InvalidClientTokenId") })
				}
			}
			refusals.Wait()
			n.do("GET", "/openapi.json", "").refused(401, "AUTH_FAILED", "Authorization: Bearer")
			right.attributes("q").has("Attributes", answer{t: t, body: before}.get("Attributes"))
			right.sqs("ListQueues", "", nil).has("QueueUrls.#", "1")
			if log := n.log.String(); strings.Contains(log, "wr0ng") || !strings.Contains(log, "port=http") {
				t.Error(log)
			}
		})
	}
}

// Goal: a page of another origin cannot use a broker without tokens: not with a
// form, not with fetch, and not under a name that leads to 127.0.0.1. One of
// http_allowed_origins can.
func TestBrowsers(t *testing.T) {
	const friend = "https://app.example.com"
	c := start(t, "http_allowed_origins="+friend)
	c.makeQueue("q")
	for _, page := range [][]string{
		{"Origin", "https://other.example.com", "Sec-Fetch-Site", "cross-site"},
		{"Origin", "http://localhost:3000", "Sec-Fetch-Site", "same-site"},
		{"Origin", "https://other.example.com"},
		{"Origin", "null"},
		{"Sec-Fetch-Site", "cross-site"},
		{"Host", "other.example.com:7180", "Origin", "http://other.example.com:7180", "Sec-Fetch-Site", "same-origin"},
	} {
		for _, u := range append(uses("r", "j"), use{request: "OPTIONS q/messages"}) {
			a := u.send(c, page...)
			u.checkRefused(a, 403, "NOT_PERMITTED", "AccessDenied")
			if a.header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%v may read the answer", page)
			}
		}
	}
	c.do("GET", "/v1/topics/q", "").has("ready", "0")

	page := []string{"Origin", friend, "Sec-Fetch-Site", "cross-site", "Access-Control-Request-Headers", "idempotency-key"}
	if h := c.do("OPTIONS", "/v1/topics/q/messages", "", page...).ok().header; h.Get("Access-Control-Allow-Headers") != "idempotency-key" {
		t.Error(h)
	}
	if h := c.post("q/messages", "x", page...).header; h.Get("Access-Control-Allow-Origin") != friend {
		t.Error(h)
	}
}

// Goal: behind a port mapping, where requests do not arrive on loopback, a
// rebound page is refused and a program may use any name.
func TestReboundBehindPortMapping(t *testing.T) {
	t.Parallel()
	l, err := stdnet.ListenTCP("tcp", &stdnet.TCPAddr{IP: stdnet.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	s := gateway.Serve(l, gateway.Options{MaxConnections: 4, Log: slog.New(slog.DiscardHandler)})
	defer s.Close()
	inside := context.WithValue(t.Context(), http.LocalAddrContextKey, &stdnet.TCPAddr{IP: stdnet.IPv4(172, 17, 0, 2)})
	for header, want := range map[string]int{"Accept-Language": 403, "Accept": 200} {
		r := httptest.NewRequestWithContext(inside, "GET", "http://mq.example.com:7180/", nil)
		r.Header.Set(header, "*")
		w := httptest.NewRecorder()
		if gateway.HandlerOf(s).ServeHTTP(w, r); w.Code != want {
			t.Errorf("with %s: %d %s", header, w.Code, w.Body)
		}
	}
}
