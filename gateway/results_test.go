//go:build linux || darwin

package gateway_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire"
)

// started publishes a job to q and receives it.
func (c caller) started() (id, receipt string) {
	id = c.post("q/messages", "x").get("job")
	return id, c.post("q/receive?lease=1h&wait=10s", "").get("items.0.receipt")
}

func resultAck(receipt, result, more string) string {
	return fmt.Sprintf(`{"receipts": [%q], "results": {%[1]q: %s}%s}`, receipt, result, more)
}

// Goal: text, JSON and bytes come back as results, and a repeated ack changes
// nothing.
func TestResults(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	largest := strings.Repeat("x", wire.MaxWorkflowValue)
	for _, x := range []struct{ given, more, result, encoding string }{
		{`"two\nlines"`, "", "two\nlines", ""},
		{`{"pages": 3}`, "", `{"pages": 3}`, ""},
		{`"/wAB"`, `, "results_encoding": "base64"`, "/wAB", "base64"},
		{`"` + largest + `"`, "", largest, ""},
		{`""`, "", "", ""},
		{`null`, "", "", ""},
	} {
		id, receipt := c.started()
		c.post("q/ack", resultAck(receipt, x.given, x.more)).has("failed", "0")
		c.post("q/ack", resultAck(receipt, `"late"`, "")).has("items.0.error.name", "UNKNOWN_DELIVERY")
		j := c.job(id).has("state", "done", "result", x.result, "result_encoding", x.encoding)
		if hasResult := j.get("ended") != ""; hasResult != (x.given != "null") {
			t.Errorf("%.20s: has a result: %v", x.given, hasResult)
		}
	}
}

// Goal: an ack brings the next job, a repeat of either kind brings the same
// one, and an empty queue is answered at once.
func TestAckAsksForNext(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	id, receipt := c.started()
	c.post("q/messages", "second")
	c.post("q/messages", "third")

	body := resultAck(receipt, `"r"`, `, "next": {"lease": "1h", "worker": "w"}`)
	first := c.post("q/ack", body, "Idempotency-Key", "k")
	receipt = first.has("failed", "0", "next.0.value", "second", "next.1.value", "").get("next.0.receipt")
	c.job(id).has("state", "done", "result", "r")
	c.post("q/ack", body, "Idempotency-Key", "k").has("items.0.error.name", "UNKNOWN_DELIVERY", "next.0.receipt", receipt)
	c.post("q/receive", "", "Idempotency-Key", "k").has("items.0.receipt", receipt)

	receipt = c.post("q/ack", resultAck(receipt, "null", `, "next": {"max": 5}`)).has("next.0.value", "third").get("next.0.receipt")
	c.post("q/ack", resultAck(receipt, "null", `, "next": {}`)).has("failed", "0", "next", "[]")
}

// Goal: a malformed next settles nothing, and a refused one costs no ack.
func TestAckWithRefusedNext(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	id, receipt := c.started()
	for next, words := range map[string]string{`{"max": 0}`: "next: max", `{"lease": "soon"}`: "next: lease", `{"wait": "1s"}`: "unknown field"} {
		c.do("POST", "/v1/topics/q/ack", resultAck(receipt, "null", `, "next": `+next)).refused(400, "MALFORMED_PAYLOAD", words)
	}
	c.job(id).has("state", "running")

	c.makeQueue("other")
	c.post("other/receive?group=taken", "")
	c.post("q/ack", resultAck(receipt, "null", `, "next": {"group": "taken"}`)).has("failed", "0", "next", "")
	c.job(id).has("state", "done")
}

// Goal: a result that is refused settles nothing, and holds up no other job.
func TestRefusedResults(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	id, receipt := c.started()
	other, otherReceipt := c.started()
	c.do("POST", "/v1/topics/q/ack", resultAck(receipt, `"?"`, `, "results_encoding": "base64"`)).refused(400, "MALFORMED_PAYLOAD", "not base64")
	c.do("POST", "/v1/topics/q/ack", resultAck(receipt, `"?"`, `, "results_encoding": "hex"`)).refused(400, "MALFORMED_PAYLOAD", "must be base64")
	stray := fmt.Sprintf(`{"receipts": [%q], "results": {%q: 1}}`, receipt, otherReceipt)
	c.do("POST", "/v1/topics/q/ack", stray).refused(400, "MALFORMED_PAYLOAD", "not in receipts")
	both := fmt.Sprintf(`{"receipts": [%q, %q], "results": {%[1]q: %[3]q, %[2]q: 1}}`, receipt, otherReceipt, strings.Repeat("x", wire.MaxWorkflowValue+1))
	c.post("q/ack", both).has("failed", "1", "items.0.error.name", "MUTATION_NOT_PACKABLE")
	c.job(other).has("state", "done", "result", "1")
	c.job(id).has("state", "running")
	c.post("q/ack", resultAck(receipt, `"short"`, "")).has("failed", "0")
	c.job(id).has("result", "short")
}

// waitFor begins a wait for a job, and returns the function that takes its
// answer. Until that is called, a wait that has used up its time is repeated.
func (c caller) waitFor(t *testing.T, id string) func() answer {
	answered := make(chan answer, 1)
	var wanted atomic.Bool
	go func() {
		for {
			began := time.Now()
			a, err := c.try(t.Context(), "GET", "/v1/topics/q/jobs/"+id+"?wait=1m", "")
			if err != nil {
				t.Error(err)
			}
			if err != nil || wanted.Load() || time.Since(began) < time.Minute {
				answered <- a
				return
			}
		}
	}()
	return func() answer {
		wanted.Store(true)
		return <-answered
	}
}

// Goal: a wait ends with each end of its job, with its time, and with its
// queue.
func TestWait(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	wait := func(id string) func() answer {
		take := c.waitFor(t, id)
		c.job(id + "?wait=20ms").ok()
		return take
	}
	id, receipt := c.started()
	c.job(id+"?wait=1ms").has("state", "running")
	take := wait(id)
	c.post("q/ack", resultAck(receipt, "42", ""))
	take().has("state", "done", "result", "42")
	c.job(id+"?wait=1m").has("result", "42")

	id, receipt = c.started()
	take = wait(id)
	c.post("q/nack", `{"receipts": ["`+receipt+`"], "reject": true, "text": "why"}`)
	take().has("state", "dead", "error", "why")

	id = c.post("q/messages", "x").get("job")
	take = wait(id)
	c.do("DELETE", "/v1/topics/q/jobs/"+id, "")
	take().has("state", "cancelled")

	c.job(id+"?wait=61s").refused(400, "MALFORMED_PAYLOAD", "out of range")
	c.job("nonsense?wait=1m").refused(400, "MALFORMED_PAYLOAD", "job id")
	take = wait(c.post("q/messages", "x").get("job"))
	c.do("DELETE", "/v1/topics/q", "")
	take().refused(404, "UNKNOWN_TOPIC", "")
}

func (c caller) waitJobs(wait string, ids ...string) answer {
	return c.do("POST", "/v1/topics/q/jobs/wait?wait="+wait, toJSON(object{"jobs": ids}))
}

// Goal: one request waits for a thousand jobs, ends with the first of them, and
// has a bounded answer. A bad id fails alone.
func TestWaitForMany(t *testing.T) {
	c := start(t)
	c.makeQueue("q")
	c.makeQueue("other")
	id, receipt := c.started()
	var batch struct{ Items []struct{ Job string } }
	if err := json.Unmarshal([]byte(c.post("q/batch", strings.Repeat(`{"value": 1}`+"\n", 999)).body), &batch); err != nil {
		t.Fatal(err)
	}
	ids := []string{id}
	for _, item := range batch.Items {
		ids = append(ids, item.Job)
	}

	answered := make(chan answer)
	go func() {
		a, _ := c.try(t.Context(), "POST", "/v1/topics/q/jobs/wait?wait=1m", toJSON(object{"jobs": ids}))
		answered <- a
	}()
	c.waitJobs("50ms", ids...).has("items", "[]", "failed", "[]")
	c.post("q/ack", resultAck(receipt, "42", ""))
	(<-answered).has("items.#", "1", "items.0.job", id, "items.0.result", "42", "items.0.value", "x")

	foreign := c.post("other/messages", "x").get("job")
	c.waitJobs("1m", ids[1], foreign).has("items.#", "0", "failed.0.job", foreign, "failed.0.status", "404", "failed.0.error.name", "UNKNOWN_JOB")
	c.waitJobs("1m", id, "nonsense", "", id).has("items.#", "1", "failed.#", "2", "failed.0.status", "400", "failed.1.job", "nonsense")
	c.waitJobs("1m").refused(400, "MALFORMED_PAYLOAD", "1 to 1000")
	c.waitJobs("1m", append(ids, foreign)...).refused(400, "MALFORMED_PAYLOAD", "1000")
	c.waitJobs("1m&group=none", id).refused(404, "UNKNOWN_GROUP", "")

	var large []string
	for range 3 {
		large = append(large, c.post("q/messages", strings.Repeat("x", 600<<10)).get("job"))
	}
	c.do("DELETE", "/v1/topics/q/jobs?state=ready", "").ok()
	c.waitJobs("0s", ids[1:]...).has("items.#", "100", "items.0.state", "cancelled")
	c.waitJobs("0s", large...).has("items.#", "2")
}

// Goal: a publisher waits for the result, and sees nothing else of the job.
func TestRightsOnResults(t *testing.T) {
	c := start(t, "users_file="+usersFile(t, user("root", allRights...), user("pub", "publish"), user("none", "create")))
	c.as("root").makeQueue("q")
	id := c.as("pub").post("q/messages", "x").get("job")
	receipt := c.as("root").post("q/receive?wait=20s", "").get("items.0.receipt")
	take := c.as("pub").waitFor(t, id)
	c.as("none").job(id+"?wait=1m").refused(403, "NOT_PERMITTED", "")
	c.as("pub").do("POST", "/v1/topics/q/ack", resultAck(receipt, "1", "")).refused(403, "NOT_PERMITTED", "consume")
	c.as("root").post("q/ack", resultAck(receipt, "2", "")).has("failed", "0")
	take().has("result", "2", "value", "")
	c.as("pub").waitJobs("1m", id).has("items.0.result", "2", "items.0.value", "")
	c.as("none").waitJobs("1m", id).refused(403, "NOT_PERMITTED", "")
}

// Goal: more waits than a follower has relays outlast the leader, and so does a
// result.
func TestWaitsOverFailover(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	nodes := startCluster(t, server.Options{}, nil)
	newCaller(t, "http://"+nodes[0].HTTPAddr()).makeQueue("q")
	leader, followers := byRole(t, nodes)
	c := newCaller(t, "http://"+followers[0].HTTPAddr())
	early, receipt := c.started()
	c.post("q/ack", resultAck(receipt, `"early"`, "")).has("failed", "0")

	var receipts []string
	var takes []func() answer
	for range 100 {
		id, receipt := c.started()
		receipts, takes = append(receipts, receipt), append(takes, c.waitFor(t, id))
	}
	leader.kill()
	for i, receipt := range receipts {
		c.post("q/ack", resultAck(receipt, fmt.Sprint(i), ""))
		takes[i]().has("state", "done", "result", fmt.Sprint(i))
	}
	c.job(early).has("result", "early")
	c.waitJobs("1m", early).has("items.0.result", "early")
}

// Goal: a wait outlasts a job's last attempt while its dead letter is not
// written, and gets the result of a late ack.
func TestWaitForLateAck(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, server.Options{}, map[string]string{"data_dir": dir})
	n.do("PUT", "/v1/topics/q", `{"queue": true, "settings": {"delivery_max_attempts": 1}}`).ok()
	id, receipt := n.started()
	n.stop()
	c := startNode(t, server.Options{}, map[string]string{"data_dir": dir, "storage_reserve": "1000TiB"}) // so the letter has no room
	take := c.waitFor(t, id)
	c.post("q/nack", `{"receipts": ["`+receipt+`"]}`).has("failed", "0")
	c.job(id+"?wait=300ms").has("state", "blocked", "dying", "true", "reason", "")
	c.do("GET", "/v1/topics/q/jobs?state=dead", "").has("items.#", "0")
	c.do("GET", "/v1/topics/q/jobs?state=blocked", "").has("items.0.job", id)
	c.do("GET", "/v1/topics/q/jobs", "").has("items.0.job", id)
	c.post("q/ack", resultAck(receipt, "42", "")).has("failed", "0")
	take().has("state", "done", "result", "42")
}

// Goal: under a memory limit the broker keeps fewer waits. The Go client gets
// the ends of all its jobs all the same, and so does the HTTP port.
func TestWaitsFitMemory(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{Limits: server.Limits{MemoryBytes: 256 << 20}}, nil)
	n.makeQueue("q")
	id, receipt := n.started()
	var waits sync.WaitGroup
	// On a busy machine, part of one large burst would time out at the broker.
	// Those waits would poll from then on, and never fill the limit.
	const limit, burst = 1638, 100
	for begun := burst; begun <= 1800; begun += burst {
		cl := testbroker.Dial(t, n.ClientAddr(), "")
		for range burst {
			waits.Go(func() {
				if j, err := cl.WaitJob(t.Context(), "q", id, client.JobOptions{}); err != nil || j.State != "done" {
					t.Error(j.State, err)
				}
			})
		}
		n.awaitJobWaits(min(begun, limit))
	}
	take := n.waitFor(t, id)
	n.job(id+"?wait=300ms").has("state", "running")
	n.awaitJobWaits(limit)
	n.post("q/ack", resultAck(receipt, "1", ""))
	take().has("result", "1")
	waits.Wait()
}

func (n *node) awaitJobWaits(want int) {
	eventually(n.t, "the broker has its waits", func() bool { return strings.Contains(n.metrics(), fmt.Sprintln("mortarmq_job_waits", want)) })
}
