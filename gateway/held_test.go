//go:build linux || darwin

package gateway_test

import "testing"

// Goal: an operator wakes sleeping jobs, finds those that are then held, and
// lets them proceed or cancels them, one or many. Others stay as they are.
func TestOperateHeldJobs(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	var ids []string
	for _, value := range []string{"a", "b", "c", "sleeps"} {
		ids = append(ids, c.sleeper("q", value, "1"))
	}
	plain := c.post("q/messages?delay=1h", "x").get("job")
	c.do("POST", "/v1/topics/q/jobs/"+plain+"/wake", "").refused(409, "GROUP_EXISTS_MISMATCH", "sleeps or is held")
	c.do("POST", "/v1/topics/q/jobs/"+ids[0]+"/proceed", "").refused(409, "GROUP_EXISTS_MISMATCH", "wake it first")
	c.do("POST", "/v1/topics/q/jobs/proceed", "").refused(400, "MALFORMED_PAYLOAD", "select jobs")
	c.do("POST", "/v1/topics/q/jobs/proceed?state=suspended", "").refused(400, "MALFORMED_PAYLOAD", "held")
	c.post("q/jobs/proceed?task=refund", "").has("changed", "0")

	// One receive takes all, because a held job is soon offered again.
	c.post("q/jobs/"+ids[0]+"/wake", "").has("state", "ready")
	c.post("q/jobs/wake?text=b&count=1", "").has("changed", "1")
	c.post("q/jobs/"+ids[2]+"/wake", "")
	woken := c.post("q/receive?max=3", "", "Mortarmq-Workflows", "5", "Mortarmq-Worker-Version", "v2").has("items.#", "3")
	for item, why := range map[string]string{"0": "wanted pay", "1": "wanted ship", "2": "wanted pay"} {
		c.post("q/nack", `{"receipts": ["`+woken.get("items."+item+".receipt")+`"], "diverged": true, "text": "`+why+`"}`).has("failed", "0")
	}
	c.do("GET", "/v1/topics/q", "").has("held_jobs", "3")
	c.do("GET", "/v1/topics/q/jobs?state=held", "").has("items.#", "3", "items.1.job", ids[1], "items.1.error", "wanted ship", "items.1.held.version", "v2")
	c.finds("state=held&error=pay", ids[2], ids[0])

	c.post("q/jobs/proceed?error=ship&dry_run=true", "").has("selected", "1", "changed", "0")
	c.post("q/jobs/proceed?error=ship", "").has("changed", "1")
	c.post("q/jobs/"+ids[0]+"/proceed", "").has("state", "ready", "held", "")
	for _, id := range ids[:2] {
		c.do("GET", "/v1/topics/q/jobs/"+id+"/steps", "").has("proceed", "true", "items.#", "1")
	}
	c.do("DELETE", "/v1/topics/q/jobs?state=held", "").has("changed", "1")
	c.job(ids[2]).has("state", "cancelled")
	c.job(ids[3]).has("suspended", "true")
	c.do("GET", "/v1/topics/q", "").has("held_jobs", "")
}
