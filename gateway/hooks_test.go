//go:build linux || darwin

package gateway_test

import (
	"net/url"
	"strconv"
	"strings"
	"testing"
)

// next receives a job as a worker that knows restarts.
func (c caller) next(queue string) answer {
	return c.post(queue+"/receive?wait=30s", "", "Mortarmq-Workflows", "5").has("items.#", "1")
}

// withReceipt returns the body of a workflow's request for a received job.
func withReceipt(job answer, fields string) string {
	return `{"receipt": "` + job.get("items.0.receipt") + `", ` + fields + `}`
}

// runHook receives a hook, checks which end it is for, and acknowledges it.
func (c caller) runHook(t *testing.T, queue, job, reason string) answer {
	t.Helper()
	hook, headers := c.next(queue).has("items.0.task", "undo", "items.0.on_dead", "", "items.0.on_cancel", ""), map[string]string{}
	for i := range 8 {
		header := "items.0.headers." + strconv.Itoa(i)
		headers[hook.get(header+".name")] = hook.get(header + ".value")
	}
	if headers["ended-job"] != job || headers["ended-queue"] != "q" || headers["ended-reason"] != reason {
		t.Fatalf("the hook of %s, which is %s, has %v", job, reason, headers)
	}
	c.post(queue+"/ack", receipts(hook, "")).has("failed", "0")
	return hook
}

var undoInCleanup = url.QueryEscape("undo?queue=cleanup&attempts=7")

// Goal: each kind of end starts its hook once, or none.
func TestHooksOfEnds(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	publish := func(more string) string {
		return c.post("q/messages?on_dead="+undoInCleanup+"&on_cancel="+undoInCleanup+more, "order 17").get("job")
	}
	dropped := publish("")
	c.do("DELETE", "/v1/topics/q/jobs/"+dropped, "").has("hooks.0.state", "waiting")
	publish("")
	c.sqs("PurgeQueue", "q", object{}).ok()
	c.job(dropped).has("hooks", "")

	rejected := publish("")
	c.post("q/nack", receipts(c.next("q"), `, "reject": true`))
	c.job(rejected).has("hooks.0.on", "dead", "hooks.0.state", "waiting")
	c.do("GET", "/v1/topics/q", "").has("hooks_waiting", "1")
	c.makeQueue("cleanup")
	c.runHook(t, "cleanup", rejected, "rejected").has("items.0.value", "order 17", "items.0.max_attempts", "7")
	c.job(rejected).has("hooks", "")

	crashed := publish("&attempts=1")
	c.post("q/receive?lease=10ms", "")
	c.runHook(t, "cleanup", crashed, "lease_expired")

	plain := c.post("q/messages", "x").get("job")
	publish("&name=n&delay=1h") // replace keeps a job that is due
	waiting := publish("&name=n&replace=true")
	c.do("DELETE", "/v1/topics/q/jobs?state=ready", "").has("changed", "2",
		"warning", "each cancelled job starts its on_cancel hook, if it has one; a purge of the queue starts none")
	c.runHook(t, "cleanup", waiting, "cancelled")
	c.job(plain).has("hooks", "")

	late := publish("&expires=1ms")
	c.post("cleanup/receive?wait=20ms", "").has("items.#", "0")
	c.post("q/receive", "").has("items.#", "0")
	c.runHook(t, "cleanup", late, "too_late")

	c.do("PUT", "/v1/topics/q/schedules/s", `{"every": "1d", "on_cancel": "undo"}`).ok()
	scheduled := c.post("q/schedules/s/run", "").get("job")
	c.do("DELETE", "/v1/topics/q/jobs/"+scheduled, "").ok()
	c.runHook(t, "q", scheduled, "cancelled")
}

// Goal: a dead letter in a named queue starts no hook when it dies again.
func TestDeadLetterHasNoHook(t *testing.T) {
	c := start(t)
	c.makeQueue("letters")
	c.makeQueue("cleanup")
	c.do("PUT", "/v1/topics/q", `{"queue": true, "dead_letter_topic": "letters"}`).ok()
	for range 2 {
		job := c.post("q/messages?on_dead="+undoInCleanup, "x").get("job")
		c.post("q/nack", receipts(c.next("q"), `, "reject": true`))
		c.runHook(t, "cleanup", job, "rejected")
		c.post("letters/nack", receipts(c.next("letters"), `, "reject": true`))
	}
}

// Goal: a job that cancels another starts after that one, its running child and
// its hook. The child that never started has no hook.
func TestIfRunningCancel(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "order": "key"}`).ok()
	c.makeQueue("parts")
	const publish = "q/messages?name=n&key=k&if_running=cancel&on_cancel=undo&attempts=1"
	old := c.post(publish, "old").get("job")
	run := c.next("q")
	c.post("q/spawn", withReceipt(run, `"name": "s", "queue": "parts", "items": [{"value": 1}, {"value": 2, "on_cancel": "undo"}]`))
	child := c.next("parts")
	successor := c.post(publish, "new").get("job")
	c.post("q/jobs/signal?name=n", `{"signal": "go"}`).has("job", successor)
	c.post("q/nack", receipts(run, ""))
	c.job(old).has("state", "cancelled", "hooks.0.state", "children")
	c.post("q/receive?wait=20ms", "").has("items.#", "0")

	c.post("parts/ack", receipts(child, ""))
	eventually(t, "the hook is stored", func() bool { return c.job(old).get("hooks.0.state") == "stored" })
	c.job(successor).has("state", "blocked")
	c.runHook(t, "q", old, "cancelled")
	c.next("q").has("items.0.job", successor)
	c.post("parts/receive", "").has("items.#", "0")
}

// Goal: the retry of a joined job takes its name back, or is refused.
func TestRetryOfJoinedJob(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	join := func() answer { return c.post("q/messages?name=n&if_running=join", "x") }
	first := join().get("job")
	run := c.next("q")
	join().has("job", first, "deduplicated", "true")
	c.post("q/nack", receipts(run, `, "reject": true`))
	join().has("deduplicated", "false")
	c.do("POST", "/v1/topics/q/jobs/"+first+"/retry", "").has("reason", "name_taken").refused(409, "GROUP_EXISTS_MISMATCH", "")
	c.post("q/nack", receipts(c.next("q"), `, "reject": true`))
	c.post("q/jobs/retry?state=dead", "").has("changed", "1", "refused", "1")
	join().has("job", c.job(first).get("successor"))
}

// Goal: a restart keeps the job, its untaken signals and the ids of taken ones.
func TestRestartOverHTTP(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	send := func(n string) string {
		item := `{"value": "first", "name": "n", "if_running": "join", "signal": "add", "signal_value": ` + n + `, "id": "` + n + `"}`
		return c.post("q/batch", item).has("failed", "0").get("items.0.job")
	}
	id := send("1")
	c.post("q/jobs/"+id+"/signal", `{"signal": "add", "value": 2, "id": "two"}`)
	send("3")
	run := c.next("q").has("items.0.value", "first")
	take := func(step, want string) {
		c.post("q/wait", withReceipt(run, `"kind": "signal", "signal": "add", "name": "`+step+`"`)).has("step.value", want)
	}
	take("a", "1")
	take("b", "2")
	for range 2 {
		c.post("q/restart", withReceipt(run, `"value": "second"`)).has("suspended", "true")
	}
	send("1")
	c.post("q/jobs/"+id+"/signal", `{"signal": "add", "value": 2, "id": "two"}`).has("deduplicated", "true")
	c.do("GET", "/v1/topics/q/jobs/"+id+"/steps", "").has("items.#", "0", "signals.#", "1", "restarts", "1", "arguments", "second")
	c.post("q/receive", "").has("items.#", "0") // a released worker would take the old value

	run = c.next("q").has("items.0.job", id, "items.0.workflow", id)
	take("a", "3")
	for _, state := range []string{"ready", "done"} { // the second run takes no signal
		c.post("q/restart", withReceipt(run, `"for_signals": true`))
		send("4")
		c.post("q/ack", receipts(run, "")).has("failed", "0")
		c.job(id).has("state", state, "restarts", "2")
		if state == "ready" {
			c.job(id).has("value", "second")
			run = c.next("q")
		}
	}
	c.job(id).has("untaken_signals", "1")
}

// Goal: a workflow with too many signals refuses its sender, and nobody else.
func TestPublishMeetsLimitOfSignals(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	const item = `{"value": 1, "name": "n", "if_running": "join", "signal": "s"}` + "\n"
	for range 2 {
		c.post("q/batch", strings.Repeat(item, 512)).has("failed", "0")
	}
	c.post("q/batch", item+`{"value": 1, "name": "other"}`).has("failed", "1", "items.0.error.reason", "workflow_limit")
}

// Goal: each of these options needs its right, and bad ones are named.
func TestRefusedHooksAndIdentities(t *testing.T) {
	narrow := user("narrow")
	narrow["publish"], narrow["operate"] = []string{"q"}, []string{"q"}
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("web", "publish"), user("chat", "publish", "signal"), narrow))
	c.as("root").makeQueue("q")
	publish := func(as, query string) answer { return c.as(as).do("POST", "/v1/topics/q/messages?"+query, "x") }
	publish("narrow", "on_dead=undo").ok()
	publish("narrow", "on_cancel="+undoInCleanup).refused(403, "NOT_PERMITTED", "cleanup")
	c.as("narrow").do("PUT", "/v1/topics/q/schedules/s", `{"every": "1d", "on_dead": "undo?queue=cleanup"}`).refused(403, "NOT_PERMITTED", "cleanup")
	publish("web", "name=n&if_running=join").ok()
	publish("web", "name=n&if_running=join&signal=s").refused(403, "NOT_PERMITTED", "signal")
	publish("chat", "name=n&if_running=join&signal=s").ok()
	publish("chat", "name=n&if_running=cancel").refused(403, "NOT_PERMITTED", "operate")
	c.as("web").do("POST", "/v1/topics/q/restart", withReceipt(c.as("root").next("q"), `"value": "y"`)).refused(403, "NOT_PERMITTED", "")

	for query, words := range map[string]string{
		"if_running=join": "needs a name", "name=n&if_running=skip": "join or cancel", "name=n&signal=s": "if_running",
		"name=n&if_running=join&replace=true": "not both", "name=n&if_running=join&signal=s&signal_value=yes": "JSON",
		"on_dead=undo%3Fkey=k": "takes queue", "on_dead=undo%3Fqueue=q.dlq": "on_dead", "on_cancel=%3Fqueue=q": "task must be",
	} {
		publish("root", query).refused(400, "MALFORMED_PAYLOAD", words)
	}
}
