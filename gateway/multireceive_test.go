//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/server"
)

// queuesOf returns the field that names the default groups of some topics.
func queuesOf(topics ...string) string {
	var entries []object
	for _, topic := range topics {
		entries = append(entries, object{"topic": topic})
	}
	return `"queues": ` + toJSON(entries)
}

func (c caller) receiveAny(fields string, headers ...string) answer {
	c.t.Helper()
	return c.do("POST", "/v1/receive", "{"+fields+"}", headers...)
}

// fill makes queues with so many jobs each. A job's value is its queue's name.
func (c caller) fill(jobs int, queues ...string) {
	c.t.Helper()
	for _, q := range queues {
		c.makeQueue(q)
		for range jobs {
			c.post(q+"/messages", q)
		}
	}
}

// Goal: a long poll is answered by whichever queue gets a job, and leaves no
// receive behind in the others.
func TestMultiReceiveWaits(t *testing.T) {
	c := start(t)
	c.fill(0, "a", "b", "c")
	c.receiveAny(queuesOf("a", "b", "c")+`, "wait": "10ms"`).has("items.#", "0", "refused", "")
	var poll sync.WaitGroup
	poll.Go(func() {
		c.receiveAny(`"queues": [{"topic": "a"}, {"topic": "b", "lease": "7s"}, {"topic": "c"}], "wait": "1m", "lease": "1h", "max": 5`).
			has("items.#", "1", "items.0.entry", "1", "items.0.value", "x", "items.0.lease_ms", "7000")
	})
	c.awaitReceives("c", 1)
	c.post("b/messages", "x")
	poll.Wait()
	c.awaitReceives("a", 0)
	c.awaitReceives("c", 0)
}

// Goal: queues take turns unless the order is listed, also when acks carry the
// receives. A paused queue is passed.
func TestMultiReceiveOrder(t *testing.T) {
	c := start(t)
	drain := func(fields string) (order string) {
		got := c.receiveAny(fields).ok()
		queue, receipt := got.get("items.0.value"), got.get("items.0.receipt")
		for queue != "" {
			order += queue
			got = c.post(queue+"/ack", `{"receipts": ["`+receipt+`"], "next": {`+fields+`}}`).has("failed", "0")
			queue, receipt = got.get("next.0.value"), got.get("next.0.receipt")
		}
		return order
	}
	c.fill(3, "a", "b", "c")
	c.fill(0, "empty")
	order := drain(queuesOf("a", "empty", "b", "c"))
	if round := order[:3]; order != strings.Repeat(round, 3) || !strings.Contains(round, "a") || !strings.Contains(round, "b") || !strings.Contains(round, "c") {
		t.Errorf("in turns the queues were served as %s", order)
	}

	c.fill(2, "a", "b", "c")
	c.post("b/pause", "")
	if order := drain(queuesOf("c", "b", "empty", "a") + `, "order": "listed"`); order != "ccaa" {
		t.Errorf("as listed the queues were served as %s", order)
	}
}

// Goal: each entry is refused for itself, the others are served, and a refusal
// ends the wait. Missing groups are made.
func TestMultiReceiveRefusals(t *testing.T) {
	worker := user("worker")
	worker["consume"] = []string{"a", "b", "missing"}
	c := start(t, "users_file="+usersFile(t, user("all", allRights...), worker)).as("all")
	c.fill(1, "a", "secret")
	c.fill(0, "b")
	c.post("b/receive?group=of-b", "")
	list := `"queues": [{"topic": "missing"}, {"topic": "secret"}, {"topic": "b", "group": "new"}, {"topic": "a", "group": "of-b"},
		{"topic": "a", "group": "newer"}]`
	w := c.as("worker")
	got := w.receiveAny(list+`, "wait": "1m"`).has("items.0.entry", "4", "items.0.value", "a", "refused.#", "3",
		"refused.0.entry", "0", "refused.0.status", "404", "refused.0.error.name", "UNKNOWN_TOPIC",
		"refused.1.entry", "1", "refused.1.status", "403", "refused.2.entry", "3", "refused.2.status", "409")
	w.post("a/ack", `{"receipts": ["`+got.get("items.0.receipt")+`"], "next": {`+list+`}}`).has("failed", "0", "next", "[]", "next_refused.#", "3")
	w.receiveAny(list+`, "wait": "1m"`).has("items.#", "0", "refused.#", "3")
	w.receiveAny(queuesOf("secret")+`, "wait": "1m"`).has("items.#", "0", "refused.0.error.name", "NOT_PERMITTED")

	var poll sync.WaitGroup
	poll.Go(func() {
		w.receiveAny(`"queues": [{"topic": "a", "group": "newer"}, {"topic": "b"}], "wait": "1m"`).has("refused.0.entry", "1", "refused.0.status", "404")
	})
	c.awaitReceives("b", 1)
	c.do("DELETE", "/v1/topics/b", "").ok()
	poll.Wait()
}

// Goal: a malformed list fails the whole request, and with an ack settles
// nothing. The longest list works.
func TestMultiReceiveInput(t *testing.T) {
	c := start(t)
	var many []string
	for i := range 129 {
		many = append(many, fmt.Sprint("q", i))
	}
	c.fill(0, many[:127]...)
	c.fill(1, many[127])
	receipt := c.receiveAny(queuesOf(many[:128]...)).has("items.0.entry", "127").get("items.0.receipt")
	for fields, words := range map[string]string{
		`"queues": []`:                                   "1 to 128",
		queuesOf(many...):                                "1 to 128",
		queuesOf("a", "b", "a"):                          "0 and 2",
		queuesOf("a", ""):                                "entry 1",
		queuesOf("a") + `, "order": "any"`:               "turns or listed",
		queuesOf("a") + `, "max": 0`:                     "max",
		queuesOf("a") + `, "group": "g"`:                 "group",
		`"queues": [{"topic": "a", "group": "\u0001a"}]`: "group",
		`"queues": [{"topic": "a", "lease": "13h"}]`:     "lease",
	} {
		c.receiveAny(fields).refused(400, "MALFORMED_PAYLOAD", words)
		c.do("POST", "/v1/topics/q127/ack", `{"receipts": ["`+receipt+`"], "next": {`+fields+`}}`).refused(400, "MALFORMED_PAYLOAD", words)
	}
	c.post("q127/ack", `{"receipts": ["`+receipt+`"]}`).has("failed", "0")
}

// Goal: a repeat gets the same job from a new leader, in any order of the list
// and also queue by queue, though an earlier queue has a job by then. A long
// poll outlasts the leader.
func TestMultiReceiveAfterFailover(t *testing.T) {
	t.Parallel()
	leader, followers := byRole(t, startCluster(t, server.Options{}, nil))
	c := followers[0].caller
	c.fill(0, "a", "x", "y")
	c.fill(2, "b")
	const listed = `, "order": "listed", "lease": "1h"`
	receipt := leader.receiveAny(queuesOf("a", "b")+listed, "Idempotency-Key", "k").has("items.0.entry", "1").get("items.0.receipt")
	c.post("a/messages", "a")
	var poll sync.WaitGroup
	poll.Go(func() { c.receiveAny(queuesOf("x", "y")+`, "wait": "1m"`).has("items.0.entry", "1") })
	c.awaitReceives("y", 1)

	leader.kill()
	c.receiveAny(queuesOf("a", "b")+listed, "Idempotency-Key", "k").has("items.#", "1", "items.0.receipt", receipt, "items.0.attempt", "1")
	c.receiveAny(queuesOf("b", "a"), "Idempotency-Key", "k").has("items.0.receipt", receipt, "items.0.entry", "0")
	c.post("b/receive", "", "Idempotency-Key", "k").has("items.0.receipt", receipt)
	c.post("y/messages", "y")
	poll.Wait()
}
