//go:build linux || darwin

package gateway_test

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: each request that ends a run brings its log into the history, and an
// extend shows it before.
func TestLogsReachTheHistory(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"history_ms": "7d"}}`).ok()
	path := "/v1/topics/q/jobs/" + c.post("q/messages?task=ship", "4711").get("job") + "/history"
	var receipt string
	receive := func() {
		a := c.post("q/receive?wait=1m&worker=w", "", "Mortarmq-Workflows", "5", "Mortarmq-Worker-Version", "1.2%C3%A9")
		receipt = a.has("items.0.history", "true").get("items.0.receipt")
	}
	send := func(route, body string) answer { return c.post("q/"+route, strings.ReplaceAll(body, "@", receipt)) }

	receive()
	send("extend", `{"receipts": ["@"], "logs": {"@": "so far", "stray": "x"}}`).has("failed", "0")
	c.do("GET", path, "").has("runs.0.outcome", "running", "runs.0.log", "so far", "runs.0.version", "1.2é")
	send("nack", `{"receipts": ["@"], "delay": "0s", "text": "no", "logs": {"@": "of the nack"}}`).has("failed", "0")
	receive()
	send("wait", `{"receipt": "@", "name": "go", "kind": "signal", "log": "of the wait"}`).has("suspended", "true")
	c.do("POST", strings.TrimSuffix(path, "history")+"signal", `{"signal": "go"}`).ok()
	receive()
	send("restart", `{"receipt": "@", "log": "of the restart"}`).has("suspended", "true")
	receive()
	send("ack", `{"receipts": ["@"], "logs": {"@": "first`+strings.Repeat("x", 50_000)+`last"}}`).has("failed", "0")

	job := c.do("GET", path, "").has("state", "done", "runs.#", "4", "runs.0.log", "of the nack", "runs.1.log", "of the wait", "runs.2.log", "of the restart")
	if log := job.get("runs.3.log"); len(log) > wire.MaxJobLog || !strings.HasPrefix(log, "first") || !strings.HasSuffix(log, "last") {
		t.Errorf("the long log has %d bytes: %.20q", len(log), log)
	}
}

// Goal: a queue without a history asks for no logs, and takes them all the
// same. A bad version is refused with its cause.
func TestLogsWithoutHistory(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.post("q/messages", "x").ok()
	c.do("POST", "/v1/topics/q/receive", "", "Mortarmq-Worker-Version", "%1B").refused(400, "MALFORMED_PAYLOAD", "control characters")
	receipt := c.post("q/receive?wait=1m", "").has("items.0.history", "").get("items.0.receipt")
	c.post("q/ack", `{"receipts": ["`+receipt+`"], "logs": {"`+receipt+`": "x"}}`).has("failed", "0")
}
