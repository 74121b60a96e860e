package session

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/limits"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
	"github.com/mortarmq/mortarmq/wire/permission"
)

const (
	// hooksProposedMax limits the hook ops that are proposed and have no
	// outcome yet.
	hooksProposedMax = 256
	// hookScanPause is the least time between two scans of all waiting hooks.
	hookScanPause = clock.Second
)

// hooks publishes the callback jobs (on_dead and on_cancel) of jobs that have
// ended. Apply cannot read records, so the leader reads the ended job and
// copies it into an op. Apply accepts only one op for each hook.
//
// Invariant 1: each due hook is in todo, or is proposed, or waits for a queue
// whose name is in missing, or will be found by the current or the next scan.
type hooks struct {
	*workflowCalls

	todo     container.FIFO[workflows.HookID]
	missing  map[string]bool
	inFlight int
	waitsTo  clock.Instant // when to retry the first hook in todo, after a pending read or a refused op

	scanning  bool
	scanned   workflows.HookID
	needsScan bool
	scanAt    clock.Instant
}

// reset drops the state of the previous leader epoch. A new leader finds the
// due hooks by scanning the applied state.
func (hs *hooks) reset() {
	_, waiting := hs.view.Workflows().NextWaitingHook(workflows.HookID{})
	*hs = hooks{workflowCalls: hs.workflowCalls, missing: map[string]bool{}, needsScan: waiting}
}

// onApplied is called with the outcome of every op.
func (hs *hooks) onApplied(o *op.Op, res *machine.Result, ref Ref) {
	if ref.Kind == refHook {
		hs.inFlight = max(0, hs.inFlight-1)
		hs.needsScan = hs.needsScan || res.Code != wire.CodeOK
	}
	if res.Code != wire.CodeOK || !hs.leader.leading {
		return
	}
	for _, id := range hs.view.Workflows().DueHooks() {
		hs.todo.Push(id)
	}
	if o.Kind == op.KindConfigure || o.Kind == op.KindShare {
		t, _ := hs.view.Topic(cmp.Or(res.TopicID, o.Topic))
		// If hooks were waiting for this queue, scan for them. A name stays in
		// missing until the next scan, even if its hooks were purged.
		hs.needsScan = hs.needsScan || hs.missing[t.Name]
	}
	hs.needsScan = hs.needsScan || (o.Kind == op.KindDrop && o.Variant == op.VariantSelected || o.Kind == op.KindErase) && len(hs.missing) > 0
}

// nextRun returns when the method run should next be called to start callback
// jobs.
func (hs *hooks) nextRun() clock.Instant {
	switch {
	case !hs.leader.leading || hs.stopping || hs.inFlight >= hooksProposedMax:
	case !hs.todo.Empty() || hs.scanning:
		return max(hs.now, hs.waitsTo)
	case hs.needsScan:
		return max(hs.now, hs.scanAt)
	}
	return clock.Never
}

// run proposes the ops of due hooks, within the turn's work budget.
func (hs *hooks) run() {
	for hs.nextRun() <= hs.now && !hs.work.Full(work.DeadLetters) {
		hs.work.Step(work.DeadLetters, "hook")
		hs.work.Visit(1)
		switch {
		case hs.todo.Empty():
			hs.scan()
		case hs.start(*hs.todo.First()):
			hs.todo.Pop()
		default:
			hs.waitsTo = hs.now.Add(workflowPause)
		}
	}
}

// scan adds the next waiting hook in the applied state to todo. It starts a new
// scan if none is in progress.
func (hs *hooks) scan() {
	if !hs.scanning {
		hs.needsScan, hs.scanned, hs.missing = false, workflows.HookID{}, map[string]bool{}
	}
	hs.scanAt = hs.now.Add(hookScanPause)
	hs.scanned, hs.scanning = hs.view.Workflows().NextWaitingHook(hs.scanned)
	if hs.scanning {
		hs.todo.Push(hs.scanned)
	}
}

// start proposes the op of a hook. If a lasting obstacle prevents that, such as
// a missing queue or a full disk, it leaves the hook to a later scan. It
// returns false if the caller should retry the same hook soon.
func (hs *hooks) start(id workflows.HookID) bool {
	h, ok := hs.view.Workflows().Hook(id)
	if !ok || h.Phase != workflows.HookDue {
		return true
	}
	g, _ := hs.view.Group(h.Ended.Group)
	source, _ := hs.view.Topic(g.Topic)
	rec, found := hs.readEnded(source.ID, &h)
	if found == LookupPending {
		return false
	}
	if found != LookupHit { // the record is unreadable, but a repair may restore it
		hs.needsScan = true
		return true
	}
	if !hs.prepareHook(&source, &h, &rec) {
		return true
	}

	switch hs.propose(Ref{Kind: refHook}) {
	case wire.CodeOK:
		hs.inFlight++
		hs.work.Copy(hs.proposal.ContentSize())
		if hs.proposal.Kind == op.KindPublish {
			hs.conns.pool.OnProposed(len(rec.Value))
		}
	case wire.CodeStorageHighWatermark, wire.CodeQuotaExceeded, wire.CodeInternal: // move on, because later hooks may not need to write a record
		hs.needsScan = true
	default:
		return false
	}
	return true
}

// readEnded returns the record of the ended job that h belongs to. It returns
// an empty record, which has no hook options, if no copy of the record is left.
// It does the same if the job is itself a dead letter in a named queue, because
// the end of a dead letter must not start a hook.
func (hs *hooks) readEnded(topic op.TopicID, h *workflows.HookView) (format.Record, Lookup) {
	if job := h.Ended; hs.view.Retention().NextKept(topic, job.Partition, job.Sequence) == job.Sequence {
		rec, found := hs.broker.Record(topic, job.Partition, job.Sequence)
		if joboption.IsDeadLetter(rec.Headers) {
			rec = format.Record{}
		}
		return rec, found
	}
	// Retention has removed the job's record. If the job is a workflow that was
	// dead-lettered long ago, its dead letter still has a copy of the record.
	if l := h.Letter; l.Sequence != 0 {
		return hs.broker.Record(l.Topic, l.Partition, l.Sequence)
	}
	return format.Record{}, LookupHit
}

// prepareHook sets env.proposal to the op for hook h, whose ended job has the
// record rec. It returns false if the hook's target queue does not exist.
func (hs *hooks) prepareHook(source *machine.TopicView, h *workflows.HookView, rec *format.Record) bool {
	change := op.WorkflowChange{Action: op.WorkflowHook, Job: h.Ended, HookEnd: h.On}
	text := joboption.OnCancel.In(rec.Headers)
	if h.On == wire.JobDead {
		text = joboption.OnDead.In(rec.Headers)
	}
	if text == nil {
		hs.proposal = op.Op{Kind: op.KindWorkflow, Workflow: change.Append(nil)}
		return true
	}
	hook, _ := joboption.ParseHook(string(text)) // the option was validated when the job was published
	name := cmp.Or(hook.Queue, source.Name)
	queue, ok := hs.view.DefaultGroup(name)
	if !ok {
		hs.missing[name] = true
		return false
	}

	tag := hs.conns.jobTag(source.ID)
	ended := joboption.Ended{Queue: source.Name, State: h.On.String(), Reason: h.Reason.String()}
	ended.Job = hs.view.JobID(tag, source.ID, h.Ended.Partition, h.Ended.Sequence).String()
	if h.IsWorkflow {
		ended.Workflow = hs.view.Workflows().WorkflowID(h.Ended, tag).String()
	}
	target, _ := hs.view.Topic(queue.Topic)
	change.HookQueue = target.Serial
	change.Cluster, change.Timestamp = hs.conns.clusterOfJobs(), uint64(hs.wall)
	hs.proposal = op.Op{
		Kind: op.KindPublish, Topic: target.ID, Priority: hook.Priority, Timestamp: uint64(hs.wall), Unindexed: hs.IndexIsFull(),
		Partition: op.PartitionID(hs.topics.choosePartition(&wire.Pub{TopicID: uint16(target.ID)}, target.Partitions)),
		Value:     rec.Value, Headers: hook.Headers(ended, rec.Headers), Workflow: change.Append(nil),
	}
	// The hook's job inherits no key in a queue with order=key. It could
	// otherwise wait behind a new job that has the ended job's name, while that
	// job waits for the hook.
	if len(rec.Key) > 0 && hook.InheritsKey(rec.Headers) && !queue.ByKey {
		hs.proposal.Flags, hs.proposal.Key = op.FlagKey, rec.Key
		hs.proposal.Partition = op.PartitionID(wire.Partition(rec.Key, target.Partitions))
	} else if len(rec.Key) > 0 {
		// An erasure of the key must find what the hook's handler publishes.
		hs.proposal.Headers = wire.Headers(hs.proposal.Headers).WithHandlerKey(rec.Key, len(rec.Value))
	}
	hs.addLabel(&hs.proposal, op.LabelOf(hs.view.TopicDigest(source.ID), rec.Key, rec.Headers))
	hs.proposal.Headers = op.AsHook(hs.proposal.Headers) // so that an erasure of the ended job finds it
	if hs.hasOtherVoters() {
		hs.proposal.Flags |= op.FlagQuorum
	}
	return true
}

// AdmitHooks checks whether user may publish a job to topic with the hooks and
// the cost in the headers h. It returns CodeOK, or the code and message of the
// rejection. user is nil in a broker without users.
func (s *Sessions) AdmitHooks(user *access.Login, topic op.TopicID, h wire.Headers, valueSize int) (wire.Code, string) {
	return s.admitHooks(user, topic, h, valueSize)
}

func (e *env) admitHooks(user *access.Login, topic op.TopicID, h wire.Headers, valueSize int) (wire.Code, string) {
	all, err := joboption.Hooks(h, valueSize)
	if err != nil {
		return wire.CodeMutationNotPackable, err.Error()
	}
	if code, why := e.admitCost(topic, h); code != wire.CodeOK {
		return code, why
	}
	if len(all) == 0 {
		return wire.CodeOK, ""
	}
	t, _ := e.view.Topic(topic)
	for _, hook := range all {
		if name := cmp.Or(hook.Queue, t.Name); user != nil && !user.May(permission.Publish, name) {
			return wire.CodeNotPermitted, fmt.Sprintf("this user may not publish to %.64q, the queue of the job's hook: ask the operator", name)
		}
		queue, _ := e.view.TopicByName([]byte(cmp.Or(hook.Queue, t.Name))) // a missing queue gets the default max_cost
		options, _ := joboption.Encode(hook.Options)                       // ParseHook has checked them
		if code, why := e.admitCost(queue.ID, options); code != wire.CodeOK {
			return code, "the job's hook: " + why
		}
	}
	if _, isQueue := e.view.DefaultGroup(t.Name); !isQueue {
		return wire.CodeUnknownGroup, "only a job of a queue can have a hook, and " + limits.TextNoQueue(len(e.view.Readers(t.ID)))
	}
	if e.view.Workflows().Summary().HooksAreFull {
		return wire.CodeQuotaExceeded, workflows.TextHooksMax
	}
	return wire.CodeOK, ""
}

// admitCost checks the job cost in the headers h against the topic's max_cost.
// It returns CodeOK, or the code and message of the rejection.
func (e *env) admitCost(topic op.TopicID, h wire.Headers) (wire.Code, string) {
	cost, _ := joboption.Cost.NumberIn(h)
	if most := e.topicSetting(topic, op.SettingMaxCost); cost > most {
		return wire.CodeMutationNotPackable, fmt.Sprintf("a cost of %d is above the queue's max_cost of %d: raise that (mortarmq topics set)", cost, most)
	}
	return wire.CodeOK, ""
}
