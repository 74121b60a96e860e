//go:build linux || darwin

package gateway_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/node/access/audit"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire/endpoint"
)

// auditedNode has an audit file, the operator root and the application app.
type auditedNode struct {
	*node
	admin caller
	file  string
}

func startAudited(t *testing.T, reads string) auditedNode {
	t.Parallel()
	root, file := user("root", allRights...), filepath.Join(t.TempDir(), "audit")
	root["operate"] = ">"
	users := usersFile(t, root, user("app", "create", "publish", "consume"), user("billing", "limit"))
	n := startNode(t, server.Options{}, map[string]string{"users_file": users, "audit_file": file, "audit_reads": reads})
	return auditedNode{n, n.adminPort(), file}
}

// records returns the user, action and result of each record so far.
func (n auditedNode) records() (list []string) {
	data, _ := os.ReadFile(n.file)
	for line := range strings.Lines(string(data)) {
		var r audit.Record
		if json.Unmarshal([]byte(line), &r) == nil { // the last line may be incomplete
			list = append(list, strings.TrimSpace(r.User+" "+r.Action+" "+r.Result+" "+r.Signal))
		}
	}
	return list
}

func (n auditedNode) awaitRecord(prefix string) {
	n.t.Helper()
	eventually(n.t, prefix, func() bool {
		return slices.ContainsFunc(n.records(), func(r string) bool { return strings.HasPrefix(r, prefix) })
	})
}

// Goal: every route of either port that shows a payload has a record, and no
// record has a payload. The routes come from the table, so a new one is tried.
func TestAuditCoversEveryPayload(t *testing.T) {
	const payload = "s3cret"
	n := startAudited(t, "operators")
	root := n.as("root")
	root.do("PUT", "/v1/topics/q", `{"queue": true, "order": "key", "settings": {"history_ms": 3600000, "delivery_max_attempts": 1}}`).ok()
	root.do("PUT", "/v1/topics/q/schedules/s", `{"cron": "0 0 29 2 *", "value": "`+payload+`"}`).ok()
	w := &writer{caller: root}
	publish := func() string { return root.post("q/messages?key="+payload, payload).get("job") }
	publish()
	w.receive()
	w.settle("nack", `, "text": "`+payload+`"`)
	w.id = publish()
	publish()
	w.receive()
	w.write(payload)

	names := strings.NewReplacer("{name}", "q", "{name...}", "q", "{job}", w.id, "{schedule}", "s", "{id}", "1")
	values := map[string]string{"topic": "q", "partition": "0", "sequence": "2", "back": "9", "values": "true", "find": w.id}
	shown := 0
	try := func(c caller, prefix string, r endpoint.Route) {
		if r.Method != "GET" {
			return
		}
		var query []string
		for _, name := range r.Params {
			if values[name] != "" {
				query = append(query, name+"="+values[name])
			}
		}
		target := strings.TrimSuffix(prefix+names.Replace(r.Path)+"?"+strings.Join(query, "&"), "?")
		if a := c.do("GET", target, ""); strings.Contains(a.body, payload) || a.header.Get("Content-Type") == "text/event-stream" {
			n.awaitRecord("root GET " + target + " ")
			shown++
		}
	}
	for _, e := range endpoint.All {
		try(n.admin.as("root"), "", e.Admin)
		try(root, "/v1/topics/q", e.HTTP)
	}
	t.Logf("%d routes have shown a payload", shown)
	if all := fmt.Sprint(n.records()); shown < 15 || strings.Contains(all, payload) {
		t.Errorf("too few routes were tried, or a record has a payload: %s", all)
	}
}

// Goal: each level records the reads that it names, on all three ports.
// A signed URL is recorded at every level, without the URL.
func TestAuditLevels(t *testing.T) {
	for level, workOf := range map[string][]string{"off": nil, "operators": {"root"}, "all": {"root", "app"}} {
		t.Run(level, func(t *testing.T) {
			n := startAudited(t, level)
			w := n.as("app").newWriter()
			w.write(1)
			w.settle("ack", "")
			signed := w.sign("app", "")
			n.follow(signed, "").want("chunk 1")
			n.admin.as("app").do("GET", "/v1/tail?topic=q", "").ok()
			n.admin.as("billing").do("GET", "/v1/tail?topic=q", "")
			n.as("billing").do("GET", w.path, "")

			var want []string
			if level != "off" {
				want = []string{"app GET /v1/tail?topic=q OK", "billing GET /v1/tail?topic=q Forbidden"}
			}
			if level == "all" {
				want = append(want, "billing stream Forbidden")
			}
			for _, name := range []string{"root", "app"} {
				if records := n.work(name, w); slices.Contains(workOf, name) {
					want = append(want, records...)
				}
			}
			others := []string{"app PUT /v1/topics/q", "app GET /v1/queues/q/jobs/" + w.id + "/stream/url expires="}
			for _, r := range slices.Concat(want, others) {
				n.awaitRecord(r)
			}

			n.stop()
			for _, r := range n.records() {
				isExpected := slices.Contains(want, r) || strings.HasPrefix(r, others[0]) || strings.Contains(r, "/stream/url ")
				if !isExpected || strings.Contains(r, signed) {
					t.Errorf("unexpected record: %s", r)
				}
			}
		})
	}
}

// work reads a finished job as applications do, and returns the records.
func (n auditedNode) work(user string, w *writer) []string {
	c := n.as(user)
	c.do("GET", w.path, "").ok()
	c.post("q/jobs/wait", toJSON(object{"jobs": []string{w.id}}))
	c.sqs("ReceiveMessage", "q", nil).ok()

	binary := testbroker.Dial(n.t, n.ClientAddr(), user)
	defer binary.Close()
	if _, err := binary.ReadStream(n.t.Context(), "q", w.id, "", false); err != nil {
		n.t.Fatal(err)
	}
	if _, err := binary.Job(n.t.Context(), "q", w.id, client.JobOptions{}); err != nil {
		n.t.Fatal(err)
	}
	return []string{
		user + " GET " + w.path + " Permitted",
		user + " read job q " + w.id + " Permitted",
		user + " consume topic q Permitted",
		user + " read stream q " + w.id + " Permitted",
		user + " GET /v1/queues/q/jobs/" + w.id + " OK",
	}
}

// Goal: changes and reads on both ports name the subject of their JWT.
func TestAuditNamesSubject(t *testing.T) {
	t.Parallel()
	s := newSignOn(t, user("anna", allRights...))
	n := startNode(t, server.Options{}, map[string]string{"users_file": s.path, "audit_reads": "operators"})
	anna := n.as(s.Sign("anna", nil))
	anna.get("/v1/topics").ok()
	anna.newWriter().sign(anna.token, "")
	n.adminPort().as(anna.token).get("/v1/search?topic=q&text=" + anna.token)
	anna.do("DELETE", "/v1/topics/q", "").ok()
	for _, action := range []string{"PUT /v1/topics/q", "consume topic q", "/stream/url expires=", `text=\[redacted\]`, "delete topic q"} {
		record := regexp.MustCompile("msg=audit user=anna subject=anna .*" + action)
		eventually(t, action, func() bool { return record.MatchString(n.log.String()) })
	}
}

// Goal: each way to signal or cancel a job has one record, with the signal's
// name and without its value. Other publishes have none.
func TestAuditByEffect(t *testing.T) {
	n := startAudited(t, "off")
	root := n.as("root")
	root.makeQueue("q")
	job := root.post("q/messages?name=n&if_running=join", "x").get("job")
	root.post("q/jobs/"+job+"/signal", `{"signal": "direct", "value": "s3cret"}`)
	root.post("q/messages?name=n&if_running=join&signal=joined&signal_value=17", "x")
	n.as("app").do("POST", "/v1/topics/q/messages?name=n&if_running=join&signal=forbidden", "x").refused(403, "NOT_PERMITTED", "")
	root.post("q/messages?name=n&if_running=cancel", "x")
	root.post("q/messages?name=n&replace=true", "x")

	binary := testbroker.Dial(t, n.ClientAddr(), "root")
	defer binary.Close()
	producer, err := binary.Producer(t.Context(), "q", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []client.Message{{}, {Replace: true}, {IfRunning: client.IfRunningJoin, Signal: "binary"}, {IfRunning: client.IfRunningCancel}} {
		m.Name = "b"
		if _, err := producer.Publish(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}

	want := []string{
		"root POST /v1/queues/q/jobs/" + job + "/signal OK direct",
		`root publish topic q name="n" if_running=join OK joined`,
		`root publish topic q name="n" if_running=cancel OK`,
		`root publish topic q name="b" if_running=join OK binary`,
		`root publish topic q name="b" if_running=cancel OK`,
	}
	n.awaitRecord(want[len(want)-1])
	if got := slices.DeleteFunc(n.records(), func(r string) bool { return strings.HasPrefix(r, "root PUT") }); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

// Goal: the record of an answer names the signal, although its request has only
// the id of the question.
func TestAuditNamesAnswer(t *testing.T) {
	n := startAudited(t, "off")
	f := &flow{caller: n.as("root")}
	f.makeQueue("q")
	f.id = f.post("q/messages", "x").get("job")
	f.run()
	f.ask("approval").ok()
	question := f.about("GET", "/questions?wait=30s").get("items.0.id")
	f.post("q/jobs/"+f.id+"/signal", toJSON(object{"question": question, "value": true}))
	n.awaitRecord("root POST /v1/queues/q/jobs/" + f.id + "/signal OK approval")
}

// Goal: the right limit sets the limits of keys, but neither purges nor reads.
func TestRightToLimit(t *testing.T) {
	n := startAudited(t, "off")
	n.as("root").makeQueue("q")
	billing := n.as("billing")
	billing.do("PUT", "/v1/topics/q/limit?key=acme&max_running=2", "").has("max_running", "2")
	billing.do("GET", "/v1/topics/q/limits", "").has("items.0.key", "acme")
	billing.do("POST", "/v1/topics/q/dead/purge", "").refused(403, "NOT_PERMITTED", "operate")
	billing.do("GET", "/v1/topics/q/jobs", "").refused(403, "NOT_PERMITTED", "read")
	n.as("app").do("DELETE", "/v1/topics/q/limit?key=acme", "").refused(403, "NOT_PERMITTED", "limit or operate")
	n.admin.as("billing").do("GET", "/v1/whoami?topic=q", "").has("may", "[limit]")
	n.awaitRecord("billing PUT /v1/queues/q/limit?key=acme&max_running=2 OK")
}
