//go:build linux || darwin

package gateway_test

import "testing"

// Goal: a message with a retry_id is stored once, also when max_message_ids is
// used up.
func TestRetryID(t *testing.T) {
	c := start(t, "max_message_ids=1")
	c.makeQueue("q")
	c.post("q/batch", `[{"value": "a", "id": "x"}]`).has("failed", "0")
	const batch = `[{"value": "b", "retry_id": "x"}, {"value": "c", "retry_id": "y"}]`
	first := c.post("q/batch", batch).has("failed", "0", "items.0.deduplicated", "false")
	c.post("q/batch", batch).has("items.1.deduplicated", "true", "items.1.job", first.get("items.1.job"))
	c.do("POST", "/v1/topics/q/batch", `[{"value": "d", "id": "z", "retry_id": "z"}]`).refused(400, "MALFORMED_PAYLOAD", "id and retry_id")
}

// Goal: a delivery has its lease and its attempts, is a suspect once its lease
// has expired twice, and can be published as it is.
func TestTermsOfDelivery(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"delivery_lease_ms": 500, "delivery_max_attempts": 7, "retry_backoff_base_ms": 0}}`)
	c.post("q/messages", "a")
	c.post("q/receive", "").has("items.0.lease_ms", "500", "items.0.max_attempts", "7")
	c.post("q/receive?wait=1m", "").has("items.0.attempt", "2")
	c.post("q/receive?wait=1m&lease=1h", "").has("items.0.lease_ms", "3600000", "items.0.suspect", "true")
	c.post("q/batch", `[{"value": "a", "lease_ms": 500, "max_attempts": 7, "suspect": true}]`).has("failed", "0")
}
