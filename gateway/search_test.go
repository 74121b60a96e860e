//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// runNext receives a job of q as a worker of a version, and settles it.
func (c caller) runNext(version, how, more string) {
	c.t.Helper()
	receipt := c.post("q/receive?wait=1m&lease=10m&worker=w-"+version, "", "Mortarmq-Worker-Version", version).get("items.0.receipt")
	c.post("q/"+how, fmt.Sprintf(`{"receipts": [%q], "logs": {%[1]q: "<b>%s</b>"}%s}`, receipt, how, more)).has("failed", "0")
}

// finds checks what a search of q finds, in large pages and in those of one
// job.
func (c caller) finds(query string, want ...string) {
	c.t.Helper()
	for _, most := range []string{"1000", "1"} {
		var got []string
		for after := ""; ; {
			page := c.do("GET", "/v1/topics/q/jobs/search?max="+most+"&after="+after+"&"+query, "").ok()
			for i := 0; page.get("items.#") != fmt.Sprint(i); i++ {
				got = append(got, page.get(fmt.Sprint("items.", i, ".job")))
			}
			if after = page.get("next"); after == "" {
				break
			}
		}
		if !slices.Equal(got, want) {
			c.t.Errorf("%s in pages of %s: got %v, want %v", query, most, got, want)
		}
	}
}

func (c caller) setHistory(value string) {
	c.do("PATCH", "/v1/topics/q", `{"settings": {"history_ms": "`+value+`"}}`).ok()
}

// Goal: each filter finds its jobs once, the newest first, also those from
// before the history. Erasing it takes the done jobs and the figures along.
func TestSearchJobs(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	early := c.post("q/messages?delay=1h", "14711").get("job")
	c.setHistory("1d")
	done := c.post("q/messages?task=charge&key=anna&name=first", `{"order": 4711, "to": "M\u00fcller"}`).get("job")
	c.runNext("v1", "nack", `, "delay": "0s", "text": "ConnectionError: port 80"`)
	c.runNext("v1", "nack", `, "delay": "0s", "text": "ConnectionError: port 81"`)
	c.runNext("v2", "ack", "")
	dead := c.post("q/messages?task=mail", "{}").get("job")
	c.runNext("v2", "nack", `, "reject": true, "text": "no order 4711"`)
	c.job(dead+"?wait=1m").has("state", "dead")
	running := c.post("q/messages?task=mail", "{}").get("job")
	c.runNext("v3", "extend", `, "lease": "1h"`)

	for query, want := range map[string][]string{
		"": {running, dead, done, early}, "text=4711": {dead, done, early}, "text=m%C3%BCller": {done}, "text=absent": nil,
		"task=mail": {running, dead}, "key=anna": {done}, "name=first": {done}, "key=ann": nil,
		"error=connectionerror": {done}, "error=ConnectionError:+port+%23": {done}, "error=4711": {dead},
		"worker=w-v1": {done}, "version=v2": {dead, done}, "version=v3": {running}, "version=v3&text=mail": {running},
		"state=done": {done}, "state=dead": {dead}, "state=delayed": {early}, "state=running": {running},
		"text=4711&error=port&state=done&since=1h": {done}, "key=anna&task=mail": nil, "until=1h": nil, "since=%2B1h": nil,
	} {
		c.finds(query, want...)
	}
	c.job(done+"/history").has("task", "charge", "name", "first", "attempts", "3", "runs.#", "3", "runs.1.outcome", "failed",
		"runs.1.error_summary", "ConnectionError: port 81", "runs.1.worker", "w-v1", "runs.2.log", "<b>ack</b>", "version", "v2")
	c.job(running+"/history").has("runs.0.outcome", "running", "runs.0.ended", "", "runs.0.log", "<b>extend</b>")
	figures := func() (a answer) {
		eventually(t, "the figures", func() bool {
			a = c.do("GET", "/v1/topics/q/tasks/history", "").ok()
			return a.get("complete") == "true"
		})
		return a
	}
	figures().has("items.0.versions.0.failed", "2", "items.0.versions.1.done", "1", "items.1.failed", "1")

	c.do("POST", "/v1/topics/q/jobs/"+running+"/rerun", "").refused(400, "MALFORMED_PAYLOAD", "has not ended")
	again := c.post("q/jobs/"+done+"/rerun", "").get("job")
	c.job(again).has("state", "ready", "task", "charge", "key", "anna", "value", `{"order": 4711, "to": "M\u00fcller"}`)
	c.runNext("v2", "ack", "")
	figures().has("items.0.done", "2", "items.0.failed", "2")

	c.do("POST", "/v1/topics/q/jobs/rerun?task=charge", "").refused(400, "MALFORMED_PAYLOAD", "needs count")
	c.post("q/jobs/rerun?task=charge&dry_run=true", "").has("selected", "2")
	c.post("q/jobs/rerun?with_name=first&count=1", "").has("changed", "1")
	c.runNext("v2", "ack", "")

	c.setHistory("0")
	c.finds("", running, early, dead)
	figures().has("items.#", "0", "covered.since", "")
	for _, query := range []string{"state=forgotten", "since=soon", "since=1h&until=2h", "after=x", "parent=x", "text=" + strings.Repeat("x", 1025)} {
		c.do("GET", "/v1/topics/q/jobs/search?"+query, "").refused(400, "MALFORMED_PAYLOAD", "")
	}
}

// Goal: a parent selects only its own children, also if a job of another
// partition has its sequence.
func TestSelectByParent(t *testing.T) {
	for _, history := range []string{"0", "1d"} {
		t.Run(history, func(t *testing.T) { selectByParent(t, history) })
	}
}

func selectByParent(t *testing.T, history string) {
	c := start(t)
	c.do("PUT", "/v1/topics/q", `{"queue": true, "partitions": 2}`).ok()
	c.setHistory(history)
	parents := []*flow{newFlow(c, "key=a"), newFlow(c, "key=b")}
	for _, f := range parents {
		if id, _ := wire.ParseJobID(f.id); id.Sequence != 1 {
			t.Fatal("the keys share a partition")
		}
	}
	var children []string
	for _, f := range parents {
		f.post("q/spawn", f.body(`"name": "set", "queue": "q", "items": [{"value": 1}], "seal": true`))
		children = append(children, c.post("q/receive?wait=1m&lease=1h", "").get("items.0.job"))
	}
	for i, f := range parents {
		c.finds("parent="+f.id, children[i])
		c.do("GET", "/v1/topics/q/jobs?parent="+f.id, "").has("items.#", "1", "items.0.job", children[i])
		c.do("DELETE", "/v1/topics/q/jobs?state=running&parent="+f.id, "").has("changed", "1")
	}
}

// Goal: a job with very many runs shows the first and the last, and is found by
// the error of one between them.
func TestManyRunsAreShortened(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.setHistory("1d")
	id := c.post("q/messages?attempts=100", "").get("job")
	for i := range 60 {
		c.runNext("v1", "nack", fmt.Sprintf(`, "delay": "0s", "text": "run %d."`, i+1))
	}
	c.job(id+"/history").has("runs.#", "50", "runs.4.error", "run 5.", "runs.5.omitted_before", "10", "runs.49.error", "run 60.")
	c.finds("error=run+9.", id)
	c.finds("error=run", id)
}

// Goal: a retry by error takes dead jobs and those in a backoff. A change by
// text changes nothing unless its count is confirmed, and spares later jobs.
func TestChangeBySearch(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	const other = `"  File \"a.py\", line 1\n    raise IOError() if x else KeyError()\nKeyError"`
	for _, nack := range []string{`"delay": "1h", "text": ` + other, `"delay": "1h", "text": "IOError"`, `"reject": true, "text": "IOError"`} {
		c.post("q/messages", "14711")
		c.runNext("v1", "nack", ", "+nack)
	}
	eventually(t, "the dead letter", func() bool { return c.post("q/jobs/retry?error=IOError&dry_run=true", "").get("selected") == "2" })
	c.post("q/jobs/retry?error=IOError", "").has("changed", "2")
	c.do("GET", "/v1/topics/q/jobs?state=retrying", "").has("items.#", "1", "items.0.error_summary", "KeyError")

	cancel := func(query string) answer { return c.do("DELETE", "/v1/topics/q/jobs?"+query, "") }
	for query, words := range map[string]string{
		"text=4711": "needs count", "text=4711&count=2": "none was changed", "text=4711&count=": "needs count", "error=": "empty",
		"count=3": "select jobs", "key=k&dry_run=yes": "true or false", "name=n&dry_run=true": "leave out dry_run",
	} {
		cancel(query).refused(400, "MALFORMED_PAYLOAD", words)
	}
	until := cancel("text=4711&dry_run=true").has("selected", "3", "changed", "0").get("until")
	eventually(t, "a later time", func() bool { return cancel("text=x&dry_run=true").get("until") > until })
	later := c.post("q/messages", "4711").get("job")
	cancel("text=4711&count=3&until="+url.QueryEscape(until)).has("changed", "3")
	c.job(later).has("state", "ready")
}

// Goal: after a bad deploy, the jobs whose last run was on its workers can be
// listed and retried, whether they are dead or in a backoff.
func TestRetryByVersion(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.do("POST", "/v1/topics/q/jobs/retry?version=v2", "").refused(400, "MALFORMED_PAYLOAD", "only a history")
	c.finds("version=v2")
	c.setHistory("1d")
	retrying := map[string]string{}
	for _, version := range []string{"v1", "v2"} {
		retrying[version] = c.post("q/messages", "").get("job")
		c.runNext("v0", "nack", `, "delay": "0s", "text": "IOError"`)
		c.runNext(version, "nack", `, "delay": "1h", "text": "IOError"`)
		dead := c.post("q/messages", "").get("job")
		c.runNext(version, "nack", `, "reject": true, "text": "IOError"`)
		c.job(dead+"?wait=1m").has("state", "dead")
	}

	c.finds("version=v2&state=retrying", retrying["v2"])
	c.do("GET", "/v1/topics/q/jobs?state=dead&version=v2", "").has("items.#", "1")
	for query, selected := range map[string]string{"version=v2": "2", "version=v2&state=dead": "1", "worker=w-v2": "2"} {
		eventually(t, query, func() bool { return c.post("q/jobs/retry?dry_run=true&"+query, "").get("selected") == selected })
	}
	c.post("q/jobs/retry?version=v0", "").has("changed", "0")
	c.post("q/jobs/retry?version=v2", "").has("changed", "2")
	c.finds("state=retrying", retrying["v1"])
}

// finishWorkflow runs a workflow of q that catches a failure, sets a status and
// has a result.
func (c caller) finishWorkflow(value string) string {
	id := c.post("q/messages?task=refund", value).get("job")
	receipt := c.post("q/receive?wait=1m", "", "Mortarmq-Workflows", "5").get("items.0.receipt")
	step := func(fields string) { c.post("q/step", `{"receipt": "`+receipt+`", `+fields+`}`) }
	c.post("q/save", `{"items": [{"receipt": "`+receipt+`", "name": "look", "value": 1}]}`).has("failed", "0")
	step(`"action": "fail", "name": "charge", "attempts": 1, "error": {"type": "CardError", "message": "declined"}`)
	step(`"action": "catch", "name": "charge"`)
	step(`"action": "status", "name": "phase", "version": 1, "value": {"awaiting":"approval"}`)
	c.post("q/ack", `{"receipts": ["`+receipt+`"], "results": {"`+receipt+`": 120}}`).has("failed", "0")
	return id
}

// Goal: a search finds a workflow once by its status or a caught failure, with
// or without a history, and JSON whatever its spaces are.
func TestSearchSteps(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	before := c.finishWorkflow("approval")
	c.setHistory("1d")
	first, second := c.finishWorkflow(`{"order":4711}`), c.finishWorkflow("approval")
	c.finds("text="+url.QueryEscape(`"order": 4711`), first)
	c.finds("text="+url.QueryEscape(`"awaiting": "approval"`), before, first, second)
	c.finds("text=approval", second, before, first)
	c.finds("error=CardError:+declined&text=4711&task=refund&state=done", first)
	c.finds("text=declined&task=other")
	c.finds("text=declined&state=dead")
	c.finds("text=declined&until=1h")
	c.finds("error=approval")
}

// Goal: a search finds a workflow once by the arguments of its last restart,
// with or without a history, and after its end.
func TestSearchRestarted(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	for _, history := range []string{"0", "1d"} {
		c.setHistory(history)
		id := c.post("q/messages", "first-"+history).get("job")
		c.post("q/restart", withReceipt(c.next("q"), `"value": "second-`+history+`"`))
		c.finds("text=second-"+history, id)
		c.finds("text=second-"+history+"&state=ready", id)
		c.finds("text=-"+history, id)
		c.post("q/ack", fmt.Sprintf(`{"receipts": [%q]}`, c.next("q").get("items.0.receipt")))
		c.finds("text=second-"+history, id)
	}
}

// Goal: a cancel takes the spaces of its text literally, unlike a search.
func TestCancelByExactText(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.post("q/messages", `{"order": 47 }`)
	other := c.post("q/messages", `{"order":4711}`).get("job")
	c.do("DELETE", "/v1/topics/q/jobs?count=9&text="+url.QueryEscape(`"order": 47 `), "").has("changed", "1")
	c.finds("state=ready&text="+url.QueryEscape(`"order": 4711`), other)
}

// Goal: after keep_finished_ms only history_steps keeps a workflow's steps and
// result. Otherwise the history says that they are gone.
func TestHistorySteps(t *testing.T) {
	c := start(t, "history_ms=7d")
	c.makeQueue("q")
	set := func(keeps string) {
		c.do("PATCH", "/v1/topics/q", `{"settings": {"keep_finished_ms": "1s", "history_steps": "`+keeps+`"}}`).ok()
	}
	set("true")
	job := "/v1/topics/q/jobs/" + c.finishWorkflow("x")
	eventually(t, "the plain lookup forgets the result", func() bool { return c.do("GET", job, "").get("result") == "" })
	c.do("GET", job+"/history", "").has("state", "done", "result", "120", "steps_gone", "")
	c.do("GET", job+"/steps", "").has("items.#", "2", "status.#", "1")

	set("false")
	eventually(t, "the steps are freed", func() bool { return c.do("GET", job+"/steps", "").get("items.#") == "0" })
	c.do("GET", job+"/history", "").has("state", "done", "result", "", "steps_gone", "true")
}

// Goal: steps take at most half of the history's budget, and the oldest go
// first.
func TestHistoryStepsKeepToBudget(t *testing.T) {
	c := start(t, "history_ms=7d", "history_steps=true", "history_max_bytes=1MiB")
	c.makeQueue("q")
	c.do("PATCH", "/v1/topics/q", `{"settings": {"keep_finished_ms": "1s"}}`).ok()
	var jobs []string
	for range 2 {
		id := c.sleeper("q", "x", `"`+strings.Repeat("x", 300<<10)+`"`)
		c.do("DELETE", "/v1/topics/q/jobs/"+id, "").has("state", "cancelled")
		jobs = append(jobs, "/v1/topics/q/jobs/"+id)
	}
	eventually(t, "the older one is freed", func() bool { return c.do("GET", jobs[0]+"/history", "").get("steps_gone") == "true" })
	c.do("GET", jobs[1]+"/steps?cut=1", "").has("items.#", "2")
}
