//go:build linux || darwin

package gateway_test

import (
	"strings"
	"testing"
)

// take receives the next job of q, and returns the body that settles it.
func (c caller) take(more string) string {
	return `{"receipts": ["` + c.post("q/receive?lease=1h&wait=10s", "").get("items.0.receipt") + `"]` + more + `}`
}

func (c caller) job(id string) answer { return c.do("GET", "/v1/topics/q/jobs/"+id, "") }

// Goal: a job is followed through its states, and its cancel is told by extend.
func TestJobStates(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	id := c.post("q/messages?delay=1h&key=k", "x").get("job")
	c.job(id).has("state", "delayed", "value", "x", "key", "k")
	c.post("q/jobs/"+id+"/retry", "").has("state", "ready")
	trace := "first" + strings.Repeat("x", 4000) + "last"
	c.post("q/nack", c.take(`, "delay": "1h", "text": "`+trace+`"`)).has("failed", "0")
	c.job(id).has("state", "retrying", "attempts", "1", "error", trace)
	c.post("q/jobs/retry?state=retrying", "").has("changed", "1")

	receipt := c.take("")
	c.do("GET", "/v1/topics/q/jobs?state=running", "").has("items.0.job", id)
	c.do("DELETE", "/v1/topics/q/jobs/"+id, "").has("state", "running", "cancelling", "true")
	c.post("q/extend", receipt).has("items.0.error.name", "JOB_CANCELLED")
	c.post("q/nack", receipt).has("failed", "0")
	c.job(id).has("state", "cancelled")
	c.do("GET", "/v1/topics/q", "").has("ready", "0", "in_flight", "0", "dead", "0")

	c.job("nonsense").refused(400, "MALFORMED_PAYLOAD", "job id")
	c.makeQueue("other")
	c.job(c.post("other/messages", "x").get("job")).refused(404, "UNKNOWN_JOB", "another topic")
	c.do("DELETE", "/v1/topics/q/jobs", "").refused(400, "MALFORMED_PAYLOAD", "select")
	c.do("DELETE", "/v1/topics/q/jobs?state=ready&key=", "").refused(400, "MALFORMED_PAYLOAD", "empty")
}

// Goal: dead jobs are listed under their queue and retried one by one, wherever
// their dead letters are.
func TestDeadJobs(t *testing.T) {
	for _, body := range []string{`{"queue": true}`, `{"queue": true, "dead_letter_topic": "graves"}`} {
		t.Run(body, func(t *testing.T) {
			c := start(t)
			c.makeQueue("graves")
			c.do("PUT", "/v1/topics/q", body).ok()
			trace := strings.Repeat("x", 4096)
			var ids []string
			for _, value := range []string{"a", "b", "c"} {
				ids = append(ids, c.post("q/messages", value).get("job"))
				c.post("q/nack", c.take(`, "reject": true, "text": "`+trace+`"`)).has("failed", "0")
			}
			c.job(ids[1]).has("state", "dead", "error", trace, "value", "b", "attempts", "1")
			next := c.post("q/jobs/"+ids[1]+"/retry", "").get("successor")
			c.post("q/jobs/"+ids[1]+"/retry", "").has("successor", next)
			c.job(next).has("state", "ready", "value", "b", "headers", "")
			c.do("GET", "/v1/topics/q/jobs?state=dead", "").has("items.#", "2", "items.1.job", ids[2])
			c.post("q/jobs/retry?state=dead", "").has("changed", "2")
			c.do("GET", "/v1/topics/q", "").has("ready", "3")
			c.do("GET", "/v1/topics/graves", "").has("ready", "0")
		})
	}
}

// Goal: a publisher sees the state of a job and no content, and only an
// operator changes it.
func TestRightsOnJobs(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("pub", "publish"), user("sub", "consume"), user("none", "create")))
	c.as("root").makeQueue("q")
	id := c.as("pub").post("q/messages?key=k", "x").get("job")
	c.as("pub").job(id).has("state", "ready", "value", "", "key", "")
	c.as("sub").job(id).has("value", "x")
	c.as("none").job(id).refused(403, "NOT_PERMITTED", "")
	c.as("pub").do("GET", "/v1/topics/q/jobs", "").refused(403, "NOT_PERMITTED", "")
	for _, name := range []string{"pub", "sub"} {
		c.as(name).do("DELETE", "/v1/topics/q/jobs/"+id, "").refused(403, "NOT_PERMITTED", "operate")
		c.as(name).do("POST", "/v1/topics/q/jobs/retry?state=dead", "").refused(403, "NOT_PERMITTED", "operate")
		c.as(name).do("POST", "/v1/topics/q/dead/purge", "").refused(403, "NOT_PERMITTED", "operate")
	}
	c.as("root").post("q/dead/purge", "").has("purged", "0")
	// A selection that the purge ignored would discard too much.
	c.as("root").do("POST", "/v1/topics/q/dead/purge?task=a", "").refused(400, "MALFORMED_PAYLOAD", "task")
	c.as("root").do("POST", "/v1/topics/q/dead/purge", `{"task": "a"}`).refused(400, "MALFORMED_PAYLOAD", "")
}
