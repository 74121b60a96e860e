package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// fanOutToCustomers returns a running workflow without a key. Of its two
// finished children, the second one has the key and the result personal.
func (f *flows) fanOutToCustomers(options api.Options, sharesStream bool) (parent, child flowJob) {
	parent = f.startWith("", "1", options)
	spawn := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids"), SharesStream: sharesStream}
	spawn.Children = []wire.Pub{{Key: []byte("other")}, {Key: []byte(personal)}}
	f.mustCall(parent, "set", spawn)
	for _, text := range []string{`"kept"`, `"` + personal + `"`} {
		child = f.receive("kids")
		f.mustCall(child, "", wire.WorkflowRequest{Action: wire.WorkflowWrite, Value: []byte(text + "\n")})
		f.equal(f.finish(child, text), wire.CodeOK)
	}
	return parent, child
}

func (f *flows) plan(r api.ErasureReceipt) api.ErasurePlan {
	f.t.Helper()
	page := answerTo(f, inspect.PlanErasure{Receipt: r})
	for page.More {
		page = answerTo(f, inspect.PlanErasure{Receipt: r, From: page.Next})
	}
	return page.Plan
}

// eraseAsPlanned checks that an erasure completes, and removes what its dry run
// has counted.
func (f *flows) eraseAsPlanned(r api.ErasureReceipt) api.ErasureCounts {
	f.t.Helper()
	plan := f.plan(r)
	f.equal(plan.IsLowerBound || len(plan.WaitsFor) > 0, false)
	answerTo(f, operator.Erase{Receipt: r})
	f.awaitErasure(r)
	f.equal(f.erasure(r).Removed, plan.Total)
	return plan.Total
}

// forgetJobs lets retention remove the records of all finished jobs.
func (f *flows) forgetJobs() {
	for _, queue := range []string{"q", "kids"} {
		f.set(queue, op.SettingRetentionSettled, 1)
		f.set(queue, op.SettingRetentionGrace, 0)
	}
	f.pass(5 * clock.Second)
	kids, _ := f.node.view.TopicByName([]byte("kids"))
	f.equal(f.node.view.Retention().Kept(kids.ID, 0), uint64(0))
}

// Goal: a finished parent gives up the outcome and the chunks of an erased
// child, and keeps its other children and its own result.
func TestEraseChildOfFinishedParent(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"key", "key without record", "job", "key with stream", "job with stream"} {
		t.Run(name, func(t *testing.T) {
			f := newErasable(t)
			parent, child := f.fanOutToCustomers(api.Options{}, strings.HasSuffix(name, "stream"))
			f.equal(f.finish(parent, `"own"`), wire.CodeOK)
			if strings.HasSuffix(name, "record") {
				f.forgetJobs()
			}
			r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
			if strings.HasPrefix(name, "job") {
				r = inspect.ReceiptOfJob([16]byte{1}, "kids", child.id.String())
			}
			f.equal(f.eraseAsPlanned(r).Results, uint64(2))

			children := f.children(parent, 0).Items
			f.equal(*children[0].Result, `"kept"`)
			f.equal(children[1].Result == nil && children[1].ResultWithheld && children[1].Reason == "erased", true)
			q := f.lookupOf(parent)
			q.Result = true
			f.equal(string(answerTo(f, q).Result), `"own"`)
		})
	}
}

// Goal: an erasure waits for a parent that may still read the outcome of an
// erased child. The dry run and the status name it, and their advice works.
func TestErasureWaitsForParent(t *testing.T) {
	t.Parallel()
	for _, advice := range []string{"let it finish", "retry it, or cancel it", "its hook finish"} {
		t.Run(advice, func(t *testing.T) {
			f := newErasable(t)
			parent, _ := f.fanOutToCustomers(api.Options{OnCancel: "undo?queue=kids"}, false)
			cancel := func() { f.equal(f.change(operator.Cancel(f.selection(parent))).Code, wire.CodeOK) }
			finishHook := func() { f.equal(f.finish(f.receive("kids"), "1"), wire.CodeOK) }
			release := func() { f.equal(f.finish(parent, "1"), wire.CodeOK) }
			switch advice {
			case "retry it, or cancel it":
				f.waitForSet(parent) // so that a replay reads the results again
				f.reject(parent)
				release = func() { cancel(); finishHook() }
			case "its hook finish":
				f.equal(f.waitForSignal(parent).Suspended, true)
				cancel()
				release = finishHook
			}
			f.pass(clock.Second)

			r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
			told := strings.Join(f.plan(r).WaitsFor, "; ")
			f.equal(strings.Contains(told, parent.id.String()) && strings.Contains(told, advice), true)
			answerTo(f, operator.Erase{Receipt: r})
			f.pass(6 * clock.Second)
			f.equal(strings.Join(f.erasure(r).WaitsFor, "; "), told)
			f.equal(*f.children(parent, 0).Items[1].Result, `"`+personal+`"`)
			release()
			f.awaitErasure(r)
		})
	}
}

// Goal: the dry run of a job counts its children, also after their records have
// gone.
func TestDryRunFollowsChildren(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	parent, _ := f.fanOutToCustomers(api.Options{}, false)
	f.equal(f.finish(parent, "1"), wire.CodeOK)
	f.forgetJobs()
	f.equal(f.eraseAsPlanned(inspect.ReceiptOfJob([16]byte{1}, "q", parent.id.String())).Results, uint64(3))
}

// Goal: the status of an erasure calls for action only if a node needs it.
func TestErasureNamesOnlyRealTrouble(t *testing.T) {
	t.Parallel()
	c := newLagging(t, nil)
	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
	leader := &c.nodes[c.lead]
	told := func() string {
		return strings.Join(answerTo(leader, inspect.Erasures{ID: r.ID}).Erasures[0].WaitsFor, "; ")
	}
	answerTo(leader, operator.Erase{Receipt: r})
	c.until("the removal", func() bool { return leader.node.view.Erasures().LastRemoved() != 0 })
	if text := told(); !strings.HasSuffix(text, "is cleaning its files") {
		t.Fatalf("with healthy nodes: %q", text)
	}
	c.kill(c.late)
	c.pass(5 * clock.Second)
	if text := told(); !strings.Contains(text, "is down") {
		t.Fatalf("with a node that is down: %q", text)
	}
}

// Goal: the dry run names the parent in which an erased child would fail.
func TestDryRunNamesParentOfUnfinishedChild(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	parent := f.startWith("", "1", api.Options{})
	spawn := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids")}
	spawn.Children = []wire.Pub{{Key: []byte("other")}, {Key: []byte(personal)}, {Key: []byte(personal)}}
	f.mustCall(parent, "set", spawn)
	parentsOf := func(key string) string {
		return strings.Join(f.plan(inspect.ReceiptOfKey([16]byte{1}, []byte(key), nil)).Parents, "; ")
	}
	f.equal(parentsOf(personal), "the workflow "+parent.id.String()+" in the queue q")
	f.equal(parentsOf("absent"), "")
}

// Goal: an erased child does not keep a retry from running its dead sibling,
// and the parent can then go on without it, even if it has caught the failure.
func TestRetryBesideErasedChild(t *testing.T) {
	t.Parallel()
	for _, isCaught := range []bool{false, true} {
		f := newErasable(t)
		die := func(parent flowJob) {
			f.equal(f.waitForSet(parent).Suspended, false)
			if isCaught {
				revision := uint32(f.steps(parent).Items[0].Revision)
				f.mustCall(parent, "set", wire.WorkflowRequest{Action: wire.WorkflowCatch, First: revision})
				f.save(parent, "notify", "1")
				f.mustCall(parent, "set", wire.WorkflowRequest{Action: wire.WorkflowGiveUp})
			}
			f.reject(parent)
		}
		retry := func(parent flowJob, skipsFailed bool) changed {
			options := operator.RetryOptions{SkipFailed: skipsFailed, IncludeCaught: isCaught}
			return f.change(operator.Retry{Selection: f.selection(parent), RetryOptions: options})
		}
		parent := f.newJob()
		spawn := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids")}
		spawn.Children = []wire.Pub{{Key: []byte(personal)}, {Key: []byte("other")}}
		f.mustCall(parent, "set", spawn)
		f.reject(f.receive("kids"))
		f.reject(f.receive("kids"))
		die(parent)
		f.eraseAsPlanned(inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil))

		f.equal(retry(parent, false).Code, wire.CodeOK)
		f.equal(f.finish(f.receive("kids"), `"charged"`), wire.CodeOK)
		parent = f.receiveWith("q", wire.FlagsReceiveWorkflows)
		die(parent)
		f.contains(retry(parent, false).Message, "it is erased")
		f.equal(retry(parent, true).Code, wire.CodeOK)
		parent = f.receiveWith("q", wire.FlagsReceiveWorkflows)
		f.equal(f.waitForSet(parent).Suspended, false)
		f.equal(f.steps(parent).Items[0].State, "done")
		f.equal(f.children(parent, 0).Items[1].State, "done")
	}
}
