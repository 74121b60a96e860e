//go:build linux || darwin

package gateway_test

import "testing"

// Goal: a queue or one of its groups is paused and resumed, and a request that
// names its group wrongly pauses nothing.
func TestPause(t *testing.T) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"fair": true, "max_rate": "600/m"}}`).has("paused", "false")
	c.do("PATCH", "/v1/topics/q", `{"settings": {"max_rate": 10}}`).refused(400, "MALFORMED_PAYLOAD", "such as 10/s")
	c.makeQueue("other")
	c.post("q/receive?group=g", "").ok()
	c.do("POST", "/v1/topics/q/pause", `{"group": "g"}`).refused(400, "MALFORMED_PAYLOAD", "group")
	c.do("POST", "/v1/topics/other/pause?group=g", "").refused(409, "GROUP_EXISTS_MISMATCH", "")
	c.do("POST", "/v1/topics/q/pause?group=none", "").refused(404, "UNKNOWN_GROUP", "")

	c.post("q/pause?group=g", "").has("paused", "true")
	c.do("GET", "/v1/topics/q", "").has("paused", "false")
	c.post("q/pause", "").has("paused", "true")
	c.do("GET", "/v1/topics/q", "").has("paused", "true")
	c.post("q/resume", "").has("paused", "false", "note", `the group "g" stays paused: resume it too`)
}
