package node

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

func newErasable(t *testing.T) *flows {
	f := newFlows(t, nil)
	f.set("q", op.SettingHistory, 3_600_000)
	f.set("kids", op.SettingHistory, 3_600_000)
	f.pass(2 * clock.Second)
	return f
}

// startWith publishes a job to q, and receives it.
func (f *flows) startWith(key, value string, options api.Options) flowJob {
	headers, _ := joboption.Encode(options)
	answerTo(f, operator.Publish{Topic: "q", Key: []byte(key), Value: []byte(value), Headers: headers})
	return f.receive("q")
}

// runFamily leaves a workflow with steps, a stream, a finished, a dead and a
// waiting child. All their content has the text personal.
func (f *flows) runFamily(key string) flowJob {
	const text = `"` + personal + `"`
	parent := f.startWith(key, text, api.Options{OnCancel: "undo?queue=kids"})
	f.save(parent, "step", text)
	f.setStatus(parent, "phase", text)
	f.mustCall(parent, "", wire.WorkflowRequest{Action: wire.WorkflowWrite, Value: []byte(text + "\n")})
	children := []wire.Pub{{Value: []byte(text)}, {Key: []byte("order-1"), Value: []byte(text)}, {Value: []byte(text)}}
	f.mustCall(parent, "set", wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids"), Children: children})
	f.equal(f.finish(f.receive("kids"), text), wire.CodeOK)
	f.reject(f.receive("kids"))
	return parent
}

func (f *flows) erasure(r api.ErasureReceipt) api.Erasure {
	return answerTo(f, inspect.Erasures{ID: r.ID}).Erasures[0]
}

// awaitErasure cuts the power when the erasure is complete. No file may then
// have the text personal.
func (f *flows) awaitErasure(r api.ErasureReceipt) {
	f.t.Helper()
	for i := 0; f.erasure(r).State != api.ErasureComplete; i++ {
		if f.pass(50 * clock.Millisecond); i == 400 {
			f.t.Fatalf("not complete: %+v", f.erasure(r))
		}
	}
	f.equal(f.node.machine.Check(), nil)
	f.crash(simdisk.PowerLoss)
	for _, path := range f.disk.Files() {
		if bytes.Contains(f.disk.ReadFile(path), []byte(personal)) {
			f.t.Errorf("%s has the text", path)
		}
	}
	f.login("all")
}

// Goal: an erasure takes all content of its key, and leaves the neighbours and
// a later job of the same key.
func TestEraseKey(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	neighbour := f.startWith("other", "1", api.Options{})
	f.equal(f.finish(neighbour, `"kept"`), wire.CodeOK)
	done := f.startWith(personal, "2", api.Options{})
	f.equal(f.finish(done, `"`+personal+`"`), wire.CodeOK)
	parent := f.runFamily(personal)
	f.pass(3 * clock.Second)

	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), []string{"q"})
	plan := answerTo(f, inspect.PlanErasure{Receipt: r})
	f.equal(plan.More, false)
	f.equal(plan.Plan.Total.Results, uint64(2))
	f.equal(plan.Plan.Total.Workflows, uint64(1))
	f.equal(answerTo(f, operator.Erase{Receipt: r}).State, api.ErasureRemoving)
	f.equal(f.finish(parent, `"`+personal+`"`), wire.CodeUnknownDelivery)
	f.awaitErasure(r)

	removed := f.erasure(r).Removed
	f.equal(removed.Messages, plan.Plan.Total.Messages)
	f.equal(removed.DeadLetters, uint64(1))
	f.equal(removed.Workflows, uint64(1))
	f.equal(f.lookUp(parent).Reason, wire.JobReasonErased)
	withResult := func(j flowJob) inspect.JobInfo {
		q := f.lookupOf(j)
		q.Result, q.History = true, true
		return answerTo(f, q)
	}
	f.equal(string(withResult(neighbour).Result), `"kept"`)
	f.equal(withResult(neighbour).History.Job != nil, true)
	f.equal(withResult(done).HasResult, false)
	f.equal(withResult(done).HadResult, true)
	f.equal(f.finish(f.startWith(personal, "3", api.Options{}), "4"), wire.CodeOK)
}

// Goal: the erasure of a job without a key follows its children and its hook.
func TestEraseJob(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	dead := f.reject(f.startWith("", personal, api.Options{OnDead: "undo?queue=kids"}))
	f.equal(f.finish(f.receive("kids"), `"`+personal+`"`), wire.CodeOK)
	first, second := inspect.ReceiptOfJob([16]byte{1}, "q", dead.id.String()), inspect.ReceiptOfJob([16]byte{2}, "q", f.runFamily("").id.String())
	answerTo(f, operator.Erase{Receipt: first})
	answerTo(f, operator.Erase{Receipt: second})
	f.awaitErasure(second)
	f.equal(f.erasure(first).State, api.ErasureComplete)
}

// Goal: a partitioned group loses the messages of the key, whether it has got
// them or not, and gets all others. A restart with a receipt begins an erasure.
func TestEraseInLog(t *testing.T) {
	t.Parallel()
	f := newFlows(t, nil)
	p := f.connect()
	topic := p.declare("log", 1)
	for _, key := range []string{"a", personal, "b", personal, personal, "c"} {
		answerTo(f, operator.Publish{Topic: "log", Key: []byte(key), Value: []byte(key)})
	}
	p.join(topic, "g", 1, 100)
	p.pull(2, 0, 0)
	p.take(wire.OpMsg)

	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), []string{"log"})
	f.config.Erasures = []api.ErasureReceipt{r}
	f.kill()
	f.pass(clock.Second)
	f.awaitErasure(r)
	f.equal(f.erasure(r).Removed.Messages, uint64(3))

	p = f.connect()
	p.join(topic, "g", 1, 100)
	var got []byte
	for _, m := range p.consume(3) {
		got = append(got, byte('0'+m.Sequence))
	}
	f.equal(string(got), "136")
	f.equal(f.node.machine.Check(), nil)
}

// Goal: the erasure of a job finds a hook whose record is gone, through the
// history.
func TestEraseJobWithOldHook(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	f.set("kids", op.SettingRetentionSettled, 1)
	f.set("kids", op.SettingRetentionGrace, 0)
	dead := f.reject(f.startWith("", personal, api.Options{OnDead: "undo?queue=kids"}))
	hook := f.receive("kids")
	f.equal(f.finish(hook, `"`+personal+`"`), wire.CodeOK)
	f.pass(5 * clock.Second)
	v := f.node.machine.View()
	kids, _ := v.TopicByName([]byte("kids"))
	f.equal(v.Erasures().IsKept(kids.ID, op.PartitionID(hook.id.Partition), op.Sequence(hook.id.Sequence)), false)

	r := inspect.ReceiptOfJob([16]byte{1}, "q", dead.id.String())
	answerTo(f, operator.Erase{Receipt: r})
	f.awaitErasure(r)
}
