//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// startChecked is startFlow for a worker of version v1 that can check replays.
func startChecked(t *testing.T, query string, settings ...string) *flow {
	c := start(t, settings...)
	c.makeQueue("q")
	c.makeQueue("parts")
	f := &flow{caller: c, id: c.post("q/messages?"+query, "x").get("job"), version: "v1"}
	f.run()
	return f
}

// isAt checks the place. Each call is its kind and its name.
func (f *flow) isAt(calls ...string) answer {
	a := f.about("GET", "/steps").has("place.calls.#", strconv.Itoa(len(calls)))
	for i, call := range calls {
		kind, name, _ := strings.Cut(call, " ")
		a.has(fmt.Sprintf("place.calls.%d.call", i), kind, fmt.Sprintf("place.calls.%d.name", i), name)
	}
	return a
}

func (f *flow) sleep(signal string) {
	f.step("wait", signal, `"kind": "signal"`).has("suspended", "true")
}

func (f *flow) diverge(text string) {
	f.post("q/nack", fmt.Sprintf(`{"receipts": [%q], "diverged": true, "text": %q, "logs": {%[1]q: "replayed"}}`, f.receipt, text)).has("failed", "0")
}

// Goal: each call that records something moves the place, and gets an order
// when it ends. Repeats, statuses, patches and signals do neither.
func TestPlaceAndOrder(t *testing.T) {
	f := startChecked(t, "")
	f.isAt()
	f.step("fail", "a", `"duration_ms": 7`).has("order", "1", "step.duration_ms", "7")
	f.post("q/save", `{"items": [`+f.body(`"name": "a", "duration_ms": 12`)+`]}`).has("items.0.order", "2")
	f.step("wait", "w", `"kind": "signal", "hold": true`).has("order", "")
	f.isAt("wait w").has("items.0.duration_ms", "12")
	f.startChild("c")
	f.save("a", "2").has("items.0.order", "2")
	f.step("wait", "w", `"kind": "signal", "hold": true`)
	f.step("status", "k", `"value": 1`)
	f.step("patch", "p", `"value": true`)
	f.isAt("start c").has("items.2.start_order", "3")

	f.do("POST", "/v1/topics/q/step", f.body(`"action": "suspend", "steps": ["w", "c"]`)).has("suspended", "true")
	f.signal("w", "1")
	f.run()
	f.isAt("wait w", "result c").has("items.1.state", "done", "items.1.order", "")
	for range 2 {
		f.step("wait", "w", `"kind": "signal"`).has("order", "4", "step.order", "4")
	}
	f.isAt("wait w", "result c")

	f.step("cancel", "c").has("order", "5", "step.cancel_order", "5")
	f.step("wait", "c", `"kind": "set"`).has("order", "6", "step.state", "failed")
	f.isAt("cancel c")
	f.step("catch", "c").has("order", "7")
	f.isAt("result c")
	// Python 0.6.0 takes an answer with only unknown fields for a proxy's.
	f.step("give_up", "c").has("order", "")
	f.step("status", "c", `"value": 1`).has("order", "")
	f.save("z", "1")

	f.nack(true)
	f.about("POST", "/retry")
	f.run()
	f.isAt("step z")
	f.nack(true)
	f.about("POST", "/retry?from_step=z")
	f.isAt("start c").has("patches.0.value", "true", "patches.0.waived", "true")

	f.run()
	f.post("q/restart", f.body(`"checked": true`)).has("suspended", "true")
	f.run()
	f.isAt().has("patches", "")
	f.save("a", "1").has("items.0.order", "1")
}

// Goal: only a new answer can be saved as waived.
func TestWaivedPatch(t *testing.T) {
	f := startChecked(t, "")
	f.step("patch", "p", `"value": true, "waived": true`).has("patch.waived", "true")
	f.step("patch", "p", `"value": false`).has("patch.value", "true", "patch.waived", "true")
	f.step("patch", "q", `"value": true`).has("patch.waived", "")
	f.step("patch", "q", `"value": true, "waived": true`).has("patch.waived", "")
	f.about("GET", "/steps").has("patches.0.waived", "true", "patches.1.waived", "")
	f.step("status", "k", `"waived": true`).refused(400, "MALFORMED_PAYLOAD", "takes no waived")
}

// Goal: a patch keeps its first answer, has its own names, and has a limit.
func TestPatches(t *testing.T) {
	f := startChecked(t, "")
	f.save("p", "1")
	f.step("patch", "p", `"value": false`).has("patch.value", "false")
	f.step("patch", "p", `"value": true`).has("patch.name", "p", "patch.value", "false")
	f.step("patch", "q", `"value": 1`).refused(400, "MALFORMED_PAYLOAD", "true or false")
	for i := range 255 {
		f.step("patch", strconv.Itoa(i), `"value": true`).has("patch.value", "true")
	}
	if a := f.step("patch", "more", `"value": true`); a.get("reason") != "workflow_limit" {
		t.Errorf("one patch too many: %q", a.get("message"))
	}
	f.about("GET", "/steps?max=1").has("items.#", "1", "patches.#", "256", "patches.0.name", "p")
	f.job(f.id).has("checked", "true")
}

// Goal: a worker that cannot check gets no checked workflow, and hundreds of
// them do not keep it from other jobs.
func TestCheckedNeedsNewWorker(t *testing.T) {
	f := startChecked(t, "")
	var receipts []string
	for range 200 {
		f.post("q/save", `{"items": [`+f.body(`"name": "a", "checked": true`)+`]}`).has("failed", "0")
		receipts = append(receipts, strconv.Quote(f.receipt))
		f.id = f.post("q/messages", "x").get("job")
		f.run()
	}
	f.post("q/nack", `{"receipts": [`+strings.Join(receipts, ",")+`], "release": true}`).has("failed", "0")
	plain := f.post("q/messages", "y").get("job")

	old := &flow{caller: f.caller, isOlder: true}
	old.run().has("items.0.job", plain)
	old.receive("0s").has("items.#", "0")
	f.run().has("items.0.failures", "0")
}

// Goal: a held job loses nothing, and shows why it is held until a run goes on.
func TestHold(t *testing.T) {
	f := startChecked(t, "attempts=1", "history_ms=3600000")
	f.sleep("approval")
	f.signal("later", "1")
	f.signal("approval", "2")

	f.version = "v2"
	f.run()
	for range 2 { // the second is a repeat
		f.diverge("it wanted pay")
	}
	f.job(f.id).has("state", "suspended", "suspended", "true", "attempts", "1", "error", "it wanted pay",
		"held.error", "it wanted pay", "held.version", "v2", "held.count", "1")
	f.do("GET", "/v1/topics/q/jobs?state=suspended", "").has("items.0.held.error", "it wanted pay")
	f.about("GET", "/history").has("runs.1.outcome", "held", "runs.1.error", "it wanted pay", "runs.1.version", "v2", "runs.1.log", "replayed")

	f.run().has("items.0.attempt", "1", "items.0.failures", "0")
	f.isAt("wait approval").has("holds", "1", "signals.#", "1")
	f.diverge("again")
	f.job(f.id).has("held.error", "again", "held.count", "2")

	f.version = "v0"
	f.run()
	f.save("refuse", "1")
	f.job(f.id).has("held", "", "error", "")
	f.isAt("step refuse").has("holds", "")
}
