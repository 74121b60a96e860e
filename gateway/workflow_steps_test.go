//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strings"
	"testing"
)

// flow is a job of the queue q, and a worker that has its last delivery.
type flow struct {
	caller
	id, receipt string
	isOlder     bool   // the worker announces no level
	version     string // of the worker, and its name
}

func startFlow(t *testing.T, query string, settings ...string) *flow {
	c := start(t, settings...)
	c.makeQueue("q")
	c.makeQueue("parts")
	return newFlow(c, query)
}

func newFlow(c caller, query string) *flow {
	f := &flow{caller: c, id: c.post("q/messages?"+query, "x").get("job")}
	f.run()
	return f
}

func (f *flow) run() answer {
	a := f.receive("30s").has("items.#", "1")
	f.receipt = a.get("items.0.receipt")
	return a
}

func (f *flow) receive(wait string) answer {
	level := "5"
	if f.isOlder {
		level = ""
	}
	return f.do("POST", "/v1/topics/q/receive?lease=1h&wait="+wait+"&worker="+f.version, "", "Mortarmq-Workflows", level, "Mortarmq-Worker-Version", f.version)
}

func (f *flow) body(fields ...string) string {
	return `{"receipt": "` + f.receipt + `", ` + strings.Join(fields, ", ") + `}`
}

func (f *flow) step(action, name string, fields ...string) answer {
	return f.do("POST", "/v1/topics/q/step", f.body(append(fields, fmt.Sprintf(`"action": %q, "name": %q`, action, name))...))
}

func (f *flow) save(name, value string) answer {
	return f.post("q/save", `{"items": [`+f.body(`"name": "`+name+`"`, `"value": `+value)+`]}`)
}

func (f *flow) nack(reject bool) {
	f.post("q/nack", fmt.Sprintf(`{"receipts": [%q], "reject": %t}`, f.receipt, reject)).has("failed", "0")
}

func (f *flow) about(method, tail string) answer {
	return f.do(method, "/v1/topics/q/jobs/"+f.id+tail, "")
}

func (f *flow) signal(name, value string) answer {
	return f.do("POST", "/v1/topics/q/jobs/"+f.id+"/signal", `{"signal": "`+name+`", "value": `+value+`}`)
}

func (f *flow) startChild(name string) {
	f.post("q/spawn", f.body(`"name": "`+name+`", "queue": "parts", "items": [{"value": 1}], "seal": true`))
}

// endChild acknowledges or rejects the oldest child, and returns its id.
func (f *flow) endChild(reject bool) string {
	child := f.post("parts/receive?wait=30s", "")
	if receipts := `{"receipts": ["` + child.get("items.0.receipt") + `"]`; reject {
		f.post("parts/nack", receipts+`, "reject": true}`)
	} else {
		f.post("parts/ack", receipts+"}")
	}
	return child.get("items.0.job")
}

// Goal: a step has its own attempts, and a retry gives them back. Once its
// failure is caught, only a retry from that step runs it again.
func TestStepFailure(t *testing.T) {
	f := startFlow(t, "attempts=1")
	fail := func() answer {
		return f.step("fail", "ship", `"error": {"type": "Down", "message": "m"}, "attempts": 2, "backoff": "1h"`)
	}
	useUp := func() {
		for range 2 {
			fail().has("step.state", "retrying", "step.failures", "1")
		}
		f.nack(false)
		f.do("GET", "/v1/topics/q/jobs?state=retrying", "").has("items.#", "1")
		f.about("POST", "/retry")
		f.run().has("items.0.failures", "0")
		fail().has("step.state", "failed", "step.error.type", "Down")
	}
	f.save("charge", "1")
	useUp()
	f.about("GET", "/steps").has("items.#", "1", "failures.0.error.message", "m")
	f.about("POST", "/retry?from_step=ship").refused(409, "GROUP_EXISTS_MISMATCH", "only a dead")
	f.nack(true)
	f.about("POST", "/retry")
	f.run()
	useUp()

	f.step("catch", "ship").has("step.state", "caught")
	f.save("ship", "2").has("items.0.step.state", "caught", "items.0.step.value", "")
	f.save("refund", "3")
	f.step("give_up", "ship")
	f.nack(true)
	f.about("POST", "/retry").refused(409, "GROUP_EXISTS_MISMATCH", "--from-step")
	f.about("POST", "/retry?from_step=shop").refused(409, "GROUP_EXISTS_MISMATCH", "no step")
	f.about("POST", "/retry?from_step=ship")
	f.run()
	fail().has("step.failures", "1")
	f.save("ship", "4").has("items.0.step", "")
	f.about("GET", "/steps").has("items.#", "2", "items.1.value", "4", "failures", "")
}

// Goal: a refused retry from a step keeps the steps, or says they are gone.
func TestRefusedRetryFromStep(t *testing.T) {
	const named = "name=n&if_running=join"
	f := startFlow(t, named)
	f.startChild("c")
	f.do("DELETE", "/v1/topics/parts/jobs?state=ready", "").has("changed", "1")
	f.step("wait", "c", `"kind": "set"`).has("step.state", "failed")
	f.save("ship", "1")
	f.nack(true)

	rival := newFlow(f.caller, named)
	f.about("POST", "/retry?from_step=ship").has("reason", "name_taken")
	f.about("GET", "/steps").has("items.#", "2")
	rival.nack(true)

	f.about("POST", "/retry?from_step=ship").refused(409, "GROUP_EXISTS_MISMATCH", "already forgotten")
	f.about("GET", "/steps").has("items.#", "1")
	f.about("POST", "/retry?skip_failed=true").ok()
	f.run()
}

// Goal: a failure that a redrive has replaced is not saved, and one that is
// saved outlasts a redrive.
func TestChildFailure(t *testing.T) {
	f := startFlow(t, "")
	f.startChild("c")
	f.post("parts/jobs/"+f.endChild(true)+"/retry", "")
	dead := f.endChild(true)
	f.step("catch", "c").has("step.state", "failed", "step.revision", "1")
	f.step("catch", "c", `"revision": 1`).has("step.state", "caught")
	f.post("parts/jobs/"+dead+"/retry", "")
	f.endChild(false)
	f.step("wait", "c", `"kind": "set", "allow_failures": true`).has("step.state", "caught", "step.children.failed", "1")
}

// Goal: the earliest rival wins, and the others stay. A cancelled one does not
// keep its parent from being retried.
func TestFirst(t *testing.T) {
	f := startFlow(t, "")
	const race = `"kind": "first", "sets": ["b", "a"], "signals": ["stop"]`
	f.startChild("a")
	f.step("wait", "race", race).refused(400, "MALFORMED_PAYLOAD", "no sealed set")
	f.startChild("b")
	f.step("wait", "early", race, `"timeout": "0s"`).has("step.state", "timed_out")
	f.step("wait", "race", race).has("suspended", "true")
	f.endChild(false)
	f.run()
	f.signal("stop", "7")
	f.step("wait", "race", race).has("step.winner.kind", "set", "step.winner.name", "a")
	f.step("wait", "next", `"kind": "first", "sets": ["b"], "signals": ["stop"]`).has("step.winner.name", "stop", "step.value", "7")
	f.step("cancel", "b").has("step.cancelled", "true", "step.children.failed", "1")
	f.nack(true)
	f.about("POST", "/retry?from_step=race")
	f.run()
	f.about("GET", "/steps").has("items.#", "3", "signals.0.name", "stop")
}

// Goal: a job wakes for any of its open waits, and for nothing else.
func TestSuspendForAny(t *testing.T) {
	f := startFlow(t, "")
	f.startChild("other")
	f.startChild("a")
	f.step("wait", "nap", `"kind": "wait", "timeout": "1h", "hold": true`).has("step.state", "waiting")
	f.step("suspend", "", `"steps": ["nap", "none"]`).refused(400, "MALFORMED_PAYLOAD", "record each")
	f.step("suspend", "", `"steps": ["nap"], "hold": true`).refused(400, "MALFORMED_PAYLOAD", "takes no hold")
	for range 2 {
		f.step("suspend", "", `"steps": ["nap", "a"]`).has("suspended", "true")
	}
	f.endChild(false)
	f.job(f.id).has("suspended", "true", "children.spawned", "1", "children.done", "0")
	f.endChild(false)
	f.run()
	f.step("suspend", "", `"steps": ["nap", "a"]`).has("ready.#", "1", "ready.0", "a")
}

// Goal: a signal that does not fit stays, and is offered again. Too many
// signals refuse their sender, but neither a step nor the signal that is
// awaited.
func TestSignalSetAside(t *testing.T) {
	f := startFlow(t, "")
	wait := func(fields ...string) answer {
		return f.step("wait", "go", append(fields, `"kind": "signal", "check": true`)...)
	}
	setAside := func() answer {
		return wait(`"set_aside": true, "offer": ` + wait().has("step.value", "bad").get("step.offer"))
	}
	f.signal("go", `"bad"`)
	setAside().has("suspended", "true")
	f.about("GET", "/steps").has("signals.0.set_aside", "true")

	large := `"` + strings.Repeat("x", 65000) + `"`
	for range 64 {
		f.signal("junk", large).has("job", f.id)
	}
	f.signal("junk", large).refused(409, "QUOTA_EXCEEDED", "waiting signals")
	f.signal("go", large).has("job", f.id)
	f.run()
	wait(`"offer": `+setAside().get("step.offer")).has("step.state", "done")
}

// sized returns JSON of so many bytes.
func sized(n int) string { return `"` + strings.Repeat("x", n-2) + `"` }

// Goal: a status never moves backwards, and a wait for it ends with its value
// or with the job. A result may be large.
func TestStatus(t *testing.T) {
	f := startFlow(t, "")
	f.about("GET", "/status?key=k&wait=10ms").has("found", "false", "ended", "false")
	awaited := make(chan answer)
	go func() { awaited <- f.about("GET", "/status?key=k&wait=1m") }()
	f.save("k", "0")
	f.step("status", "k", `"value": "new", "version": 4`)
	(<-awaited).has("value", "new")
	f.step("status", "k", `"value": "old", "version": 2`)
	f.about("GET", "/steps").has("items.#", "1", "status.0.version", "4", "status.0.value", "new")

	go func() { awaited <- f.about("GET", "/status?key=other&wait=1m") }()
	f.post("q/ack", fmt.Sprintf(`{"receipts": [%q], "results": {%[1]q: %s}}`, f.receipt, sized(512<<10))).has("failed", "0")
	(<-awaited).has("found", "false", "ended", "true")
	if got := len(f.job(f.id).get("result")); got != 512<<10-2 {
		t.Errorf("the result has %d bytes", got)
	}
}

// Goal: a status needs the rights of a result, and a step the right consume.
func TestRightToStatus(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("web", "publish"), user("hook", "signal")))
	c.as("root").makeQueue("q")
	f := &flow{caller: c.as("root"), id: c.as("web").post("q/messages", "x").get("job")}
	f.run()
	f.step("status", "k", `"value": 7`)
	web, hook := flow{caller: c.as("web"), id: f.id, receipt: f.receipt}, flow{caller: c.as("hook"), id: f.id}
	web.about("GET", "/status?key=k").has("value", "7")
	web.step("status", "k", `"value": 8`).refused(403, "NOT_PERMITTED", "consume")
	f.do("PATCH", "/v1/topics/q", `{"settings": {"private_results": true}}`)
	for _, tail := range []string{"/status?key=k", "/status?key=k&wait=30s"} {
		web.about("GET", tail).refused(403, "NOT_PERMITTED", "private_results")
		hook.about("GET", tail).refused(403, "NOT_PERMITTED", "")
		f.about("GET", tail).has("value", "7")
	}
	f.about("GET", "/status").refused(400, "MALFORMED_PAYLOAD", "key")
	f.do("GET", "/v1/topics/q/jobs/none/status?key=k", "").refused(400, "MALFORMED_PAYLOAD", "")
}

// Goal: an older worker gets no job with a caught failure, and is not held up
// by one. The job keeps its attempts.
func TestOlderWorker(t *testing.T) {
	f := startFlow(t, "attempts=7")
	f.step("fail", "ship", `"last": true`)
	f.step("catch", "ship")
	passOver := func() {
		plain := f.post("q/messages", "y").get("job")
		receive := func() answer {
			return f.post("q/receive?wait=30s&max=2&lease=1h", "").has("items.#", "1", "items.0.job", plain)
		}
		f.post("q/nack", `{"receipts": ["`+receive().get("items.0.receipt")+`"], "delay": "200ms"}`)
		receive()
	}
	f.post("q/nack", `{"receipts": ["`+f.receipt+`"], "release": true}`)
	passOver()
	f.job(f.id).has("needs_newer_worker", "true")
	f.run().has("items.0.attempt", "2")
	f.nack(true)
	f.about("POST", "/retry")
	passOver()
	f.run().has("items.0.attempt", "1", "items.0.failures", "0", "items.0.max_attempts", "7")
}
