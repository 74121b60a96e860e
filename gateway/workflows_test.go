//go:build linux || darwin

package gateway_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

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
	c.job(id).has("state", "suspended", "suspended", "true", "workflow", id, "waits_for.name", "s")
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

// sleeper publishes a workflow with some steps, and lets it wait for the signal
// "go". It returns its id.
func (c caller) sleeper(queue, value string, steps ...string) string {
	id := c.post(queue+"/messages?task=refund", value).get("job")
	receipt := `{"receipt": "` + c.post(queue+"/receive?wait=30s", "").get("items.0.receipt") + `", `
	for i, v := range steps {
		c.post(queue+"/save", `{"items": [`+receipt+`"name": "step`+strconv.Itoa(i)+`", "value": `+v+`}]}`).has("failed", "0")
	}
	c.post(queue+"/wait", receipt+`"name": "go", "kind": "signal"}`).has("suspended", "true")
	return id
}

// Goal: the list has each workflow that can go on once, with its content and
// its steps, also across pages that end by their size.
func TestListWorkflows(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	end := func(id, how, fields string) {
		c.post("q/jobs/"+id+"/signal", `{"signal": "go"}`)
		receipt := c.post("q/receive?wait=30s", "").get("items.0.receipt")
		c.post("q/"+how, `{"receipts": ["`+receipt+`"]`+fields+`}`).has("failed", "0")
	}
	end(c.sleeper("q", "done"), "ack", "")
	dead := c.sleeper("q", "dead", "1")
	end(dead, "nack", `, "reject": true`)
	c.job(dead).has("state", "dead")
	large := `"` + strings.Repeat("x", 400<<10) + `"`
	want := []string{dead, c.sleeper("q", "a", large), c.sleeper("q", "b", large, large, large, large), c.sleeper("q", "c")}
	c.post("q/messages", "plain")

	c.do("GET", "/v1/topics/q/workflows?max=1", "").has("total", "4", "items.#", "1",
		"items.0.job.state", "dead", "items.0.job.value", "dead", "items.0.job.task", "refund", "items.0.steps.items.0.value", "1")
	var got []string
	for after := ""; ; {
		page := c.do("GET", "/v1/topics/q/workflows?after="+after, "")
		for i := 0; page.get("items."+strconv.Itoa(i)+".job.job") != ""; i++ {
			item := "items." + strconv.Itoa(i)
			got = append(got, page.get(item+".job.job"))
			if isLong := page.get(item+".job.value") == "b"; isLong != (page.get(item+".steps.next") != "") {
				t.Errorf("the steps of %s go on at %q", got[len(got)-1], page.get(item+".steps.next"))
			}
		}
		if after = page.get("next"); after == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}

	current := c.post("q/jobs/"+dead+"/retry", "").get("successor")
	c.do("GET", "/v1/topics/q/workflows?max=1", "").has("items.0.job.job", current, "items.0.job.workflow", dead)
	c.do("GET", "/v1/topics/q/workflows?after=x", "").refused(400, "MALFORMED_PAYLOAD", "after")
}

// Goal: the right read shows all that a replay needs, and allows nothing else.
func TestRightToRead(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("ci", "read")))
	c.as("root").makeQueue("q")
	c.as("root").do("PATCH", "/v1/topics/q", `{"settings": {"private_results": "true"}}`)
	job := "q/jobs/" + c.as("root").sleeper("q", "x", "1")
	c.as("ci").do("GET", "/v1/topics/q/workflows", "").has("items.0.job.value", "x")
	c.as("ci").do("GET", "/v1/topics/"+job, "").has("value", "x")
	c.as("ci").do("GET", "/v1/topics/"+job+"/steps", "").has("items.0.value", "1")
	c.as("ci").do("GET", "/v1/topics/"+job+"/status?key=k", "").has("found", "false")
	c.as("ci").do("GET", "/v1/topics/q", "").has("suspended", "1")
	for _, request := range []string{"DELETE " + job, "POST " + job + "/retry", "POST q/messages", "POST q/receive", "POST q/pause", "DELETE q"} {
		use{request: request}.send(c.as("ci")).refused(403, "NOT_PERMITTED", "")
	}
	c.as("ci").do("POST", "/v1/topics/"+job+"/signal", `{"signal": "go"}`).refused(403, "NOT_PERMITTED", "")
}
