package actor

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// WorkflowHost is the prefix of the name of each simulated host that runs
// workflows.
const WorkflowHost = "workflow"

// workflowProgram is the payload of a workflow's job, encoded as JSON. It
// determines all requests of the workflow, so that each run makes the same
// ones.
type workflowProgram struct {
	Seed            uint64
	First           string
	Depth, Children int
	Branches        bool `json:",omitempty"`
	Improvises      bool `json:",omitempty"` // each run makes random requests instead
}

var workflowSignals = [...]string{"a", "b"}

func (p workflowProgram) encode() []byte {
	b, _ := json.Marshal(p)
	return b
}

func (p workflowProgram) requests() (all []wire.WorkflowRequest) {
	if p.Branches {
		all = p.branches()
	}
	r := prng.New(p.Seed)
	for i := range r.Intn(3) + min(p.Depth, 1) {
		kind := [...]string{"save", "wait", "signal", "set"}[r.Weighted(3, 2, 2, 4*min(p.Depth, 1))]
		if i == 0 && p.First != "any" {
			kind = p.First
		}
		q := wire.WorkflowRequest{Name: fmt.Append(nil, kind, i)}
		millis := [...]uint64{0, 5, 300, 2500}[r.Intn(4)]
		switch kind {
		case "wait":
			q.Action, q.Flags, q.Millis = wire.WorkflowWaitTime, wire.FlagWorkflowTimeout, millis
		case "signal":
			q.Action, q.Signal = wire.WorkflowWaitSignal, []byte(workflowSignals[r.Weighted(3, 1)])
			if r.Bool(700) {
				q.Flags, q.Millis = wire.FlagWorkflowTimeout, millis
			}
		case "set":
			all = append(all, p.spawns(r, q.Name)...)
			q.Action = wire.WorkflowWaitSet
			if r.Bool(400) {
				q.Flags = wire.FlagWorkflowAllowFailures
			}
		}
		all = append(all, q)
	}
	return all
}

// spawns returns the requests that fill a set and seal it.
func (p workflowProgram) spawns(r *prng.Rand, name []byte) (all []wire.WorkflowRequest) {
	q := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Name: name, Queue: []byte(workflowQueues[r.Intn(2)]), Value: []byte("mark")}
	for i := range p.Children {
		program := workflowProgram{Seed: r.Uint64(), First: "any", Depth: p.Depth - 1, Children: r.Intn(4), Branches: p.Branches}
		child := wire.Pub{Partition: wire.PartitionAny, Value: program.encode()}
		if r.Bool(100) {
			child.Flags, child.Headers = wire.FlagPubHeaders, stage.JobOptions{ExpiresMillis: r.Range(1, 50)}.Headers()
		}
		q.Children = append(q.Children, child)
		if r.Intn(min(p.Children, 100)) == 0 || len(q.Children) == wire.MaxSpawn {
			all = append(all, q)
			q.First, q.Children = uint32(i+1), nil
		}
	}
	q.Flags = wire.FlagWorkflowSeal
	return append(all, q)
}

// workflowAnswer is the body of the response to a wire.WorkflowRequest.
type workflowAnswer struct {
	Step      *api.Step
	Suspended bool
	Ready     []string
}

// workflowWorker runs the workflows of two queues with the core of the client
// library. To replay a workflow, it either reads the saved steps and skips
// those that are done, or repeats all requests. workflowWatch checks the
// responses.
type workflowWorker struct {
	*coreProcess
	queues         []string
	entities       *entityClient // the entityClient that embeds this worker, or nil
	streams        workerStreams
	cache          stepCache
	placesKeptFrom uint64 // the first delivery for which the broker supported checked replays
}

func newWorkflowWorker(w *Actors, id int, e *plan.Event) actor {
	k := workerOf(newCoreProcess(w, id, e), workflowQueues[:2])
	k.onStart, k.onEffects = k.beginReceives, k.takeJobs
	k.start()
	return k
}

func workerOf(p *coreProcess, queues []string) *workflowWorker {
	k := &workflowWorker{coreProcess: p, queues: queues, cache: stepCache{}, placesKeptFrom: math.MaxUint64}
	p.w.hasOlderWorker = p.w.hasOlderWorker || p.spec.On("older")
	for _, queue := range queues {
		if !p.spec.On("older") { // an older worker alone could not finish every workflow
			p.w.workflowOperator.workers[queue] = k
		}
	}
	return k
}

func (k *workflowWorker) beginReceives() {
	for _, queue := range k.queues {
		k.receive(queue)
	}
}

func (k *workflowWorker) takeJobs() {
	for i := range k.out.Received {
		k.onReceived(&k.out.Received[i])
	}
}

func (k *workflowWorker) receive(queue string) {
	if !k.w.workflowOperator.wants(k) {
		k.within(200*clock.Millisecond, func() { k.receive(queue) })
		return
	}
	options := &core.ReceiveOptions{Max: 4, Wait: workflowReceiveWait, MustExist: true, Anonymous: true}
	if k.entities == nil {
		options.Max = 1 + k.rand.Intn(8)
	}
	if !k.spec.On("older") {
		options.WorkflowLevel = wire.LevelFinalFailures
	}
	if k.checks() {
		k.announceChecks(options)
	}
	k.receives[k.send(core.Input{Kind: core.InputReceive, Topic: queue, Receive: options})] = queue
}

func (k *workflowWorker) onReceived(r *core.Received) {
	queue := k.receiveAgain(r, k.receive)
	for _, j := range r.Jobs {
		k.w.refusals.onJob(j.Receipt, queue)
		if k.spec.On("older") {
			k.w.workflows.checkOlderWorker(j.Receipt)
			k.w.workflows.checkUncheckingWorker(j.Receipt)
		}
		var p workflowProgram
		isProgram := json.Unmarshal(j.Value, &p) == nil
		if !isProgram && k.entities == nil {
			k.w.Fail(PropertyChildOnce, "%s delivers the job %q, which nobody has published", queue, j.Value)
			return
		}
		if !k.w.Quiesced && prng.New(k.spec.Seed).ForkN("step", j.Receipt.DeliveryID).Bool(int(k.spec.Int("fail_step"))) {
			k.send(core.Input{Kind: core.InputReceipt, Receipt: &j.Receipt, Settle: core.SettleReject, StepBegan: true})
			continue
		}
		k.beginStream(j.Receipt)
		if k.checks() && k.beginChecked(j.Receipt) {
			continue
		}
		id := wire.JobID{Tag: j.JobTag, Partition: j.Receipt.Partition, Sequence: j.Receipt.Sequence}
		switch {
		case !isProgram:
			k.entities.runScript(j.Receipt, k.entities.requestsOf(&j))
		case k.spec.Int("pages") > 0:
			life := k.core
			k.readSteps(queue, id, k.w.workflows.jobOf(j.Receipt), func(saved []api.Step) {
				if k.core == life {
					k.replay(j.Receipt, p, saved)
				}
			})
		case p.Improvises:
			k.improvise(j.Receipt, p.Depth, k.w.workflows.jobOf(j.Receipt).page().Items)
		default:
			k.run(j.Receipt, p.requests())
		}
	}
}

// replay runs program p again, and skips the requests for saved steps that are
// done, as a task library does.
func (k *workflowWorker) replay(receipt wire.Receipt, p workflowProgram, saved []api.Step) {
	if p.Improvises {
		k.improvise(receipt, p.Depth, saved)
		return
	}
	k.run(receipt, slices.DeleteFunc(p.requests(), func(q wire.WorkflowRequest) bool {
		return slices.ContainsFunc(saved, func(s api.Step) bool { return s.Name == string(q.Name) && s.State == api.StepDone })
	}))
}

// run makes the remaining requests of a delivery, and then settles it.
func (k *workflowWorker) run(receipt wire.Receipt, rest []wire.WorkflowRequest) {
	if len(rest) == 0 {
		how := core.SettleAck
		if k.draws("fail") {
			how = [...]core.Settle{core.SettleRetry, core.SettleReject}[k.rand.Intn(2)]
		}
		k.settle(receipt, how)
		return
	}
	pause := 2 * clock.Millisecond
	if k.draws("odd") {
		switch k.rand.Intn(4) {
		case 0: // abandon the run, so that its lease expires
			return
		case 1: // another run may overtake this one
			pause = 3 * workflowLease
		default:
			k.call(receipt, rest[0], func(*workflowAnswer) {})
		}
	}
	k.call(receipt, rest[0], func(a *workflowAnswer) {
		switch {
		case a == nil && k.rand.Bool(600):
			k.within(300*clock.Millisecond, func() { k.run(receipt, rest) })
		case a == nil && k.w.Quiesced && k.w.workflows.wasAtLimit:
			// Ack as if the handler had caught the rejection. A worker that
			// kept failing would be put on probation, and wait
			// probation_wait_ms for each job's last attempt.
			k.settle(receipt, core.SettleAck)
		case a == nil:
			k.settle(receipt, core.SettleRetry)
		case a.Suspended:
			if k.draws("odd") {
				k.ignoreSuspension(receipt)
			}
		case k.branch(receipt, rest, a.Step):
		default:
			k.within(pause, func() { k.run(receipt, rest[1:]) })
		}
	})
}

// ignoreSuspension continues a run after it was suspended, like a handler that
// catches every exception. The broker must reject its next save.
func (k *workflowWorker) ignoreSuspension(receipt wire.Receipt) {
	k.call(receipt, wire.WorkflowRequest{Name: []byte("stale")}, func(a *workflowAnswer) {
		if k.w.workflows.judges(PropertyStepKept, "a suspension voids the receipt") && a != nil {
			k.w.Fail(PropertyStepKept, "delivery %x saves a step after it was suspended", receipt.DeliveryID)
		}
		k.settle(receipt, core.SettleAck)
	})
}

// call sends request q for a delivery, and checks the response against the
// model before it passes it to the callback. It first adds a random value, the
// fields of checked replays, and stream chunks where they apply.
func (k *workflowWorker) call(receipt wire.Receipt, q wire.WorkflowRequest, then func(*workflowAnswer)) {
	q.Receipt = receipt
	if (q.Action == wire.WorkflowSave || q.Action == wire.WorkflowFail) && !k.w.leavesOut(k.rand) {
		// Use a random value, so that no two requests have the same one.
		q.Value = fmt.Appendf(nil, `"%0*x"`, [...]int{1, 3000}[k.rand.Weighted(9, 1)], k.rand.Uint64())
	}
	if q.Action == wire.WorkflowSave || q.Action == wire.WorkflowRestart && k.entities == nil {
		q.Value = k.w.workflows.enlarge(k.rand, q.Value, largeSizes)
	}
	k.addChecks(&q)
	k.addChunks(&q)
	k.w.workflows.noteAsked(&q)
	if q.Action == wire.WorkflowWaitSet && k.spec.On("lingers") {
		// Allow the leader to delay the wait by this long, so that quick
		// children cause no suspension. The value is not part of the op.
		q.Millis = 1000
	}
	k.callWorkflow(&q, func(a *workflowAnswer) {
		if a != nil {
			k.w.workflows.checkAnswer(&q, a)
			k.readResults(&q, a.Step)
			k.w.workflowOperator.answerSoon(&q)
		}
		then(a)
	})
}
