package session

import (
	"bytes"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/workflow/action"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/internal/steps"
	"github.com/mortarmq/mortarmq/node/internal/streams"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// workflowCallsMax bounds the open calls of all connections.
	workflowCallsMax = 32 * wire.MaxCallsPerConn
	// workflowPause is how long a stalled result or a refused sweep waits. It
	// also lets the workflows whose time is over gather for one sweep.
	workflowPause = 100 * clock.Millisecond
	// workflowOpBytes is about the memory that a proposed op will take.
	workflowOpBytes = 128
)

// workflows executes the calls that save, spawn and wait, and proposes sweeps.
// A call gets its OK when its ops are proposed, and its result when they are
// applied. So no renewal waits behind it.
//
// Invariant 1: an open call is in lingering or byRef until its last op has an
// outcome, and then in ready or stalled. perConn counts it until its result is
// sent.
type workflows struct {
	*receipts
	topics    *topics
	lingering lingering

	byRef    map[uint64]*workflowCall
	lastRef  uint64
	perConn  map[net.ConnID]int
	ready    container.FIFO[*workflowCall]
	stalled  container.FIFO[*workflowCall] // wait for a record, or for room in the output
	resumeAt clock.Instant                 // of stalled

	proposed   int // ops without an outcome
	sweeping   bool
	sweepAfter clock.Instant
	change     []byte // scratch
}

// workflowCall is a call without a result.
type workflowCall struct {
	conn  net.ConnID
	id    uint64
	topic op.TopicID
	tag   wire.JobTag // tells the topic from a later one with its id
	ops   int         // without an outcome
	// wantsChild says that it is a wait for a set which may linger. Any other
	// keeps the response that older workers know.
	wantsChild bool

	code    wire.Code // of the first refusal
	message string
	value   op.Sequence // the record that has the value of the result's step or of its child, or 0
	result  struct {
		Step      *api.Step  `json:"step,omitempty"`
		Suspended bool       `json:"suspended,omitempty"`
		Ready     []string   `json:"ready,omitempty"`
		Patch     *api.Patch `json:"patch,omitempty"`
		Order     uint32     `json:"order,omitempty"`

		Budget *api.BudgetWait `json:"budget,omitempty"`
	}
}

func (call *workflowCall) encodeResult() []byte {
	var told []api.Step
	if call.value != 0 {
		told = []api.Step{*call.result.Step}
		call.result.Step = &told[0]
	}
	var body bytes.Buffer
	steps.Encode(&body, &call.result, told)
	return bytes.TrimSpace(body.Bytes())
}

// workflowFlags has the flags that a request passes on to its op.
var workflowFlags = [...]struct{ ofRequest, ofOp uint8 }{
	{wire.FlagWorkflowSeal, op.WorkflowSeal},
	{wire.FlagWorkflowAllowFailures, op.WorkflowAllowFailures},
	{wire.FlagWorkflowHold, op.WorkflowHold},
	{wire.FlagWorkflowCheck, op.WorkflowCheck},
	{wire.FlagWorkflowSetAside, op.WorkflowSetAside},
}

// execute executes a call with wire.MethodWorkflow.
func (ws *workflows) execute(r request, call *wire.Call) {
	var m wire.WorkflowRequest
	if err := m.Decode(call.Body); err != nil {
		r.refuseMalformed(err)
		return
	}
	if !ws.admit(r, m.Receipt) || !r.hasVersion("a workflow", feature.Workflows) || !ws.keepLog(r, m.Receipt, m.Log) {
		return
	}
	if (m.Action == wire.WorkflowWrite || m.SharesStream) && !r.hasVersion("the stream of a job", feature.Streams) {
		return
	}
	if (m.Action == wire.WorkflowMeter || m.Action == wire.WorkflowRefund) && !r.hasVersion("a metered step or a refund", feature.Budgets) {
		return
	}
	if m.Action == wire.WorkflowCost || m.Action == wire.WorkflowRefund {
		ws.reportCost(r, call.ID, &m)
		return
	}
	if usesBranches(&m) && !r.hasVersion("this call of a workflow", feature.WorkflowBranches) {
		return
	}
	if usesCheckedReplay(&m) && !r.hasVersion("a checked workflow, a patch or the duration of a step", feature.CheckedReplay) {
		return
	}
	topic, change := op.TopicID(m.Receipt.TopicID), ws.changeOf(r, &m)
	switch {
	case action.UsesFacts(&change) && !r.hasVersion("a workflow with an edition, a question or the start of a step", feature.StepFacts):
	case ws.refusesForked(r, m.Receipt, true):
	case !ws.admitsCall(r):
	case ws.room.refusesRepeat(r, &change):
	case !ws.admitsSizes(r, &change):
	case m.Flags&(wire.FlagWorkflowTimeout|wire.FlagWorkflowUntil) != 0 && change.Millis > wire.MaxLongDelayMillis:
		r.refuse(wire.CodeQuotaExceeded, "a workflow has at most 400 days for one wait: wait several times")
	case ws.broker.Damaged(topic, op.StepsPartition) && m.Action != wire.WorkflowWrite:
		r.refuse(wire.CodeInternal, ws.broker.Unreadable(topic, op.StepsPartition, 0))
	default:
		ws.proposeCall(r, &workflowCall{conn: r.c.ID(), id: call.ID, topic: topic, tag: ws.conns.jobTag(topic)}, &m, &change)
	}
}

// admitsCall reports whether one more call may be open, or else refuses it.
func (ws *workflows) admitsCall(r request) bool {
	if ws.perConn[r.c.ID()] >= wire.MaxCallsPerConn || len(ws.byRef)+ws.ready.Len()+ws.stalled.Len() >= workflowCallsMax {
		r.refuse(wire.CodeBackpressure, "too many requests of workflows wait for their results: try again")
		return false
	}
	return true
}

// reportCost executes a wire.WorkflowCost or a wire.WorkflowRefund. Neither
// makes a workflow of its job.
func (ws *workflows) reportCost(r request, callID uint64, m *wire.WorkflowRequest) {
	if !r.hasVersion("the report of a cost", feature.Costs) || !ws.admitsCall(r) {
		return
	}
	ws.lastRef++
	ws.proposal = op.NewCharge(jobOf(m.Receipt), op.DeliveryID(m.Receipt.DeliveryID), uint32(m.Millis))
	if m.Action == wire.WorkflowRefund {
		ws.proposal = op.NewRefund(jobOf(m.Receipt), op.DeliveryID(m.Receipt.DeliveryID))
	}
	if code := ws.propose(Ref{Kind: refWorkflow, Arg: ws.lastRef}); code != wire.CodeOK {
		r.refuse(code, "")
		return
	}
	ws.proposed++
	ws.byRef[ws.lastRef] = &workflowCall{conn: r.c.ID(), id: callID, ops: 1}
	ws.perConn[r.c.ID()]++
	r.ok()
}

// admitsSizes reports whether the value and the facts of a change are within
// their limits, or else refuses it.
func (ws *workflows) admitsSizes(r request, c *op.WorkflowChange) bool {
	version := ws.view.Settings().Version
	if c.Action == op.WorkflowWrite {
		if why := steps.CheckChunks(version, c.Value); why != "" {
			r.refuse(wire.CodeMalformedPayload, why)
			return false
		}
	}
	switch why := steps.CheckValue(version, c.Action, c.Value); {
	case len(c.Facts) > wire.MaxStepFacts:
		r.refuse(wire.CodeQuotaExceeded, "a workflow has at most 256 KiB of facts in one step")
	case why != "":
		r.refuse(wire.CodeQuotaExceeded, why)
	case !c.Valid():
		r.refuse(wire.CodeMalformedPayload, "the value is too long for this request of a workflow")
	default:
		return true
	}
	return false
}

func usesBranches(m *wire.WorkflowRequest) bool {
	const flags = wire.FlagWorkflowHold | wire.FlagWorkflowCheck | wire.FlagWorkflowSetAside
	return action.Table[m.Action].Since >= feature.WorkflowBranches || m.Flags&flags != 0
}

func usesCheckedReplay(m *wire.WorkflowRequest) bool {
	return action.Table[m.Action].Since >= feature.CheckedReplay || m.Checked || m.DurationMillis != 0
}

// changeOf returns the last op of a request.
func (ws *workflows) changeOf(r request, m *wire.WorkflowRequest) op.WorkflowChange {
	x := m.Receipt
	c := op.WorkflowChange{
		Action: action.Table[m.Action].Op, Name: m.Name, Value: m.Value, Index: m.First + uint32(len(m.Children)),
		Job:      jobOf(x),
		Delivery: op.DeliveryID(x.DeliveryID), User: r.c.shareID(), Timestamp: uint64(ws.wall), Millis: op.NoTimeout,
		Checked: m.Checked || m.Action == wire.WorkflowPatch, DurationMillis: m.DurationMillis, SharesStream: m.SharesStream,
		Facts: m.Facts, Question: m.Question,
	}
	c.Checked = c.Checked || action.UsesFacts(&c)
	if m.Flags&wire.FlagWorkflowTimeout != 0 {
		c.Millis = m.Millis
	} else if m.Flags&wire.FlagWorkflowUntil != 0 {
		c.Millis = m.Millis - min(m.Millis, uint64(ws.wall))
	}
	for _, flag := range workflowFlags {
		if m.Flags&flag.ofRequest != 0 {
			c.Flags |= flag.ofOp
		}
	}
	if m.Action == wire.WorkflowRestart || m.Action == wire.WorkflowRestartForSignals {
		c.Name, c.Index = nil, ws.signalIDMillis(op.TopicID(x.TopicID))
	}
	if m.Action == wire.WorkflowWrite || m.Action == wire.WorkflowMeter {
		c.Name, c.Checked = nil, false // it records no call
	}
	if m.Action == wire.WorkflowWrite {
		action.SetRerun(&c, uint32(m.Millis))
	}
	if m.Action == wire.WorkflowFail {
		// A step has no timeout, so the wire uses that field for its policy.
		action.SetRetries(&c, joboption.Retries(m.Millis))
	}
	if m.Action == wire.WorkflowWaitSignal {
		c.Signal = m.Signal
		if len(m.Signal) == 0 {
			c.Signal = m.Name
		}
	}
	ws.complete(&c)
	return c
}

// signalIDMillis returns how long the ids of signals outlast a restart. When
// message ids run short it is 0, which makes them retry ids.
func (ws *workflows) signalIDMillis(topic op.TopicID) uint32 {
	if all, _ := ws.view.MessageIDs(0); all >= ws.cfg.MaxMessageIDs/2 {
		return 0
	}
	return uint32(ws.topicSetting(topic, op.SettingDedupWindow))
}

func jobOf(x wire.Receipt) op.Origin {
	return op.Origin{Group: op.GroupID(x.GroupID), Partition: op.PartitionID(x.Partition), Sequence: op.Sequence(x.Sequence)}
}

// noteStepBegan comes before the op of a NACK with wire.FlagNackStepBegan. The
// NACK does not depend on it: without room, the job fails as a plain one.
func (ws *workflows) noteStepBegan(r request, x wire.Receipt) {
	if w, _ := ws.view.Workflow(jobOf(x)); w.Steps > 0 || ws.view.Settings().Version < feature.WorkflowBranches {
		return
	}
	c := op.WorkflowChange{Action: op.WorkflowBegin, Job: jobOf(x), Delivery: op.DeliveryID(x.DeliveryID), User: r.c.shareID(), Timestamp: uint64(ws.wall)}
	ws.complete(&c)
	ws.proposeChange(&c, Ref{})
}

// hold executes a NACK with wire.FlagNackDiverged.
func (ws *workflows) hold(r request, x wire.Receipt, text []byte) {
	c := op.WorkflowChange{Action: op.WorkflowDiverge, Job: jobOf(x), Delivery: op.DeliveryID(x.DeliveryID), User: r.c.shareID(), Timestamp: uint64(ws.wall)}
	version, delay := ws.shared.Diverged(c.Job, c.Delivery)
	c.Name, c.Value, c.Millis = []byte(version), text, uint64(delay.Millis())
	ws.complete(&c)
	if code := ws.proposeChange(&c, r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
	}
}

// CompleteWorkflowChange sets the cluster of a change, and op.WorkflowNoRoom if
// it exceeds the quota.
func (s *Sessions) CompleteWorkflowChange(c *op.WorkflowChange) { s.workflows.complete(c) }

func (ws *workflows) complete(c *op.WorkflowChange) {
	c.Cluster = wire.ClusterTag(ws.conns.cluster)
	ws.checkRoom(c)
}

// checkRoom applies WorkflowsMaxBytes. New workflows stop first, so that begun
// trees can end. A user may have as much as is still free.
func (ws *workflows) checkRoom(c *op.WorkflowChange) {
	all, limit := ws.view.Workflows(), ws.cfg.WorkflowsMaxBytes
	used := all.Bytes + uint64(ws.proposed)*workflowOpBytes
	// Finished workflows give way, and count only if the sweeps fall behind.
	sweepsLag := used+all.EndedBytes > limit+limit/8

	w, _ := ws.view.Workflow(c.Job)
	_, isChild := ws.view.Parent(c.Job)
	if c.Action == op.WorkflowWrite {
		limit = chunksMax(limit)
	} else if w.Steps == 0 && !isChild {
		limit = newWorkflowsMax(limit)
	}
	if w.Steps == 0 {
		w.User = c.User
	}
	if w.User != 0 {
		used += ws.view.WorkflowBytesOf(w.User)
	}
	if used >= limit || sweepsLag {
		c.Flags |= op.WorkflowNoRoom
	}
}

// newWorkflowsMax returns the part of WorkflowsMaxBytes from which on no
// workflow begins.
func newWorkflowsMax(limit uint64) uint64 { return limit - limit/4 }

// chunksMax returns the part of WorkflowsMaxBytes from which on chunks are
// dropped. A job can go on without its chunks, but not without its steps.
func chunksMax(limit uint64) uint64 { return limit / 2 }

// usedForChunks returns what checkRoom compares with chunksMax, for the user
// who is nearest to it. It is 0 while no job has a stream, so that a broker
// without streams is not warned of them.
func (ws *workflows) usedForChunks() uint64 {
	share, hasStreams := ws.view.Streams().LargestWriterShare()
	if !hasStreams {
		return 0
	}
	return ws.view.Workflows().Bytes + share
}

// proposeCall proposes the ops of a call, and answers its request. After a
// refusal some children may be spawned: a repeat goes on behind them.
func (ws *workflows) proposeCall(r request, call *workflowCall, m *wire.WorkflowRequest, change *op.WorkflowChange) {
	call.wantsChild = m.Action == wire.WorkflowWaitSet && m.Millis > 0
	if ws.lingering.add(call, m, change) {
		ws.perConn[call.conn]++
		r.ok()
		return
	}
	ws.lastRef++
	ref, before := Ref{Kind: refWorkflow, Arg: ws.lastRef}, ws.proposed
	if len(m.Children) > 0 && !ws.spawn(r, m, *change, ref) {
		return
	}
	dropLateFacts(change)
	if code := ws.proposeOps(change, ref); code != wire.CodeOK {
		r.refuse(code, "")
		return
	}
	call.ops = ws.proposed - before
	ws.byRef[ref.Arg] = call
	ws.perConn[call.conn]++
	r.ok()
}

// proposeLate proposes the only op of a call that has its OK already.
func (ws *workflows) proposeLate(call *workflowCall, c *op.WorkflowChange) {
	if ws.leader.leading {
		ws.lastRef++
		c.Timestamp = uint64(ws.wall)
		call.code = ws.proposeCounted(c, Ref{Kind: refWorkflow, Arg: ws.lastRef})
	} else {
		call.code, call.message = ws.notServing()
	}
	if call.code != wire.CodeOK {
		ws.ready.Push(call)
		return
	}
	call.ops = 1
	ws.byRef[ws.lastRef] = call
}

// dropLateFacts leaves the facts of a spawn only in the op that can create its
// set. Otherwise the log would repeat them for each child.
func dropLateFacts(c *op.WorkflowChange) {
	if (c.Action == op.WorkflowSpawn || c.Action == op.WorkflowMark) && c.Index > 0 {
		c.Facts = nil
	}
}

// proposeOps proposes the last op of a call. A write becomes one op for each
// run of chunks with the same step.
func (ws *workflows) proposeOps(c *op.WorkflowChange, ref Ref) wire.Code {
	if c.Action != op.WorkflowWrite || len(c.Value) == 0 {
		return ws.proposeCounted(c, ref)
	}
	ws.work.Copy(len(c.Value))
	part := *c
	for step, lines := range wire.ChunksByStep(c.Value) {
		ws.work.Visit(1)
		part.Name, part.Value = step, lines
		if code := ws.proposeCounted(&part, ref); code != wire.CodeOK {
			return code
		}
		part.Index += streams.Count(step, lines)
	}
	return wire.CodeOK
}

func (ws *workflows) proposeCounted(c *op.WorkflowChange, ref Ref) wire.Code {
	code := ws.proposeChange(c, ref)
	if code == wire.CodeOK {
		ws.proposed++
	}
	return code
}

func (ws *workflows) proposeChange(c *op.WorkflowChange, ref Ref) wire.Code {
	ws.change = c.Append(ws.change[:0])
	ws.proposal = op.Op{Kind: op.KindWorkflow, Workflow: ws.change}
	if maySuspend(c) {
		ws.proposal.History = ws.shared.Report(c.Job.Group, c.Delivery, nil)
	}
	return ws.propose(ref)
}

func maySuspend(c *op.WorkflowChange) bool {
	switch c.Action {
	case op.WorkflowWaitSet, op.WorkflowWaitTime, op.WorkflowWaitSignal, op.WorkflowWaitFirst, op.WorkflowSuspend, op.WorkflowRestart, op.WorkflowMeter:
		return c.Flags&op.WorkflowHold == 0
	case op.WorkflowDiverge:
		return true
	}
	return false
}

// spawn proposes the children of a request, or refuses it and returns false.
// Each is admitted as a PUB is.
func (ws *workflows) spawn(r request, m *wire.WorkflowRequest, c op.WorkflowChange, ref Ref) bool {
	var set machine.StepView
	if index, ok := ws.view.FindStep(c.Job, c.Name); ok {
		set, _ = ws.view.Step(c.Job, index)
	}
	t, ok := ws.childQueue(r, m.Queue, set.Set.Topic)
	if !ok {
		return false
	}
	// Neighbours in one partition share their link to the parent.
	keyless := ws.topics.choosePartition(&wire.Pub{TopicID: uint16(t.ID)}, t.Partitions)
	c.Action, c.Flags, c.Value = op.WorkflowSpawn, c.Flags&op.WorkflowNoRoom, nil
	ws.work.Visit(len(m.Children))

	// Repeats are left out. They could use up a rate limit again and again.
	for c.Index = max(m.First, set.Set.Spawned); int(c.Index-m.First) < len(m.Children); c.Index++ {
		child, part := &m.Children[c.Index-m.First], keyless
		child.TopicID = uint16(t.ID)
		if len(child.Key) > 0 {
			part = wire.Partition(child.Key, t.Partitions)
		}
		if child.ProducerID != 0 || child.ProducerSeq != 0 || len(child.ID)+len(child.Name) > 0 {
			r.refuse(wire.CodeMutationNotPackable, "a child can have no name and no id: publish the job in a step")
			return false
		}
		if !ws.topics.admit(r, child) {
			return false
		}
		latest, _ := joboption.LatestStart(child.Headers, c.Timestamp)
		c.Millis = latest - min(latest, c.Timestamp)
		dropLateFacts(&c)
		ws.change = c.Append(ws.change[:0])
		o := ws.topics.preparePublish(r, child, op.PartitionID(part))
		o.Workflow = ws.change
		if !ws.topics.proposePublish(r, ref, uint32(o.ContentSize())) {
			return false
		}
		ws.proposed++
	}
	return true
}

// childQueue returns the queue of a spawn, or refuses. ofSet is that of the
// set's earlier children, or 0.
func (ws *workflows) childQueue(r request, name []byte, ofSet op.TopicID) (machine.TopicView, bool) {
	queue := fmt.Sprintf("%.64q", name)
	switch t, exists := ws.view.TopicByName(name); {
	case !r.c.may(access.Publish, name):
		r.refuse(wire.CodeNotPermitted, "this user may not publish children to "+queue+": ask the operator")
	case !exists:
		ws.refuseUnknownAs(r, wire.CodeUnknownTopic, "the children's queue "+queue+" does not exist: create it first")
	case t.IsTwin:
		r.refuse(wire.CodeInvalidTopic, "a dead-letter topic takes no children: name its source topic")
	case !ws.seesResults(r.c, t.ID):
		r.refuse(wire.CodeNotPermitted, "the children's queue "+queue+" has private_results, and this user may not read them: ask the operator")
	case ofSet != 0 && ofSet != t.ID:
		r.refuse(wire.CodeMutationNotPackable, "the set has its children in another queue: give each queue a set of its own")
	default:
		return t, true
	}
	return machine.TopicView{}, false
}

// onOutcome is called with the outcome of every op.
func (ws *workflows) onOutcome(o *op.Op, res *machine.Result, ref Ref) {
	if res.Code == wire.CodeOK {
		ws.lingering.isStale = true
		for _, affected := range ws.view.Affected() {
			ws.shared.OnJobChanged(affected.Job.Group)
		}
	}
	if res.Workflow.Suspended && !res.Deduplicated {
		ws.shared.OnSuspended(o, res)
	}
	if o.Kind == op.KindWorkflow && o.WorkflowChange().Action == op.WorkflowRestore {
		ws.shared.OnTimeSkipped()
	}
	switch ref.Kind {
	case refSweep:
		ws.sweeping = false
		if res.Count == 0 {
			ws.sweepAfter = ws.now.Add(workflowPause)
		}
	case refWorkflow:
		ws.proposed--
		ws.onCallOutcome(ref.Arg, o, res)
	}
}

func (ws *workflows) onCallOutcome(ref uint64, o *op.Op, res *machine.Result) {
	call := ws.byRef[ref]
	if call == nil { // a later op of its request was refused
		return
	}
	if call.code == wire.CodeOK {
		call.code, call.message = res.Code, res.Message
	}
	call.ops--
	if call.ops > 0 {
		return
	}
	delete(ws.byRef, ref)
	ws.ready.Push(call)

	ws.noteRoom(call, o, res)
	call.result.Order = res.Workflow.Order
	switch c := o.WorkflowChange(); {
	case call.code != wire.CodeOK, c.Action == op.WorkflowWrite, o.IsRefund():
	case o.Kind == op.KindCharge:
		call.result.Budget = ws.view.MeteredWait(op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}, uint64(ws.wall))
	case res.Workflow.Suspended:
		call.result.Suspended = true
	case res.Cancelled:
		call.code, call.message = wire.CodeJobCancelled, "the job is cancelled: stop working on it and give it back"
	case c.Action == op.WorkflowMeter:
		call.result.Budget = ws.view.MeteredWait(c.Job, uint64(ws.wall))
	case c.Action == op.WorkflowSuspend:
		call.result.Ready = ws.view.ReadySteps(c.Job, c.Value)
	case c.Action == op.WorkflowPatch:
		view, _ := ws.view.Step(c.Job, res.Workflow.Step)
		call.result.Patch = &api.Patch{Name: string(c.Name), Value: view.Patched, Waived: view.Waived}
	case c.Action == op.WorkflowStatus, c.Action == op.WorkflowGiveUp, c.Action == op.WorkflowRestartForSignals, c.Action == op.WorkflowBeginStep:
	case c.Action != op.WorkflowSave || res.Deduplicated:
		view, _ := ws.view.Step(c.Job, res.Workflow.Step)
		if offer := res.Workflow.Offer; offer != 0 {
			signal, _ := ws.view.Step(c.Job, int(offer-1))
			view.ValueRecord, view.Winner = signal.Record, signal.Kind
		}
		step := steps.Describe(ws.view, &view, ws.broker.LogTime(), ws.wall)
		step.Name, step.Signal, step.Offer = string(c.Name), string(c.Signal), res.Workflow.Offer
		call.result.Step, call.value = &step, view.ValueRecord
		if call.wantsChild && steps.HasOnlyChild(&step) {
			ws.addOnlyChild(call, ws.firstChild(c.Job, res.Workflow.Step))
		}
	}
}

// noteRoom tells roomWaits of a call's outcome, which that may turn into a
// refusal.
func (ws *workflows) noteRoom(call *workflowCall, o *op.Op, res *machine.Result) {
	switch c := o.WorkflowChange(); {
	case res.Workflow.Refusal == machine.WorkflowLacksRoom && c.Flags&op.WorkflowDiskFull != 0:
		ws.room.onRefused(&c, res.Message)
	case call.code == wire.CodeOK && !res.Cancelled:
		if why := ws.room.onStored(call.topic, &c); why != "" {
			call.code, call.message = wire.CodeQuotaExceeded, why
		}
	}
}

func (ws *workflows) firstChild(job op.Origin, step int) machine.ChildView {
	for child := range ws.view.Children(job, step, 0) {
		return child
	}
	return machine.ChildView{}
}

// addOnlyChild saves the worker a request for the result. In any unusual case
// it adds nothing, and that request decides what the worker may see.
func (ws *workflows) addOnlyChild(call *workflowCall, child machine.ChildView) {
	c := ws.conns.byID[call.conn]
	if g, exists := ws.view.Group(child.Job.Group); exists && c != nil && ws.seesResults(c, g.Topic) {
		call.result.Step.Child = &api.Child{Job: child.ToldID.String(), State: api.JobDone}
		call.value = child.Record
	}
}

func (ws *workflows) seesResults(c *clientConn, topic op.TopicID) bool {
	return ws.topicSetting(topic, op.SettingPrivateResults) == 0 || c.mayByID(access.Consume|access.Operate, topic)
}

// sendResults sends as many results as this turn may.
func (ws *workflows) sendResults() {
	if ws.now >= ws.resumeAt {
		ws.resumeAt = ws.now.Add(workflowPause)
		for !ws.stalled.Empty() {
			ws.ready.Push(ws.stalled.Pop())
		}
	}
	for !ws.ready.Empty() && !ws.work.Full(work.Held) {
		ws.work.Step(work.Held, "result of a workflow's call")
		ws.work.Visit(1)
		call := ws.ready.Pop()
		if c := ws.conns.byID[call.conn]; c != nil && !ws.sendResult(c, call) {
			ws.stalled.Push(call)
			continue
		}
		ws.perConn[call.conn]--
		if ws.perConn[call.conn] == 0 {
			delete(ws.perConn, call.conn)
		}
	}
}

// The statuses of results, as in HTTP. The code in the body says more.
const (
	statusOK      = 200
	statusRefused = 409
)

// sendResult returns false if the result has to wait.
func (ws *workflows) sendResult(c *clientConn, call *workflowCall) bool {
	if call.value != 0 && (c.OutputFull() || !ws.readValue(call)) {
		return false
	}
	if call.code != wire.CodeOK {
		c.refuseCall(call.id, call.code, call.message)
		return true
	}
	body := call.encodeResult()
	ws.work.Copy(len(body))
	c.SendCallResult(&wire.CallResult{ID: call.id, Status: statusOK, Body: body})
	return true
}

// readValue returns false while the value of a result is being read.
func (ws *workflows) readValue(call *workflowCall) bool {
	if !ws.leader.leading {
		call.code, call.message = ws.notServing()
		return true
	}
	if ws.conns.jobTag(call.topic) != call.tag || ws.view.NextKept(call.topic, op.StepsPartition, call.value) != call.value {
		call.code, call.message = wire.CodeUnknownDelivery, "the workflow of this receipt is gone"
		return true
	}
	switch rec, found := ws.broker.Record(call.topic, op.StepsPartition, call.value); found {
	case LookupPending:
		return false
	case LookupHit:
		if step := call.result.Step; step.Child != nil {
			steps.SetResult(step, &rec)
		} else {
			steps.SetValue(step, &rec, 0)
		}
	default:
		call.code, call.message = wire.CodeInternal, ws.broker.Unreadable(call.topic, op.StepsPartition, call.value)
	}
	return true
}

// diskSpace is the part of a Broker that knows whether a disk is full.
type diskSpace interface{ LacksRoom() bool }

// nextSweep returns when a sweep is due, and its flags.
func (ws *workflows) nextSweep() (clock.Instant, uint8) {
	if ws.sweeping || ws.stopping || !ws.leader.leading {
		return clock.Never, 0
	}
	due, ok := ws.view.NextWorkflowSweep()
	if !ok {
		return clock.Never, 0
	}
	all := ws.view.Workflows()
	disk, hasDisk := ws.broker.(diskSpace)
	if all.Ended > 0 && (all.Bytes+all.EndedBytes > ws.cfg.WorkflowsMaxBytes || hasDisk && disk.LacksRoom()) {
		return max(ws.now, ws.sweepAfter), op.WorkflowEarly
	}
	if due != 0 {
		due += op.LogMillis(workflowPause.Millis())
	}
	return max(ws.instantOf(due), ws.sweepAfter), 0
}

// sweepIfDue proposes a sweep, which cancels trees and frees state.
func (ws *workflows) sweepIfDue() {
	at, flags := ws.nextSweep()
	if at > ws.now {
		return
	}
	ws.sweeping = ws.proposeChange(&op.WorkflowChange{Action: op.WorkflowSweep, Flags: flags}, Ref{Kind: refSweep}) == wire.CodeOK
	if !ws.sweeping {
		ws.sweepAfter = ws.now.Add(workflowPause)
	}
}

// deadline returns when a turn is needed though nothing happens.
func (ws *workflows) deadline() clock.Instant {
	at, _ := ws.nextSweep()
	at = min(at, ws.lingering.deadline())
	switch {
	case !ws.ready.Empty():
		return ws.now
	case !ws.stalled.Empty():
		return min(at, max(ws.now, ws.resumeAt))
	}
	return at
}
