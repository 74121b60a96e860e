//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/server"
)

const billing = "/v1/topics/orders/groups/orders%2Fbilling"

// makeLog creates the log orders, with a message for each value.
func (c caller) makeLog(values ...string) {
	c.t.Helper()
	c.do("PUT", "/v1/topics/orders", `{"partitions": 1}`).ok().has("kind", "log")
	for _, value := range values {
		c.post("orders/messages?key=anna", value)
	}
}

// consume settles all that a group of orders has, and returns the values. It
// rejects the value bad.
func (c caller) consume(group, bad string) string {
	c.t.Helper()
	var values []string
	for c.do("GET", "/v1/topics/orders/groups/"+group, "").ok().get("lag") != "0" {
		a := c.post("orders/receive?wait=20ms&group="+group, "")
		if a.get("items.#") == "0" {
			continue
		}
		values = append(values, a.get("items.0.value"))
		if a.get("items.0.value") == bad {
			c.post("orders/nack", `{"reject": true, "receipts": ["`+a.get("items.0.receipt")+`"]}`)
		} else {
			c.post("orders/ack", `{"receipts": ["`+a.get("items.0.receipt")+`"]}`)
		}
	}
	return strings.Join(values, " ")
}

// setting returns the value of a setting of a described group.
func (a answer) setting(name string) string {
	for i := 0; a.get(fmt.Sprint("settings.", i)) != ""; i++ {
		if a.get(fmt.Sprint("settings.", i, ".name")) == name {
			return a.get(fmt.Sprint("settings.", i, ".value"))
		}
	}
	return ""
}

// Goal: a PUT creates a group with its order, start and settings, and leases
// nothing. A repeat changes nothing, and names what differs.
func TestCreateGroup(t *testing.T) {
	c := start(t)
	c.makeLog("opened", "closed")
	spec := `{"order": "key", "settings": {"delivery_max_attempts": 32}}`
	a := c.do("PUT", billing, spec).has("created", "true", "order", "key", "lag", "2", "in_flight", "0", "ignored", "")
	if a.status != 201 || a.setting("delivery_max_attempts") != "32" {
		t.Errorf("%d %s", a.status, a.body)
	}
	c.do("PUT", billing, spec).has("created", "false", "ignored", "")
	c.do("PUT", billing, `{"start": "latest", "settings": {"delivery_max_attempts": 3}}`).
		has("created", "false", "lag", "2", "ignored", "[order settings.delivery_max_attempts]")
	c.post("orders/receive?max=2&group=orders%2Fbilling", "").has("items.#", "1", "items.0.attempt", "1", "items.0.max_attempts", "32")
	eventually(t, "the age is known", func() bool { return c.do("GET", billing, "").get("oldest_ms") != "" })

	c.do("PUT", "/v1/topics/orders/groups/late", `{"start": "latest"}`).has("created", "true", "lag", "0", "order", "")
	c.do("GET", "/v1/topics/orders/groups", "").has("items.#", "2", "items.0.group", "orders/billing")
	if got := c.do("PATCH", billing, `{"settings": {"delivery_max_attempts": 0}}`).ok().setting("delivery_max_attempts"); got != "0" {
		t.Errorf("%s attempts", got)
	}
	c.do("POST", billing+"/reset?to=latest", "").refused(409, "GROUP_MEMBER_LIMIT", "stop its workers")
	c.do("POST", "/v1/topics/orders/groups/late/reset?to=-1h", "").ok().has("items.0.sequence", "1", "warning", "")
	c.do("DELETE", "/v1/topics/orders/groups/late", "").has("result", "deleted")
	c.do("GET", "/v1/topics/orders", "").has("kind", "log")
}

// Goal: workers that start together all find the settings that they declare.
func TestCreateGroupConcurrently(t *testing.T) {
	t.Parallel()
	c := startNode(t, server.Options{}, nil).caller
	c.makeLog()
	for round := range 10 {
		answers := make(chan answer)
		for range 8 {
			go func() {
				a, _ := c.try(t.Context(), "PUT", fmt.Sprint(billing, round), `{"settings": {"delivery_max_attempts": 32}}`)
				answers <- a
			}()
		}
		for range 8 {
			(<-answers).ok().has("ignored", "")
		}
	}
}

// Goal: a bad request creates no group, and no request reaches the group of
// another topic.
func TestGroupRefusals(t *testing.T) {
	c := start(t)
	c.do("PUT", billing, "").refused(404, "UNKNOWN_TOPIC", "orders")
	c.makeLog()
	for body, words := range map[string]string{
		`{"order": "fifo"}`: "order must be", `{"start": "-1h"}`: "start must be", `{"queue": true}`: "queue",
		`{"settings": {"retention_ms": "1h"}}`: "retention_ms", `{"settings": {"retry_backoff_base_ms": "1h"}}`: "raise that too",
	} {
		c.do("PUT", billing, body).refused(400, "MALFORMED_PAYLOAD", words)
	}
	c.do("PUT", "/v1/topics/orders/groups/a%01b", "").refused(400, "MALFORMED_PAYLOAD", "control characters")
	c.do("GET", "/v1/topics/orders/groups", "").has("items.#", "0")

	c.makeQueue("other")
	c.do("PUT", "/v1/topics/other/groups/orders%2Fbilling", "").ok()
	c.do("PUT", billing, "").refused(409, "GROUP_EXISTS_MISMATCH", "another topic")
	for _, method := range []string{"GET", "PATCH", "DELETE"} {
		c.do(method, billing, "").refused(404, "UNKNOWN_GROUP", "has no group")
	}
	c.do("POST", billing+"/reset?to=latest", "").refused(404, "UNKNOWN_GROUP", "has no group")
	c.do("POST", "/v1/topics/orders/dead/retry?group=orders%2Fbilling", "").refused(404, "UNKNOWN_GROUP", "has no group")
	c.do("POST", "/v1/topics/orders/dead/retry", "").refused(400, "MALFORMED_PAYLOAD", "group is missing")
	c.do("POST", "/v1/topics/orders/dead/purge?group=", "").refused(400, "MALFORMED_PAYLOAD", "group")
}

// Goal: a PUT stops at groups_max_bytes, as a receive does.
func TestCreateGroupAtTheQuota(t *testing.T) {
	testtime.Heavy(t)
	c := start(t, "groups_max_bytes=1MiB")
	c.makeLog()
	for i := range 10_000 {
		if a := c.do("PUT", fmt.Sprint(billing, strings.Repeat("x", 200), i), ""); a.status != 201 {
			a.refused(409, "QUOTA_EXCEEDED", "groups_max_bytes")
			return
		}
	}
	t.Error("no group was refused")
}

// Goal: a deploy needs no right to consume, and a worker can tell that its
// group is missing.
func TestRightsOnGroups(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("sync", "create", "operate", "publish"), user("create", "create"), user("worker", "consume")))
	deploy, worker := c.as("sync"), c.as("worker")
	deploy.makeLog("opened")
	worker.do("GET", billing, "").refused(404, "UNKNOWN_GROUP", "")
	worker.do("PUT", billing, "").refused(403, "NOT_PERMITTED", "create or operate")
	c.as("create").do("PUT", billing, `{"settings": {"delivery_max_attempts": 32}}`).has("created", "true", "ignored", "")
	c.as("create").do("PUT", billing, `{"settings": {"delivery_max_attempts": 1}}`).has("ignored.#", "1")
	c.as("create").do("GET", billing, "").refused(403, "NOT_PERMITTED", "consume or operate or read")
	worker.do("GET", billing, "").has("lag", "1")
	worker.do("GET", "/v1/topics/orders/dead?group=orders%2Fbilling", "").ok()
	for _, u := range []use{
		{request: "PATCH orders/groups/orders%2Fbilling", body: `{"settings": {"delivery_max_attempts": 3}}`},
		{request: "POST orders/groups/orders%2Fbilling/reset?to=-1h&dry_run=true"},
		{request: "POST orders/dead/retry?group=orders%2Fbilling"},
		{request: "POST orders/dead/purge?group=orders%2Fbilling"},
		{request: "DELETE orders/groups/orders%2Fbilling"},
	} {
		u.send(worker).refused(403, "NOT_PERMITTED", "the right operate")
		u.send(deploy).ok()
	}
}

// Goal: with must_exist no kind of receive creates a group, also after its
// topic was deleted and created again. A receive can ask for an order.
func TestReceiveMustExist(t *testing.T) {
	c := start(t)
	c.makeLog()
	c.do("PUT", billing, `{"order": "key"}`).ok()
	c.do("DELETE", "/v1/topics/orders", "").ok()
	c.makeLog("opened")
	c.makeQueue("q")
	c.post("q/messages", "job")

	c.do("POST", "/v1/topics/orders/receive?group=orders%2Fbilling&must_exist=true", "").refused(404, "UNKNOWN_GROUP", "")
	queues := `{"queues": [{"topic": "orders", "group": "orders/billing"}, {"topic": "q"}], "must_exist": true}`
	a := c.do("POST", "/v1/receive", queues).has("items.0.value", "job", "refused.0.status", "404", "refused.0.error.name", "UNKNOWN_GROUP")
	c.post("q/ack", `{"receipts": ["`+a.get("items.0.receipt")+`"], "next": `+queues+`}`).has("next_refused.0.error.name", "UNKNOWN_GROUP")
	c.do("GET", "/v1/topics/orders/groups", "").has("items.#", "0")

	c.post("orders/messages?key=anna", "closed")
	c.post("orders/receive?group=ordered&order=key&max=2", "").has("items.#", "1")
	c.post("orders/receive?group=plain&max=2", "").has("items.#", "2")
	c.do("POST", "/v1/topics/orders/receive?group=plain&order=key", "").refused(409, "GROUP_EXISTS_MISMATCH", "order")
}

// Goal: the retry of a dead job in a log does not reach a group that is created
// later.
func TestRetryInALog(t *testing.T) {
	c := start(t)
	c.makeLog("opened", "closed")
	c.do("PUT", "/v1/topics/orders/groups/first", "").ok()
	c.consume("first", "opened")
	c.post("orders/jobs/retry?group=first&state=dead", "").has("changed", "1")
	c.do("PUT", "/v1/topics/orders/groups/later", "").ok()
	if first, later := c.consume("first", ""), c.consume("later", ""); first != "opened" || later != "opened closed" {
		t.Errorf("the first group has read %q, and the later one %q", first, later)
	}
}

// Goal: dead letters are listed, retried and purged by group, also after a
// reset. A purge without a group takes those of all groups.
func TestDeadLettersByGroup(t *testing.T) {
	c := start(t)
	c.makeLog("bad")
	for _, group := range []string{"a", "b", "c", "d"} {
		c.do("PUT", "/v1/topics/orders/groups/"+group, "").ok()
		c.consume(group, "bad")
	}
	dead := func(query string) answer { return c.do("GET", "/v1/topics/orders/dead"+query, "").ok() }
	c.post("orders/groups/a/reset?to=latest", "")

	dead("?group=a").has("items.#", "1", "items.0.value", "bad", "items.0.key", "anna", "done", "true")
	c.post("orders/dead/retry?group=a", "").has("redriven", "1")
	if a, b := c.consume("a", ""), c.consume("b", ""); a != "bad" || b != "" {
		t.Errorf("a has read %q, and b %q", a, b)
	}
	c.post("orders/dead/purge?group=b", "").has("purged", "1")
	dead("").has("items.#", "2", "items.0.group", "c")
	c.post("orders/dead/purge", "").has("purged", "2")
}

// Goal: a log with groups or a retention of its own becomes a queue only on
// request. A dead-letter topic and a log that a publish has left behind may.
func TestLogStaysALog(t *testing.T) {
	c := start(t)
	c.makeLog()
	c.do("PUT", "/v1/topics/orders/groups/billing", "").ok()
	c.do("PUT", "/v1/topics/kept", `{"settings": {"retention_ms": "7d"}}`).ok()
	c.do("PUT", "/v1/topics/app", `{"settings": {"retention_settled": false}}`).ok()
	for _, log := range []string{"orders", "kept", "app"} {
		path := "/v1/topics/" + log
		c.do("POST", path+"/receive", "").refused(409, "GROUP_EXISTS_MISMATCH", "would stop its retention")
		c.do("PUT", path, `{"queue": true}`).refused(409, "GROUP_EXISTS_MISMATCH", "would stop its retention")
		if a := c.sqs("CreateQueue", "", object{"QueueName": log}); !strings.Contains(a.body, "it is a log") {
			t.Errorf("CreateQueue of %s: %s", log, a.body)
		}
		c.do("GET", path, "").has("kind", "log")
		c.do("PUT", path, `{"queue": true, "convert": true}`).ok().has("kind", "queue")
	}

	c.do("PUT", "/v1/topics/plain", "").ok()
	c.do("PUT", "/v1/topics/failed", `{"settings": {"retention_ms": "7d"}}`).ok()
	c.do("PATCH", "/v1/topics/orders", `{"dead_letter_topic": "failed"}`).ok()
	for _, topic := range []string{"plain", "failed", "orders.dlq"} {
		c.post(topic+"/receive", "")
	}
}

// Goal: a group that forced retention has passed shows how many messages it has
// lost, and so does the log. A reset warns only if it asks for removed ones.
func TestLossToRetention(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	c := n.caller
	c.makeLog("1", "2", "3")
	c.do("PUT", billing, "").has("lost", "")
	c.do("PUT", "/v1/topics/orders/groups/late", `{"start": "latest"}`).ok()
	c.do("PATCH", "/v1/topics/orders", `{"settings": {"retention_ms": 1, "retention_force": true}}`).ok()
	eventually(t, "the loss is logged", func() bool { return strings.Contains(n.log.String(), `orders/billing\" has lost 3 in total`) })
	c.do("GET", billing, "").has("lag", "0", "lost", "3")
	c.do("GET", "/v1/topics/orders/groups/late", "").has("lost", "")
	if count := strings.Count(n.log.String(), "has lost"); count != 1 {
		t.Errorf("%d warnings", count)
	}

	warns := func(to string) bool {
		return strings.Contains(c.do("POST", billing+"/reset?dry_run=true&to="+to, "").ok().get("warning"), "may be missing")
	}
	eventually(t, "the messages are removed", func() bool { return warns("-1h") })
	c.do("PATCH", "/v1/topics/orders", `{"settings": {"retention_ms": "default"}}`).ok()
	c.post("orders/messages", "4")
	for to, want := range map[string]bool{"-1h": true, "3": true, "4": false, "earliest": false, "latest": false} {
		if warns(to) != want {
			t.Errorf("the warning of a reset to %s is not %v", to, want)
		}
	}
}
