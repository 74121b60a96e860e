//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strconv"
	"testing"
)

func (w *writer) act(action, more string) answer {
	return w.do("POST", "/v1/topics/q/step", fmt.Sprintf(`{"action": %q, "receipt": %q%s}`, action, w.receipt, more), "Mortarmq-Workflows", "5")
}

// newTenantJob publishes a job with a cost of 60 for the key a, whose bucket
// holds 100 and regains 1 a day.
func (c caller) newTenantJob() *writer {
	c.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"max_rate_per_key": "1/d", "max_burst": 100, "retry_backoff_base_ms": 0}}`).ok()
	w := &writer{caller: c, id: c.post("q/messages?key=a&cost=60&free_wakes=true", "x").get("job")}
	w.path = "/v1/topics/q/jobs/" + w.id + "/stream"
	return w
}

func (w *writer) lookUp() answer { return w.do("GET", "/v1/topics/q/jobs/"+w.id, "") }

// Goal: a metered step waits for a debt, which its lookup and a signed URL
// show, and resumes when the limit is raised.
func TestMeteredStep(t *testing.T) {
	w := start(t).newTenantJob()
	w.receive()
	page := w.follow(w.sign("", "{}"), "")
	w.act("meter", "").ok().has("suspended", "", "budget.scope", "")
	w.act("meter", `, "name": "x"`).refused(400, "MALFORMED_PAYLOAD", "takes no name")
	w.act("cost", `, "cost": 150`).has("budget.scope", "key")
	w.act("meter", `, "hold": true`).has("budget.scope", "key", "suspended", "")
	for range 2 {
		w.act("meter", "").has("suspended", "true")
	}
	page.want("budget key")
	w.lookUp().has("state", "ready", "budget.scope", "key", "reported_cost", "150")
	w.do("GET", "/v1/topics/q/balances", "").has("items.0.key", "a", "items.0.balance", "-50")
	w.post("q/receive", "", "Mortarmq-Workflows", "5").has("items.#", "0")

	w.do("PUT", "/v1/topics/q/limit?key=a&max_rate=unlimited", "").ok()
	page.want("budget")
	w.receive()
	w.lookUp().has("attempts", "1", "budget.scope", "")
	w.post("q/limit/pause?key=a", "")
	w.act("meter", `, "hold": true`).has("budget.paused", "true")
	w.act("cost", `, "cost": 5`).ok()
	w.settle("ack", "")
	page.want("end done")
	w.lookUp().has("reported_cost", "155")
	w.do("GET", "/v1/topics/q/finished", "").has("items.0.reported_cost", "155")
}

// Goal: the expected time of a job that has not started includes its own cost.
func TestExpectedStart(t *testing.T) {
	c := start(t)
	first, second := c.newTenantJob(), c.newTenantJob()
	first.receive()
	first.act("cost", `, "cost": 110`).ok()
	c.follow(second.path, "").want("budget key")
	for _, a := range []answer{second.lookUp(), c.do("GET", second.path+"/page", "")} {
		const dayMillis = 86_400_000
		if ms, _ := strconv.ParseFloat(a.get("budget.wait_ms"), 64); ms <= 69*dayMillis || ms > 70*dayMillis {
			t.Errorf("it waits for %v ms, want 70 days", ms)
		}
	}
}

// Goal: attempts that get their estimates back do not lock their key out.
func TestRefund(t *testing.T) {
	w := start(t).newTenantJob()
	for range 5 {
		w.receive()
		w.act("refund", "").ok()
		w.settle("nack", "")
	}
	w.do("GET", "/v1/topics/q/limit?key=a", "").has("balance", "95")
	w.lookUp().has("reported_cost", "", "workflow", "")
}

// Goal: the state diverged selects what held does.
func TestDivergedIsHeld(t *testing.T) {
	w := start(t).newWriter()
	w.settle("nack", `, "diverged": true, "text": "why"`)
	w.do("GET", "/v1/topics/q/jobs?state=diverged", "").has("items.0.job", w.id)
	w.post("q/jobs/proceed?state=diverged", "").has("changed", "1")
}
