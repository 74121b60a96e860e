//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strings"
	"testing"
)

// Goal: a receive and an ack can ask for several messages of one key. After a
// failure, the later ones come again behind the failed one, and lose no
// attempt.
func TestKeyRuns(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "order": "key"}`).ok()
	for i := range 5 {
		c.post("q/messages?key=anna", fmt.Sprint(i))
	}
	run := c.post("q/receive?max=3&key_runs=true", "").has("items.#", "3", "items.0.value", "0", "items.2.value", "2", "more", "")
	receipt := func(i int) string { return `{"receipts": ["` + run.get(fmt.Sprint("items.", i, ".receipt")) + `"]` }
	c.post("q/nack", receipt(1)+`, "delay": "0s"}`)
	c.post("q/nack", receipt(2)+`, "release": true}`)
	c.post("q/ack", receipt(0)+`, "next": {"max": 10, "key_runs": true}}`).
		has("next.#", "4", "next.0.value", "1", "next.0.failures", "1", "next.1.failures", "0", "next.3.value", "4", "next_more", "")
	c.do("POST", "/v1/topics/q/receive?key_runs=1", "").refused(400, "MALFORMED_PAYLOAD", "key_runs must be true or false")
}

// Goal: a response that the limit on bytes has cut short says so, with and
// without order, but only to a caller that asks for key runs.
func TestReceiveThatIsCutShort(t *testing.T) {
	c := start(t)
	for queue, spec := range map[string]string{"plain": `{"queue": true}`, "ordered": `{"queue": true, "order": "key"}`} {
		c.do("PUT", "/v1/topics/"+queue, spec).ok()
		for range 4 {
			c.post(queue+"/messages?key=anna", strings.Repeat("x", 1100<<10))
		}
		ack := func(a answer, list, next string) answer {
			return c.post(queue+"/ack", `{"receipts": ["`+a.get(list+".0.receipt")+`"], "next": `+next+`}`).has("next.#", "1")
		}
		a := c.post(queue+"/receive?max=10&key_runs=true", "").has("items.#", "1", "more", "true")
		a = ack(a, "items", `{"max": 10}`).has("next_more", "")
		a = ack(a, "next", `{"max": 10, "key_runs": true, "queues": [{"topic": "`+queue+`"}]}`).has("next_more", "true")
		ack(a, "next", `{"max": 10, "key_runs": true}`).has("next_more", "")
	}
}
