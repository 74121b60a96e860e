//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wire"
)

func (f *flow) ask(name string, fields ...string) answer {
	return f.step("wait", name, append(fields, `"kind": "signal", "question": true`)...)
}

// Goal: each kind of step keeps its facts apart from its value, and only a
// worker that honours them gets the job.
func TestFactsOfSteps(t *testing.T) {
	f := startChecked(t, "")
	f.step("fail", "a", `"facts": {"n": 1}, "error": {"type": "T", "message": "m"}`).has("step.error.message", "m")
	f.about("GET", "/steps").has("failures.0.facts.n", "1", "failures.0.error.type", "T")
	f.post("q/save", `{"items": [`+f.body(`"name": "a", "value": 7, "facts": {"n": 2}`)+`]}`).has("failed", "0")
	f.save("a", "8").has("items.0.step.value", "7")
	f.post("q/spawn", f.body(`"name": "full", "queue": "parts", "items": [{"value": "x"}, {"value": "y"}], "mark": "m", "facts": {"n": 3}`))
	f.post("q/spawn", f.body(`"name": "empty", "queue": "parts", "mark": "m", "facts": {"n": 4}`))
	f.step("wait", "w", `"kind": "signal", "hold": true, "facts": {"n": 5}`)
	f.step("wait", "w", `"kind": "signal", "facts": {"n": 6}`).has("suspended", "true")
	f.job(f.id).has("waits_for.signal", "w")
	f.signal("w", "9")

	f.about("GET", "/steps").has("items.0.value", "7", "items.0.facts.n", "2", "items.1.mark", "m", "items.1.facts.n", "3",
		"items.2.mark", "m", "items.2.facts.n", "4", "items.3.value", "9", "items.3.signal", "w", "items.3.facts.n", "5")
	f.about("GET", "/steps?cut=100").has("items.0.value", "7", "items.0.facts", "")
	f.isOlder = true
	f.receive("0s").has("items.#", "0")
	f.isOlder = false
	f.run()
}

// Goal: facts are bounded for each step and for the workflow, and those of a
// start no longer count once the step is saved.
func TestLimitsOfFacts(t *testing.T) {
	f := startChecked(t, "")
	facts := func(size int) string { return `"facts": "` + strings.Repeat("x", size-2) + `"` }
	isAtLimit := func(a answer) bool { return a.get("reason") == "workflow_limit" }
	if !isAtLimit(f.step("begin", "a", facts(wire.MaxStepFacts+1))) {
		t.Error("one byte too many is accepted")
	}
	for i := range wire.MaxWorkflowTotal / wire.MaxStepFacts {
		f.step("begin", fmt.Sprint(i), facts(wire.MaxStepFacts)).has("reason", "")
	}
	if !isAtLimit(f.step("begin", "a", facts(2))) {
		t.Error("a full workflow accepts more facts")
	}
	f.save("0", "1").has("failed", "0")
	f.step("begin", "a", facts(1000)).has("reason", "")
}

// Goal: a start is the place, outlasts a retry and shares the row of its step.
// A cancelled job records none.
func TestStartOfStep(t *testing.T) {
	f := startChecked(t, "")
	f.step("begin", "pay", `"facts": {"once": true}`).has("order", "")
	f.nack(true)
	f.about("POST", "/retry")
	f.run()
	f.isAt("step pay").has("begun.0.state", "begun", "begun.0.facts.once", "true", "begun.0.error", "", "items.#", "0", "failures", "")
	f.save("pay", "1").has("items.0.order", "1")
	f.post("q/save", `{"items": [`+f.body(`"name": "ship", "begin": true`)+`]}`).has("failed", "0")
	f.step("begin", "pay")
	f.isAt("step ship").has("items.0.value", "1", "begun.#", "1", "has_forgotten", "")

	f.nack(true)
	f.about("POST", "/retry?from_step=ship")
	f.run()
	f.about("DELETE", "")
	f.step("begin", "mail").refused(409, "JOB_CANCELLED", "cancelled")
	f.about("GET", "/steps").has("begun", "", "has_forgotten", "true")
}

// Goal: a question takes only the first answer that arrives while it is open.
// Each other answer is shown or rejected, and none reaches the next question.
func TestQuestion(t *testing.T) {
	f := startChecked(t, "")
	answerEarly := func() answer {
		return f.do("POST", "/v1/topics/q/jobs/"+f.id+"/signal", `{"signal": "ok", "value": "early", "id": "e"}`)
	}
	answerEarly().has("deduplicated", "false")
	f.ask("ok").has("suspended", "true")
	f.job(f.id).has("waits_for.question", "true")
	answerEarly().has("reason", "question_closed")
	f.signal("ok", `"first"`)
	f.signal("ok", `"second"`)
	f.run()
	f.ask("ok").has("step.value", "first")
	f.about("GET", "/steps").has("signals.#", "2", "signals.0.unasked", "true", "signals.1.unasked", "true")
	f.signal("ok", `"late"`).has("reason", "question_closed").refused(409, "GROUP_EXISTS_MISMATCH", "answered already")

	f.post("q/restart", f.body(`"value": "x"`))
	f.run()
	f.about("GET", "/steps").has("signals", "")
	f.ask("ok", `"timeout": "0s"`).has("step.state", "timed_out")
	f.signal("ok", "true").has("reason", "question_closed")
}

const escalation = `"kind": "first", "signals": ["ok", "reject"]`

// Goal: a race after a question's timeout gets the question's signal, but no
// answer by id.
func TestEscalation(t *testing.T) {
	f := startChecked(t, "")
	f.ask("ok", `"timeout": "0s"`).has("step.state", "timed_out")
	question := f.about("GET", "/steps").get("items.0.question_id")
	f.signal("ok", "1").has("reason", "question_closed") // no wait is open
	f.step("wait", "late", escalation).has("suspended", "true")
	f.answerQuestion(question, "2", "").has("reason", "question_closed")
	f.signal("ok", "3").has("deduplicated", "false")
	f.run()
	f.step("wait", "late", escalation).has("step.winner.name", "ok", "step.value", "3")
	f.signal("ok", "4").has("reason", "question_closed")
}

// Goal: a signal that arrives between a question's timeout and the next run is
// left for a later wait, but not for a later question.
func TestSignalAfterTimeout(t *testing.T) {
	signalLate := func(t *testing.T) *flow {
		f := startChecked(t, "")
		f.ask("ok", `"timeout": "1ms"`)
		f.run()
		time.Sleep(2 * time.Millisecond) // a signal in the deadline's own millisecond is in time
		f.signal("ok", "1").has("deduplicated", "false")
		f.ask("ok").has("step.state", "timed_out")
		return f
	}
	t.Run("race", func(t *testing.T) { signalLate(t).step("wait", "late", escalation).has("step.value", "1") })
	t.Run("question", func(t *testing.T) {
		f := signalLate(t)
		f.post("q/restart", f.body(`"value": "x"`))
		f.run()
		f.ask("ok").has("suspended", "true")
	})
}

// Goal: facts in a set that an older worker has opened keep the job from that
// worker.
func TestFactsInOlderSet(t *testing.T) {
	f := startChecked(t, "attempts=9&backoff=1ms")
	f.post("q/spawn", f.body(`"name": "s", "queue": "parts", "mark": "m"`)).ok()
	f.post("q/spawn", f.body(`"name": "s", "queue": "parts", "mark": "n", "facts": {"n": 1}`)).ok()
	f.nack(false)
	f.isOlder = true
	f.receive("50ms").has("items.#", "0")
	f.isOlder = false
	f.run()
}

func (f *flow) answerQuestion(question, value, id string) answer {
	return f.do("POST", "/v1/topics/q/jobs/"+f.id+"/signal", fmt.Sprintf(`{"question": %q, "value": %s, "id": %q}`, question, value, id))
}

// openQuestion asks about a subject without suspending, and returns the id.
func (f *flow) openQuestion(subject string) string {
	f.ask("ok", `"hold": true, "facts": {"subject": `+subject+`}`)
	return f.about("GET", "/questions?wait=1s").has("items.#", "1", "items.0.name", "ok", "items.0.subject", subject).get("items.0.id")
}

// Goal: an answer counts once and only for its own opening, and its request is
// safe to repeat even after a restart.
func TestAnswerByID(t *testing.T) {
	f := startChecked(t, "")
	f.about("GET", "/questions?wait=10ms").has("items.#", "0", "ended", "false")
	first := f.openQuestion("138")
	f.about("GET", "/steps").has("items.0.question_id", first)
	f.answerQuestion("ok", "true", "").refused(400, "MALFORMED_PAYLOAD", "not the id of a question")
	f.answerQuestion(first+"0", "true", "").has("reason", "question_closed") // the same sequence in another lineage

	f.answerQuestion(first, `"yes"`, "click").has("deduplicated", "false")
	f.answerQuestion(first, `"yes"`, "click").has("deduplicated", "true")
	f.answerQuestion(first, `"no"`, "").has("reason", "question_closed")
	f.about("GET", "/questions").has("items.#", "0")
	f.step("wait", "rival", `"kind": "signal", "signal": "ok", "hold": true`).has("step.state", "waiting")
	f.ask("ok").has("step.value", "yes")

	f.post("q/restart", f.body(`"value": "x"`))
	f.run()
	second := f.openQuestion("517")
	f.answerQuestion(first, `"yes"`, "click").has("deduplicated", "true")
	f.answerQuestion(first, `"yes"`, "").refused(409, "GROUP_EXISTS_MISMATCH", "question is closed")
	f.answerQuestion(second, `"no"`, "click").has("deduplicated", "false")

	// A restart keeps other signals that were not taken.
	f.post("q/restart", f.body(`"value": "y"`))
	f.run()
	f.about("GET", "/steps").has("signals", "")
	f.answerQuestion(second, `"no"`, "click").has("reason", "question_closed")
}

// Goal: an ack's header about calls has one digit for each receipt.
func TestAckWithMadeCalls(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true}`).ok()
	c.post("q/messages", "job").ok()
	body := `{"receipts": ["` + c.post("q/receive", "").get("items.0.receipt") + `"]}`
	for _, digits := range []string{"10", "y"} {
		c.do("POST", "/v1/topics/q/ack", body, "Mortarmq-Made-Calls", digits).refused(400, "MALFORMED_PAYLOAD", "for each receipt")
	}
	c.post("q/ack", body, "Mortarmq-Made-Calls", "1").has("failed", "0")
}
