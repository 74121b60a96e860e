//go:build linux || darwin

package gateway_test

import "testing"

// Goal: a priority in the query or in a batch comes back with the job. An
// unknown one is refused with the known ones, and nothing is published.
func TestPriority(t *testing.T) {
	const forms = "lowest, low, normal, high or highest"
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true}`)
	c.do("POST", "/v1/topics/q/messages?priority=urgent", "x").refused(400, "MALFORMED_PAYLOAD", forms)
	c.do("POST", "/v1/topics/q/batch", `[{"value": "x"}, {"value": "x", "priority": 1}]`).refused(400, "MALFORMED_PAYLOAD", forms)

	c.post("q/messages?priority=high", "a")
	c.post("q/receive", "").has("items.0.value", "a", "items.0.priority", "high")
	c.post("q/batch", `[{"value": "b", "priority": "lowest"}]`)
	c.post("q/receive", "").has("items.0.value", "b", "items.0.priority", "lowest")
}
