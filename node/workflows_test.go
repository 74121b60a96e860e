package node

import (
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/query/steps"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
	"github.com/mortarmq/mortarmq/wire/permission"
	"github.com/mortarmq/mortarmq/wire/reason"
)

// Goal: a step, a signal and a wait survive restarts, and downtime counts.
func TestWorkflowStepsAndWaits(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	f.equal(j.workflow, wire.JobID{})
	f.equal(f.save(j, "a", "1"), flowResult{})
	f.equal(f.waitForSignal(j).Suspended, true)
	f.equal(f.save(j, "b", "1").Name, "UNKNOWN_DELIVERY")

	f.restartCold()
	f.equal(f.lookUp(j).WaitsFor.Signal, "go")
	x := answerTo(f, inspect.Explain{Topic: "q"})[0]
	f.equal(x.Holds, inspect.HoldSuspended)
	f.equal(x.NextDue, "")

	f.restartCold()
	f.login("all")
	f.await("q")
	f.equal(f.signal(j, "x").Changed, uint64(1))
	f.equal(f.signal(j, "x").Changed, uint64(0))
	j = f.delivered()
	f.equal(j.workflow, j.id)
	f.equal(string(f.save(j, "a", "2").Step.Value), "1")
	f.equal(string(f.waitForSignal(j).Step.Value), "7")

	day := wire.WorkflowRequest{Action: wire.WorkflowWaitTime, Flags: wire.FlagWorkflowTimeout, Millis: 86_400_000}
	f.equal(f.call(j, "day", day).Suspended, true)
	f.down(25 * clock.Hour)
	f.login("all")
	j = f.receive("q")
	f.equal(f.call(j, "day", day).Step.State, api.StepDone)
	f.signal(j, "y")
	page := f.steps(j)
	f.equal([2]int{len(page.Items), len(page.Signals)}, [2]int{3, 1})
	f.finish(j, "")
	a := f.signal(j, "z")
	f.equal(reason.Of(a.Code, a.Message), reason.JobEnded)
}

// Goal: the last child wakes its parent, and results come in the order of the
// children, also from a backup.
func TestWorkflowChildren(t *testing.T) {
	f := newFlows(t, nil)
	f.fanOut(f.newJob(), 600)
	var kids []flowJob
	for range 600 {
		kids = append(kids, f.receive("kids"))
	}
	f.equal(f.lookUp(kids[3]).Parent.Set, "set")
	f.await("q")
	for i, kid := range slices.Backward(kids) {
		f.finish(kid, strconv.Itoa(i))
	}
	j := f.delivered()
	f.equal(*f.waitForSet(j).Step.Children, api.ChildCounts{Spawned: 600, Done: 600})

	f.restore(t, asNewCluster)
	first, last := f.children(j, 0), f.children(j, 500)
	f.equal([3]any{first.Next, last.Next, len(last.Items)}, [3]any{"500", "", 100})
	for i, child := range append(first.Items, last.Items...) {
		f.equal(*child.Result, strconv.Itoa(i))
	}
}

// Goal: restores keep the id of a workflow, also of one without a step so far.
// The id of a job that the backup lacks names no other job.
func TestWorkflowIDsSurviveRestores(t *testing.T) {
	f := newFlows(t, nil)
	sleeper, fresh := f.newJob(), f.newJob()
	f.waitForSignal(sleeper)
	f.reject(fresh)
	f.restore(t, asNewCluster)
	lost := f.newJob()
	f.equal(lost.workflow, wire.JobID{})
	f.waitForSignal(lost)
	between := lost
	lost.id.Tag = sleeper.id.Tag
	f.restore(t, asNewCluster)

	f.equal(f.signal(lost, "").Code, wire.CodeUnknownJob)
	for _, j := range []flowJob{sleeper, between} {
		f.equal(f.signal(j, "").Job.Workflow, j.id.String())
		f.equal(f.receive("q").workflow, j.id)
	}
	f.retry(fresh)
	f.equal(f.receive("q").workflow, fresh.id)
}

// Goal: a wait counts the age of a backup.
func TestWorkflowWaitCountsBackupAge(t *testing.T) {
	for _, o := range []backup.RestoreOptions{asNewCluster, {SameCluster: true}} {
		f := newFlows(t, nil)
		f.now.Wall = restoreWall - 86_400_000
		wait := wire.WorkflowRequest{Action: wire.WorkflowWaitTime, Flags: wire.FlagWorkflowUntil, Millis: restoreWall + 3_600_000}
		j := f.newJob()
		f.call(j, "nap", wait)
		f.restore(t, o)
		f.restartCold()
		f.pass(clock.Second) // for the downtime to be counted
		if late := uint64(f.lookUp(j).DueAt) - wait.Millis; late > 2*stampLag {
			t.Errorf("the wait ends %d ms late", int64(late))
		}
	}
}

// Goal: children expire without a worker, unless they have started.
func TestWorkflowChildrenExpire(t *testing.T) {
	f := newFlows(t, nil)
	headers, _ := joboption.Encode(api.Options{Expires: "5s"})
	j, expiring := f.newJob(), wire.Pub{Flags: wire.FlagPubHeaders, Headers: headers}
	children := []wire.Pub{expiring, {}, expiring}
	f.call(j, "set", wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids"), Children: children})
	f.waitForSet(j)
	f.receive("kids")
	f.pass(4 * clock.Second)
	f.equal(f.steps(j).Items[0].Children.Failed, uint32(0))
	f.down(3 * clock.Second)
	f.pass(clock.Second)
	f.equal(f.steps(j).Items[0].Children.Failed, uint32(1))
	f.equal(f.children(j, 2).Items[0].Reason, "too_late")
}

// Goal: a workflow is no old backlog while it sleeps, and is due since it woke.
// It hides no job that is stuck.
func TestWorkflowAges(t *testing.T) {
	f := newFlows(t, nil)
	after10s := func(wantSeconds uint64) {
		t.Helper()
		f.pass(10*clock.Second + 100*clock.Millisecond)
		f.equal(answerTo(f, inspect.CollectStats{}).Groups[0].OldestDueMillis/1000, wantSeconds)
	}
	j := f.newJob()
	f.waitForSignal(j)
	after10s(0)
	f.signal(j, "")
	after10s(10)
	j = f.receive("q")
	after10s(20)
	f.fanOut(j, 1)
	after10s(0)

	stuck := f.newJob()
	after10s(10)
	release := stuck.Nack(wire.NackRelease)
	f.p.ok(release.Append(nil))
	after10s(20)
}

// Goal: the cancel of a dead workflow takes its letter out of a named queue.
func TestWorkflowCancelTakesNamedLetter(t *testing.T) {
	f := newFlows(t, nil)
	named := &op.Configuration{Topic: "q", SetDeadLetterTopic: true, DeadLetterTopic: "kids"}
	answerTo(f, operator.Configure{Configuration: *named})
	j := f.newJob()
	f.save(j, "a", "1")
	f.reject(j)
	letters, _ := f.node.view.DefaultGroup("kids")
	f.equal(f.node.view.Counts(letters.ID, 0, 0).Ready, uint64(1))
	f.cancel(j)
	f.equal(f.node.view.Counts(letters.ID, 0, 0).Ready, uint64(0))
}

func flowUser(name string, onKids permission.Set) access.User {
	rules := []access.Rule{{Rights: permission.Consume, Pattern: "q"}, {Rights: onKids, Pattern: "kids"}}
	return access.User{Name: name, Digests: []access.Digest{sha256.Sum256([]byte(name))}, Rules: rules}
}

// Goal: a user who fills its share of the quota leaves room for another.
func TestWorkflowShares(t *testing.T) {
	f := newFlows(t, func(c *Config) {
		c.Session.Users, _ = access.New([]access.User{flowUser("all", permission.Any), flowUser("other", permission.Any)})
		c.Session.WorkflowsMaxBytes = 10_000
	})
	j, steps := f.newJob(), 0
	for f.save(j, strconv.Itoa(steps), "1").Name == "" {
		steps++
	}
	f.equal(f.node.view.WorkflowCounts().Bytes/1000, uint64(5))
	f.restartCold()
	f.login("other")
	f.equal(f.save(j, "more", "1").Reason, reason.WorkflowRoom)
	f.equal(f.save(f.newJob(), "a", "1"), flowResult{})
}

// Goal: a retry redrives a tree's dead jobs, or names a child that is lost.
func TestWorkflowRetry(t *testing.T) {
	f := newFlows(t, nil)
	f.fanOut(f.newJob(), 1)
	f.fanOut(f.receive("kids"), 1)
	f.reject(f.receive("kids"))
	f.reject(f.receive("kids"))
	root := f.reject(f.receive("q"))
	f.equal(f.children(root, 0).Items[0].Error, "broken")
	f.restartCold()
	f.login("all")
	f.equal(f.retry(root).Changed, uint64(1))

	f.finish(f.receive("kids"), "1")
	middle := f.receive("kids")
	f.equal(f.waitForSet(middle).Step.State, api.StepDone)
	f.cancel(f.reject(middle))
	root = f.reject(f.receive("q"))
	a := f.retry(root)
	f.equal(reason.Of(a.Code, a.Message), reason.ChildrenFailed)
	f.equal(strings.Contains(a.Message, middle.id.String()), true)
	f.equal(f.change(operator.Retry{Selection: f.selection(root), RetryOptions: operator.RetryOptions{SkipFailed: true}}).Changed, uint64(1))
	f.equal(f.waitForSet(f.receive("q")).Step.State, api.StepDone)
}

// Goal: retention leaves a sleeper its values, and takes those around them.
func TestWorkflowValuesExpire(t *testing.T) {
	f := newFlows(t, nil)
	f.set("q", op.SettingKeepFinished, 5000)
	value := strings.Repeat("1", 8000)
	var sleepers []flowJob
	for i := range 100 {
		j := f.newJob()
		f.save(j, "a", value)
		if i%40 == 3 {
			f.waitForSignal(j)
			sleepers = append(sleepers, j)
		} else {
			f.finish(j, "")
		}
	}
	f.pass(clock.Minute)
	if n := f.node.store.Bytes(1, op.StepsPartition); n > 150_000 {
		t.Errorf("%d of 800000 bytes are left", n)
	}
	f.restartCold()
	for _, j := range sleepers {
		f.equal(string(f.steps(j).Items[0].Value), value)
		f.cancel(j)
	}
	f.pass(clock.Minute)
	f.equal(f.node.view.WorkflowCounts(), workflows.WorkflowCounts{})
	f.equal(f.node.store.Bytes(1, op.StepsPartition), int64(0))
	f.equal(f.node.Check(), nil)
}

// Goal: on a full disk nothing is dropped, and trees end or are cancelled.
func TestWorkflowOnFullDisk(t *testing.T) {
	f := newFlows(t, nil)
	f.fanOut(f.newJob(), 1)
	other := f.fanOut(f.newJob(), 700)
	f.pass(2 * clock.Second)
	f.disk.SetCapacity(f.disk.Used() + 1<<20)
	f.until("low space", func() bool { return f.node.space.low })

	f.equal(f.finish(f.receive("kids"), "kept"), wire.CodeOK)
	j := f.receive("q")
	f.equal(f.spawn(j, 1).Error, api.Error{})
	f.equal(f.waitForSet(j).Step.State, api.StepDone)
	f.equal(*f.children(j, 0).Items[0].Result, "kept")
	f.equal(f.save(j, "a", "1"), flowResult{})
	f.finish(j, "")

	kid := f.receive("kids")
	f.equal(f.finish(kid, strings.Repeat("1", 1<<20)), wire.CodeStorageHighWatermark)
	f.cancel(other)
	f.pass(clock.Second)
	f.equal(f.node.view.WorkflowCounts().Children, 0)
	f.reject(kid)
	f.equal(f.node.view.WorkflowCounts(), workflows.WorkflowCounts{})
	f.equal(f.node.view.Counts(op.GroupID(kid.GroupID), 0, broker{f.node}.LogTime()).Ready, uint64(0))
}

// Goal: a job's own limits differ from the quota, at which new workflows stop
// first.
func TestWorkflowLimits(t *testing.T) {
	f := newFlows(t, nil)
	j, begun, late := f.newJob(), f.newJob(), f.newJob()
	f.save(begun, "a", "1")
	f.equal(f.save(j, "large", strings.Repeat("1", wire.MaxWorkflowValue+1)).Reason, reason.WorkflowLimit)
	f.equal(f.save(j, "large", strings.Repeat("1", wire.MaxLargeValue)), flowResult{})
	for i := range wire.MaxWorkflowSteps - 1 {
		f.equal(f.save(j, strconv.Itoa(i), "no JSON"), flowResult{})
	}
	f.equal(f.save(j, "more", "1").Reason, reason.WorkflowLimit)
	var text strings.Builder
	page := f.steps(j)
	steps.Encode(&text, page, page.Items)
	f.equal(strings.Count(text.String(), `"value":"no JSON"`), wire.MaxWorkflowSteps-1)

	f.config.Session.WorkflowsMaxBytes = f.node.view.WorkflowCounts().Bytes * 6 / 5
	f.kill()
	f.login("all")
	f.equal(f.save(begun, "b", "1"), flowResult{})
	f.equal(f.save(late, "a", "1").Reason, reason.WorkflowRoom)
	f.finish(j, "")
	f.equal(f.save(late, "a", "1"), flowResult{})
}

// Goal: a spawn needs the rights to publish the children and to read their
// results, and so does the list of those.
func TestWorkflowRights(t *testing.T) {
	list := []access.User{flowUser("all", permission.Any), flowUser("publisher", permission.Publish), flowUser("reader", permission.Consume)}
	users, err := access.New(list)
	if err != nil {
		t.Fatal(err)
	}
	f := newFlows(t, func(c *Config) { c.Session.Users = users })
	j := f.newJob()
	f.login("reader")
	f.equal(f.spawn(j, 1).Name, "NOT_PERMITTED")
	f.login("publisher")
	f.fanOut(j, 1)
	f.set("kids", op.SettingPrivateResults, 1)
	f.equal(f.spawn(f.newJob(), 1).Name, "NOT_PERMITTED")

	f.login("all")
	f.finish(f.receive("kids"), "secret")
	for i := range list {
		q := query.New(inspect.Children{In: inQ, Job: j.id, Set: "set", Max: 1})
		q.Scope = &access.Scope{User: &list[i], Rights: permission.Consume}
		f.equal(query.AnswerOf[api.Children](new(f.mustAsk(q))).Items[0].Result == nil, list[i].Name == "publisher")
	}
}

// Goal: a connection has a bounded number of open calls, of whichever kind, and
// their results make room again.
func TestWorkflowCallsAreBounded(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	for _, m := range []wire.WorkflowRequest{{Name: []byte("a")}, {Action: wire.WorkflowCost}, {Action: wire.WorkflowWrite}} {
		m.Receipt = j.Receipt
		answers := map[wire.Op]int{}
		f.p.onFrame = func(frame wire.Frame) { answers[frame.Op]++ }
		f.disk.StallUntil(disk.LaneJournal, f.now.Mono.Add(clock.Second))
		for id := range uint64(wire.MaxCallsPerConn + 1) {
			f.p.send((&wire.Call{ID: id + 1, Method: []byte(wire.MethodWorkflow), Body: m.Append(nil)}).Append(nil))
		}
		f.pass(2 * clock.Second)
		f.equal([2]int{answers[wire.OpNotice], answers[wire.OpErr]}, [2]int{wire.MaxCallsPerConn, 1})
		f.p.check(f.node.Check())
	}
}

// Goal: the memory of a finished workflow is counted while its steps are kept.
func TestEndedWorkflowIsCounted(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	f.save(j, "a", "1")
	living := f.node.view.WorkflowCounts()
	f.finish(j, "")
	ended := f.node.view.WorkflowCounts()
	f.equal([2]uint64{ended.Bytes, ended.EndedBytes}, [2]uint64{0, living.Bytes})
}

// Goal: a hook is refused on a plain topic, where it would never run.
func TestHookNeedsQueue(t *testing.T) {
	f := newFlows(t, nil)
	f.p.declare("log", 1)
	headers, err := joboption.Encode(api.Options{OnDead: "undo?queue=q"})
	f.p.check(err)
	a := f.ask(query.New(operator.Publish{Topic: "log", Headers: headers}))
	wantWords(t, a.Message, "only a job of a queue can have a hook")
}
