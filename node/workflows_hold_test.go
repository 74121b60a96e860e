package node

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
)

// awaitAs is await for a worker that can check replays.
func (f *flows) awaitAs(worker, version string) uint64 {
	const flags = wire.FlagReceiveWait | wire.FlagReceiveWorker | wire.FlagReceiveVersion | wire.FlagsReceiveWorkflows
	f.lastID++
	m := wire.Receive{Topic: []byte("q"), MaxMsgs: 1, MaxBytes: 1 << 20, ID: f.lastID, LeaseMillis: 3_600_000, Flags: flags}
	m.Worker, m.Version = []byte(worker), []byte(version)
	f.p.ok(m.Append(nil))
	return f.lastID
}

// Goal: a receive of a library up to 0.11.0 is rejected, and leaves its
// connection open and the job to other workers.
func TestOlderLibraryGetsNoJobs(t *testing.T) {
	f := newFlows(t, nil)
	answerTo(f, operator.Publish{Topic: "q"})
	for _, flags := range []uint16{1 << 9, 1<<9 | 1<<12, 1<<9 | 1<<12 | 1<<15} {
		f.p.send((&wire.Receive{Topic: []byte("q"), MaxMsgs: 1, ID: uint64(flags), LeaseMillis: 1000, Flags: flags}).Append(nil))
		var e wire.Err
		f.p.check(e.Decode(f.p.take(wire.OpErr)))
		f.equal(string(e.Message), wire.TextOlderWorker)
	}
	f.equal(f.hasDelivery(), false)
	f.receiveWith("q", wire.FlagsReceiveWorkflows)
}

// within returns the next delivery and its receive, which must come in time.
func (f *flows) within(limit clock.Duration) (j flowJob, receive uint64) {
	f.t.Helper()
	for waited := clock.Duration(0); !f.hasDelivery(); waited += 50 * clock.Millisecond {
		if waited > limit {
			f.t.Fatalf("no job within %d ms", limit.Millis())
		}
		f.pass(50 * clock.Millisecond)
	}
	var m wire.Msg
	f.p.check(m.Decode(f.p.take(wire.OpMsg)))
	return flowJob{Receipt: m.Receipt(f.cluster), id: wire.JobID{Tag: m.JobTag, Sequence: m.Sequence}}, m.OwnershipEpoch
}

func (f *flows) hasDelivery() bool {
	return slices.ContainsFunc(f.p.frames, func(x wire.Frame) bool { return x.Op == wire.OpMsg })
}

func (f *flows) diverge(j flowJob) {
	m := j.Nack(wire.NackRelease)
	m.Flags, m.Text = m.Flags|wire.FlagNackUnseen|wire.FlagNackDecline|wire.FlagNackDiverged|wire.FlagNackText, []byte("why")
	f.p.ok(m.Append(nil))
}

// holdOften has the only job of q held so many times, each within its delay.
func (f *flows) holdOften(worker, version string, times int) (j flowJob) {
	answerTo(f, operator.Publish{Topic: "q"})
	for i := range times {
		f.awaitAs(worker, version)
		delay := clock.Second << i / 2
		if i > 0 {
			f.pass(delay / 2)
			f.equal(f.hasDelivery(), false)
		}
		j, _ = f.within(delay / 2)
		if i == 0 {
			f.save(j, "a", "1")
		}
		f.diverge(j)
	}
	return j
}

// Goal: the delay of a held job doubles. A worker of another version ends it,
// and gets the job although the first one is ahead of it. Nobody is blamed.
func TestHeldJobGoesToOtherVersion(t *testing.T) {
	f := newFlows(t, nil)
	j := f.holdOften("a", "v2", 7)
	f.awaitAs("a", "v2")
	f.awaitAs("b", "v2")
	f.pass(10 * clock.Second)
	f.equal(f.hasDelivery(), false)

	rolledBack := f.awaitAs("c", "v1")
	again, receive := f.within(clock.Second)
	f.equal([2]any{again.id, receive}, [2]any{j.id, rolledBack})
	f.equal(f.steps(j).Holds, uint32(7))
	for _, w := range answerTo(f, inspect.ListWorkers{Group: wire.DefaultGroupName("q")}).Items {
		f.equal(w.Failures, uint64(0))
	}
}

// Goal: where workers tell no version, each new one may have new code.
func TestHeldJobGoesToNewWorker(t *testing.T) {
	f := newFlows(t, nil)
	f.holdOften("a", "", 7)
	f.awaitAs("b", "")
	f.within(clock.Second)
}

// Goal: a held job waits for a busy worker of another version, but no longer
// than that stays.
func TestHeldJobAwaitsBusyWorker(t *testing.T) {
	f := newFlows(t, nil)
	answerTo(f, operator.Publish{Topic: "q"})
	f.awaitAs("old", "v1")
	busy, _ := f.within(clock.Second)
	f.holdOften("new", "v2", 1)
	f.awaitAs("new", "v2")
	f.pass(10 * clock.Second)
	f.equal(f.hasDelivery(), false)
	f.finish(busy, "")
	f.within(2 * clock.Second)
}

// Goal: the more jobs are held, the more rarely each is offered, so that they
// take a bounded share of their workers.
func TestManyHeldJobs(t *testing.T) {
	const jobs = 300
	f := newFlows(t, nil)
	for range jobs {
		answerTo(f, operator.Publish{Topic: "q"})
	}
	var j flowJob
	for f.node.view.Workflows().HeldJobs(op.GroupID(j.GroupID)) < jobs {
		f.awaitAs("a", "v2")
		j, _ = f.within(clock.Minute)
		f.pass(100 * clock.Millisecond)
		f.diverge(j)
	}
	job := f.lookUp(j)
	now := source{f.node}.LogTime()
	if delay := job.Due - now; delay < 10*jobs*100 {
		t.Errorf("a replay of 100 ms is repeated after %d ms", delay)
	}
}

// Goal: a hold and its place outlast a restart and a restore.
func TestHoldIsKept(t *testing.T) {
	f := newFlows(t, nil)
	f.holdOften("a", "v2", 6)
	f.restartCold()
	f.login("all")
	f.restore(t, backup.RestoreOptions{})
	f.awaitAs("a", "v1")
	j, _ := f.within(clock.Second)
	held := f.lookUp(j).Held
	f.equal([3]any{held.Error, held.Version, held.Count}, [3]any{"why", "v2", uint32(6)})
	f.equal(f.steps(j).Place.Calls[0].Name, "a")
}

// Goal: a new version gets all held jobs, in several batches. Workers that come
// and go do not have them replayed again at once.
func TestDivergedJobsAreOfferedInWalks(t *testing.T) {
	const jobs = 25
	f := newFlows(t, nil)
	for range jobs {
		f.holdForAnHour(f.newJob())
	}
	f.equal(answerTo(f, inspect.DescribeGroup{Group: wire.DefaultGroupName("q")}).Counts.HeldJobs, uint64(jobs))
	replayAll := func(worker, version string) {
		for i := range jobs {
			if i > 0 {
				f.awaitAs(worker, version)
			}
			j, _ := f.within(2 * clock.Second)
			f.holdForAnHour(j)
		}
	}
	f.awaitAs("a", "")
	replayAll("a", "")
	f.awaitAs("b", "")
	f.pass(9*clock.Second + 500*clock.Millisecond)
	f.equal(f.hasDelivery(), false)
	replayAll("b", "")
	f.awaitAs("c", "v3")
	replayAll("c", "v3")
	f.awaitAs("d", "v2")
	f.pass(15 * clock.Second)
	f.equal(f.hasDelivery(), false)
}

// holdForAnHour holds a job as if version v2 had diverged many times.
func (f *flows) holdForAnHour(j flowJob) {
	change := op.WorkflowChange{Action: op.WorkflowDiverge, WorkerVersion: []byte("v2"), Millis: 3_600_000, Delivery: op.DeliveryID(j.DeliveryID)}
	change.Job = op.Origin{Group: op.GroupID(j.GroupID), Sequence: op.Sequence(j.Sequence)}
	f.node.sessions.CompleteWorkflowChange(&change)
	f.equal(broker{f.node}.Propose(&op.Op{Kind: op.KindWorkflow, Workflow: change.Append(nil)}, noRef), wire.CodeOK)
	answerTo(f, operator.Barrier{})
}

// Goal: explain names held jobs, as the reason or beside it.
func TestExplainHeldJobs(t *testing.T) {
	f := newFlows(t, nil)
	f.holdForAnHour(f.newJob())
	f.explains(inspect.HoldHeldJobs, "nothing is ready, with 1 held workflow")
	f.newJob()
	f.explains(inspect.HoldLease, "also has 1 held workflow")
}

// Goal: a job that is kept for a busy worker of another version starts as soon
// as an operator lets it proceed.
func TestProceedWakesReceive(t *testing.T) {
	f := newFlows(t, nil)
	j := f.holdOften("a", "v2", 3)
	answerTo(f, operator.Publish{Topic: "q", Priority: wire.PriorityHigh})
	f.awaitAs("b", "v1")
	f.within(clock.Second)
	f.pass(5 * clock.Second)
	f.awaitAs("a", "v2")
	f.pass(50 * clock.Millisecond)
	f.equal(f.hasDelivery(), false)
	f.equal(f.change(operator.Proceed(f.selection(j))).Code, wire.CodeOK)
	started, _ := f.within(100 * clock.Millisecond)
	f.equal(started.Sequence, j.Sequence)
}
