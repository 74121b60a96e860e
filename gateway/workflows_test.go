//go:build linux || darwin

package gateway_test

import "testing"

// Goal: a worker without a library can run a workflow, and may repeat each
// request.
func TestWorkflowOverHTTP(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.makeQueue("parts")
	id := c.post("q/messages?name=order", "x").get("job")
	receipt := c.post("q/receive", "").has("items.0.workflow", "").get("items.0.receipt")
	body := func(fields string) string { return `{"receipt": "` + receipt + `", ` + fields + `}` }
	save := func(value string) answer {
		return c.post("q/save", `{"items": [{"receipt": "bad"}, `+body(`"name": "charge", "value": `+value)+`]}`)
	}
	save("1").has("failed", "1", "items.1.step", "")
	save("2").has("items.1.step.value", "1")

	c.do("POST", "/v1/topics/q/spawn", body(`"name": "s", "queue": "none", "items": [{"value": 1}]`)).refused(404, "UNKNOWN_TOPIC", "")
	c.do("POST", "/v1/topics/q/spawn", body(`"name": "s", "queue": "parts", "items": [{"value": 1, "name": "n"}]`)).refused(400, "MALFORMED_PAYLOAD", "in a step")
	c.do("POST", "/v1/topics/q/wait", body(`"name": "w", "kind": "wait"`)).refused(400, "MALFORMED_PAYLOAD", "timeout")
	for range 2 {
		c.post("q/spawn", body(`"name": "s", "queue": "parts", "items": [{"value": 1}], "seal": true`)).has("step.children.spawned", "1")
	}
	for range 2 {
		c.post("q/wait", body(`"name": "s", "kind": "set"`)).has("suspended", "true")
	}
	save("3").has("items.1.error.name", "UNKNOWN_DELIVERY")
	c.job(id).has("state", "delayed", "suspended", "true", "workflow", id, "waits_for.name", "s")
	c.do("GET", "/v1/topics/q", "").has("delayed", "1", "suspended", "1")
	c.do("GET", "/v1/topics/q/jobs?state=suspended", "").has("items.0.job", id)
	c.post("q/jobs/signal?name=order", `{"signal": "go", "value": "yes", "id": "a"}`).has("job", id, "deduplicated", "false")
	c.post("q/jobs/"+id+"/signal", `{"signal": "go", "id": "a"}`).has("deduplicated", "true")
	c.do("GET", "/v1/topics/q/jobs/"+id+"/steps", "").has("items.#", "2", "signals.0.name", "go")

	child := c.post("parts/receive", "").get("items.0.receipt")
	c.post("parts/ack", `{"receipts": ["`+child+`"], "results": {"`+child+`": 7}}`).has("failed", "0")
	receipt = c.post("q/receive?wait=30s", "").has("items.0.workflow", id).get("items.0.receipt")
	c.post("q/wait", body(`"name": "s", "kind": "set"`)).has("step.state", "done")
	c.do("GET", "/v1/topics/q/jobs/"+id+"/children?set=s", "").has("items.0.result", "7")
	c.post("q/wait", body(`"name": "go", "kind": "signal"`)).has("step.value", "yes")
	c.post("q/ack", `{"receipts": ["`+receipt+`"]}`).has("failed", "0")
	c.do("POST", "/v1/topics/q/jobs/"+id+"/signal", `{"signal": "go"}`).refused(404, "UNKNOWN_JOB", "takes no signal")
}

// Goal: a workflow that dies in its first step is retried, signalled by its
// name and cancelled by its id. A plain dead job is refused with a reason.
func TestWorkflowAfterDeath(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	reject := func(stepBegan string) {
		receipt := c.post("q/receive?wait=30s", "").get("items.0.receipt")
		c.post("q/nack", `{"receipts": ["`+receipt+`"], "reject": true, "step_began": `+stepBegan+`}`).has("failed", "0")
	}
	id := c.post("q/messages?name=order", "x").get("job")
	reject("true")
	c.do("POST", "/v1/topics/q/jobs/signal?name=order", `{"signal": "go"}`).refused(404, "UNKNOWN_JOB", id)
	c.do("POST", "/v1/topics/q/jobs/retry?state=delayed&skip_failed=true", "").refused(400, "MALFORMED_PAYLOAD", "the state dead")
	c.post("q/jobs/retry?state=dead&skip_failed=true", "").has("changed", "1")
	current := c.job(id).has("state", "dead").get("current")
	c.post("q/jobs/signal?name=order", `{"signal": "go"}`).has("job", current)
	c.do("DELETE", "/v1/topics/q/jobs/"+id, "").has("job", current, "state", "cancelled")

	plain := c.post("q/messages", "x").get("job")
	reject("false")
	why := "job " + plain + ": it is dead and is not a workflow, so a cancel does not keep it from being retried; " +
		"to discard it, run: mortarmq dlq purge q --partition 0 --sequence 2"
	c.do("DELETE", "/v1/topics/q/jobs/"+plain, "").has("state", "dead", "warning", why)
	c.do("DELETE", "/v1/topics/q/jobs?state=dead", "").has("changed", "0", "refused", "1", "refusal", why)
}

// Goal: a signal needs the right signal or operate, and signal gives no other.
func TestRightToSignal(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("hook", "signal"), user("worker", without("operate")...)))
	c.as("root").makeQueue("q")
	job := "q/jobs/" + c.as("root").post("q/messages?name=order", "x").get("job")
	for _, path := range []string{job + "/signal", "q/jobs/signal?name=order"} {
		c.as("worker").do("POST", "/v1/topics/"+path, `{"signal": "go"}`).refused(403, "NOT_PERMITTED", "signal")
		c.as("hook").post(path, `{"signal": "go"}`)
		c.as("root").post(path, `{"signal": "go"}`)
	}
	c.as("worker").do("GET", "/v1/topics/"+job+"/steps", "").has("signals.#", "4")
	for _, request := range []string{"GET " + job + "/steps", "DELETE " + job, "POST q/messages", "POST q/receive"} {
		use{request: request}.send(c.as("hook")).refused(403, "NOT_PERMITTED", "")
	}
}
