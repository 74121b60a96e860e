//go:build linux || darwin

package gateway_test

import "testing"

// Goal: a schedule gives its task to its jobs, and lists, retries and cancels
// select by it.
func TestTaskSelectsJobs(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	const jobs = "/v1/topics/q/jobs"
	run := func(task string) string {
		c.do("PUT", "/v1/topics/q/schedules/"+task, `{"every": "9d", "key": "k", "task": "`+task+`"}`).has("task", task, "headers", "")
		return c.post("q/schedules/"+task+"/run", "").get("job")
	}
	mail, report := run("mail"), run("report")
	c.post("q/messages?delay=1h", "no task", "Mq-Header-Task", "mail").ok()

	c.job(mail).has("task", "mail", "headers.#", "2")
	c.do("GET", jobs+"?task=mail", "").has("items.#", "1", "items.0.job", mail, "items.0.task", "mail")
	c.do("GET", jobs+"?task=mail&key=other", "").has("items.#", "0")
	c.post("q/jobs/retry?task=mail", "").has("changed", "0")
	c.do("DELETE", jobs+"?task=&state=ready", "").refused(400, "MALFORMED_PAYLOAD", "empty")
	c.do("DELETE", jobs+"?task=mail&name=n", "").refused(400, "MALFORMED_PAYLOAD", "one job")
	c.do("DELETE", jobs+"?task=mail", "").has("changed", "1")
	c.job(mail).has("state", "cancelled")
	c.job(report).has("state", "ready")
}

// Goal: every way in refuses an invalid task with the same words.
func TestTaskIsChecked(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	for _, a := range []answer{
		c.do("POST", "/v1/topics/q/messages?task=%FF", "x"),
		c.do("POST", "/v1/topics/q/batch", `{"value": 1, "task": "a\n"}`),
		c.do("PUT", "/v1/topics/q/schedules/s", `{"every": "9d", "task": "a\n"}`),
		c.do("GET", "/v1/topics/q/jobs?task=%00", ""),
	} {
		a.refused(400, "MALFORMED_PAYLOAD", "task must be 1 to 255 bytes")
	}
}

// Goal: a task reaches the worker, also after a dead letter and its redrive.
func TestTaskStaysWithJob(t *testing.T) {
	for _, letters := range []string{"", "letters"} {
		t.Run("to "+letters, func(t *testing.T) {
			c := start(t)
			c.makeQueue("letters")
			c.do("PUT", "/v1/topics/q", `{"queue": true, "dead_letter_topic": "`+letters+`"}`).ok()
			id := c.post("q/messages?task=mail", "x", "Mq-Header-A", "b").get("job")
			receipt := c.post("q/receive?wait=1m", "").has("items.0.task", "mail", "items.0.headers.#", "1").get("items.0.receipt")
			c.post("q/nack", `{"receipts": ["`+receipt+`"], "reject": true}`).has("failed", "0")
			c.job(id).has("state", "dead", "task", "mail")
			c.post("q/jobs/retry?state=dead&task=mail", "").has("changed", "1")
			c.post("q/receive?wait=1m", "").has("items.0.task", "mail", "items.0.headers.#", "1")

			c.post("q/batch", `{"value": 1, "task": "report"}`).has("failed", "0")
			c.post("q/receive?wait=1m", "").has("items.0.task", "report", "items.0.headers", "")
		})
	}
}

// Goal: a log of format 5 gets no task.
func TestPinnedRefusesTasks(t *testing.T) {
	c := start(t, "format_version=5")
	c.makeQueue("q")
	c.do("POST", "/v1/topics/q/messages?task=t", "x").refused(503, "METADATA_READ_ONLY", "format version 6")
	c.do("PUT", "/v1/topics/q/schedules/s", `{"every": "9d", "task": "t"}`).refused(503, "UNSUPPORTED_VERSION", "format version 6")
	c.post("q/messages", "x").has("sequence", "1")
}
