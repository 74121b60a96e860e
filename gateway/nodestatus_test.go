//go:build linux || darwin

package gateway_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/server"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/reason"
)

func (n *node) admin() *admin.Client {
	a, _ := admin.New(admin.Options{Addrs: []string{n.AdminAddr()}, RetryTimeout: time.Minute}) // the options are valid
	return a
}

// backUp returns a function that starts a broker on the node's present state.
func (n *node) backUp(t *testing.T, sameCluster bool) (restore func() *node) {
	dir := t.TempDir()
	if _, err := backup.Take(t.Context(), n.admin().Backup(), dir, 0); err != nil {
		t.Fatal(err)
	}
	return func() *node {
		data := t.TempDir()
		if _, err := backup.Restore(t.Context(), dir, data, backup.RestoreOptions{SameCluster: sameCluster}); err != nil {
			t.Fatal(err)
		}
		restored := startNode(t, server.Options{}, map[string]string{"data_dir": data})
		restored.makeQueue("q") // it is held until the node serves
		return restored
	}
}

// Goal: responses, the status and the metrics name one lineage. A request that
// rejects it has no effect, on the queue or on later requests.
func TestRejectedLineage(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	n.makeQueue("q")
	own := n.post("q/messages", "x").header.Get(api.LineageHeader)
	adminPort := newCaller(t, "http://"+n.AdminAddr())
	adminPort.do("GET", "/v1/broker", "").has("lineage", own, "retired_lineages.#", "0")
	if len(own) != 12 || !strings.Contains(adminPort.do("GET", "/metrics", "").body, `lineage="`+own+`"} 1`) {
		t.Errorf("the metrics lack the lineage %q", own)
	}

	n.do("POST", "/v1/topics/q/messages", "x", api.RejectLineagesHeader, "aaaaaaaaaaaa, "+own).
		has("reason", reason.RetiredLineage, "outcome_unknown", "").refused(503, "STALE_LEADER_EPOCH", own)
	n.post("q/messages", "x", api.RejectLineagesHeader, "aaaaaaaaaaaa,,<nonsense>")
	n.do("GET", "/v1/topics/q", "").has("ready", "2")
}

// Goal: a reader starts over if its chunks were lost, even when the new history
// has others at the same positions. Its new cursor then resumes as usual.
func TestCursorOfLostHistory(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	w := n.newWriter()
	w.write("kept")
	restore := n.backUp(t, true)
	w.write("lost")
	reader := n.follow(w.path, "").want(`chunk "kept"`, `chunk "lost"`)
	middle := reader.lastID
	w.settle("ack", "")
	end := reader.want("end done").lastID

	// The old run cannot continue after a restore, so a new one writes.
	w.caller = restore().caller
	w.settle("nack", `, "release": true`)
	w.receive()
	w.write("kept")
	w.write("new")
	w.write("last")
	w.settle("ack", "")
	for _, cursor := range []string{middle, end} {
		resumed := w.follow(w.path, cursor).want("reset", `chunk "kept"`, `chunk "new"`)
		w.do("GET", w.path+"/page?after="+cursor, "").has("events.0.type", "reset", "events.#", "5")
		w.do("GET", w.path+"/page?after="+resumed.lastID, "").has("events.0.value", "last", "events.#", "2")
	}
}

// Goal: a restore as a new cluster keeps a job's id, but not its readers'
// cursors.
func TestCursorOfFormerCluster(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	w := n.newWriter()
	w.write("kept")
	restore := n.backUp(t, false)
	cursor := n.follow(w.path, "").want(`chunk "kept"`).lastID
	restore().do("GET", w.path+"/page?after="+cursor, "").has("events.0.type", "reset")
}

// Goal: only the ack can tell a restored broker that it has lost all calls of a
// run. Each digit of the header reaches the broker with its own receipt, in all
// forms of an ack.
func TestMadeCallsAfterRestore(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{}, nil)
	n.makeQueue("q")
	n.post("q/messages", "plain")
	n.post("q/messages", "workflow")
	jobs := n.post("q/receive?max=2&lease=1h", "")
	plain, workflow := jobs.get("items.0.receipt"), jobs.get("items.1.receipt")
	restore := n.backUp(t, true)
	for _, more := range []string{"", `, "results": {"` + workflow + `": "1"}`, `, "next": {"max": 1}`} {
		restored := restore()
		restored.post("q/ack", `{"receipts": ["`+plain+`", "`+workflow+`"]`+more+`}`, "Mortarmq-Made-Calls", "01").
			has("failed", "1", "items.0.error", "", "items.1.error.name", "STALE_OWNER")
	}
}

// Goal: a worker's cached steps do not count in another history. Two restores
// of one backup even have the same epochs and sequences.
func TestCacheOfLostHistory(t *testing.T) {
	t.Parallel()
	for _, sameCluster := range []bool{true, false} {
		n := startNode(t, server.Options{}, nil)
		n.makeQueue("q")
		f := newFlow(n.caller, "")
		f.save("kept", "1")
		f.post("q/nack", `{"receipts": ["`+f.receipt+`"], "release": true}`).has("failed", "0")
		restore := n.backUp(t, sameCluster)

		var cached []answer
		for _, value := range []string{"2", "3", "4"} {
			if cached != nil {
				f.caller = restore().caller
			}
			f.run()
			before := f.about("GET", "/steps")
			f.save("lost", value)
			f.stepsAfter(before).has("incremental", "true", "items.#", "1")
			for _, earlier := range cached {
				f.stepsAfter(earlier).has("incremental", "", "items.#", "2", "items.1.value", value)
			}
			cached = append(cached, before, f.about("GET", "/steps"))
		}
	}
}

// Goal: a removed node ends its streams and long polls, and sends new clients
// away with the reason, also after a restart. It serves again once it is added.
func TestRemovedNode(t *testing.T) {
	testtime.Heavy(t)
	t.Parallel()
	leader, _ := byRole(t, startCluster(t, server.Options{}, nil))
	w := leader.newWriter()
	addr := testkit.FreeAddr(t)
	values := map[string]string{
		"node_id": "4", "data_dir": t.TempDir(), "cluster_secret_file": writeFile(t, "a secret of some length"),
		"listen_peer": addr, "advertise": addr + "/" + testkit.FreeAddr(t), "join": leader.PeerAddr(),
	}
	standby := startNode(t, server.Options{}, values)
	add := func() {
		eventually(t, "an invitation", func() bool {
			_, err := leader.admin().AddNode(t.Context(), 4, admin.AddNodeOptions{})
			return err == nil
		})
		eventually(t, "a standby that serves", func() bool { return standby.do("GET", "/v1/topics/q", "").status == 200 })
	}
	add()
	w.write("a")
	reader := standby.follow(w.path, "").want(`chunk "a"`)
	var poll sync.WaitGroup
	defer poll.Wait()
	poll.Go(func() { standby.do("POST", "/v1/topics/q/receive?wait=60s", "").has("reason", reason.NotMember) })
	leader.awaitReceives("q", 1)

	isRemoved := func() bool { return standby.do("GET", "/v1/topics/q", "").get("reason") == reason.NotMember }
	eventually(t, "the removal", func() bool {
		_, err := leader.admin().RemoveNode(t.Context(), 4, admin.RemoveNodeOptions{})
		return err == nil || isRemoved()
	})
	reader.want("failure STALE_LEADER_EPOCH", "closed")
	poll.Wait()
	standby.do("POST", "/v1/topics/q/messages", "x").has("reason", reason.NotMember, "outcome_unknown", "")
	standby.follow(w.sign("", "{}"), "").want("failure STALE_LEADER_EPOCH", "closed")

	standby.stop()
	standby = startNode(t, server.Options{}, values)
	eventually(t, "the reason over HTTP", isRemoved)
	eventually(t, "the reason at the client port", func() bool {
		_, err := client.Dial(t.Context(), client.Options{Addrs: []string{standby.ClientAddr()}, DialTimeout: 200 * time.Millisecond})
		return errors.Is(err, client.ErrNoBroker) && strings.Contains(err.Error(), "not a member")
	})
	add()
}

// Goal: a reader does not wait for ever at a node that has lost its cluster.
func TestReaderLeavesIsolatedNode(t *testing.T) {
	testtime.Slow(t, "it waits for two holds")
	t.Parallel()
	leader, followers := byRole(t, startCluster(t, server.Options{HTTPHold: 10 * time.Second}, nil))
	w := leader.newWriter()
	w.write("a")
	reader := followers[0].follow(w.path, "").want(`chunk "a"`)
	followers[1].kill()
	leader.kill()
	if event := reader.next(); !strings.HasPrefix(event, "failure") {
		t.Errorf("got %s", event)
	}
}
