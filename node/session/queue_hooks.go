package session

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/workflow/action"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// hooksProposedMax bounds the ops of hooks that have no outcome.
	hooksProposedMax = 256
	// hookScanPause is the least time between two scans.
	hookScanPause = clock.Second
)

// hooks stores the jobs of the hooks that are due. Apply reads no record, so
// the leader copies the ended job into an op. Apply takes one for each hook.
//
// Invariant 1: a due hook is in todo, is proposed, lacks a queue that is in
// missing, or will be found by the present or the next scan.
type hooks struct {
	*workflows

	todo     container.FIFO[machine.HookID]
	missing  map[string]bool
	inFlight int
	waitsTo  clock.Instant // the first of todo waits for its record, or for the log

	scanning  bool
	scanned   machine.HookID
	needsScan bool
	scanAt    clock.Instant
}

// reset forgets an epoch. A new leader finds the due hooks by a scan.
func (hs *hooks) reset() {
	_, waiting := hs.view.NextWaitingHook(machine.HookID{})
	*hs = hooks{workflows: hs.workflows, missing: map[string]bool{}, needsScan: waiting}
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
	for _, id := range hs.view.DueHooks() {
		hs.todo.Push(id)
	}
	if o.Kind == op.KindConfigure || o.Kind == op.KindShare {
		t, _ := hs.view.Topic(cmp.Or(res.TopicID, o.Topic))
		// Names whose hooks were purged stay in missing until a scan.
		hs.needsScan = hs.needsScan || hs.missing[t.Name]
	}
	hs.needsScan = hs.needsScan || o.Kind == op.KindDrop && o.Cause == op.CauseSelected && len(hs.missing) > 0
}

// nextRun returns when run has something to do.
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

// run proposes as many hooks as this turn may.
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

// scan begins a scan, or takes it one hook further.
func (hs *hooks) scan() {
	if !hs.scanning {
		hs.needsScan, hs.scanned, hs.missing = false, machine.HookID{}, map[string]bool{}
	}
	hs.scanAt = hs.now.Add(hookScanPause)
	hs.scanned, hs.scanning = hs.view.NextWaitingHook(hs.scanned)
	if hs.scanning {
		hs.todo.Push(hs.scanned)
	}
}

// start proposes the op of a hook, or leaves it to a scan. It returns false if
// it has to be called again soon.
func (hs *hooks) start(id machine.HookID) bool {
	h, ok := hs.view.Hook(id)
	if !ok || h.Phase != machine.HookDue {
		return true
	}
	g, _ := hs.view.Group(h.Ended.Group)
	source, _ := hs.view.Topic(g.Topic)
	rec, found := hs.readEnded(source.ID, &h)
	if found == LookupPending {
		return false
	}
	if found != LookupHit { // a repair may bring it back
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
	case wire.CodeStorageHighWatermark, wire.CodeQuotaExceeded, wire.CodeInternal: // those behind it may need no record
		hs.needsScan = true
	default:
		return false
	}
	return true
}

// readEnded returns the record of an ended job. It is empty if the job starts
// no hook, whatever its options say.
func (hs *hooks) readEnded(topic op.TopicID, h *machine.HookView) (format.Record, Lookup) {
	if job := h.Ended; hs.view.NextKept(topic, job.Partition, job.Sequence) == job.Sequence {
		rec, found := hs.broker.Record(topic, job.Partition, job.Sequence)
		if joboption.IsDeadLetter(rec.Headers) {
			rec = format.Record{}
		}
		return rec, found
	}
	// Of a workflow that has long been dead, only its letter is left.
	if l := h.Letter; l.Sequence != 0 {
		return hs.broker.Record(l.Topic, l.Partition, l.Sequence)
	}
	return format.Record{}, LookupHit
}

// prepareHook makes env.proposal the op of a hook, unless its queue is missing.
func (hs *hooks) prepareHook(source *machine.TopicView, h *machine.HookView, rec *format.Record) bool {
	change := action.NewHook(h.Ended, h.On)
	text := joboption.OnCancel.In(rec.Headers)
	if h.On == wire.JobDead {
		text = joboption.OnDead.In(rec.Headers)
	}
	if text == nil {
		hs.proposal = op.Op{Kind: op.KindWorkflow, Workflow: change.Append(nil)}
		return true
	}
	hook, _ := joboption.ParseHook(string(text)) // its publish has checked it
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
		ended.Workflow = hs.view.WorkflowID(h.Ended, tag).String()
	}
	target, _ := hs.view.Topic(queue.Topic)
	action.SetHookQueue(&change, target.Serial)
	change.Cluster, change.Timestamp = wire.ClusterTag(hs.conns.cluster), uint64(hs.wall)
	hs.proposal = op.Op{
		Kind: op.KindPublish, Topic: target.ID, Priority: hook.Priority, Timestamp: uint64(hs.wall), Unindexed: hs.indexIsFull(),
		Partition: op.PartitionID(hs.topics.choosePartition(&wire.Pub{TopicID: uint16(target.ID)}, target.Partitions)),
		Value:     rec.Value, Headers: hook.Headers(ended, rec.Headers), Workflow: change.Append(nil),
	}
	// With order=key it gets no key. It could otherwise wait behind the new job
	// of its name, which waits for the hook.
	if len(rec.Key) > 0 && hook.InheritsKey(rec.Headers) && !queue.ByKey {
		hs.proposal.Flags, hs.proposal.Key = op.FlagKey, rec.Key
		hs.proposal.Partition = op.PartitionID(wire.Partition(rec.Key, target.Partitions))
	}
	if hs.hasOtherVoters() {
		hs.proposal.Flags |= op.FlagQuorum
	}
	return true
}

// AdmitHooks returns why a user cannot give a job of a topic the hooks or the
// cost in its headers, or CodeOK. user is nil in a broker without users.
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
		if name := cmp.Or(hook.Queue, t.Name); user != nil && !user.May(access.Publish, name) {
			return wire.CodeNotPermitted, fmt.Sprintf("this user may not publish to %.64q, the queue of the job's hook: ask the operator", name)
		}
		if o := hook.NewerThan(e.view.Settings().Version); o != nil {
			return wire.CodeMetadataReadOnly, format.NeedsVersion("the option "+o.Name+" of a hook", o.Since)
		}
		queue, _ := e.view.TopicByName([]byte(cmp.Or(hook.Queue, t.Name))) // a missing one has the default
		options, _ := joboption.Encode(hook.Options)                       // ParseHook has checked them
		if code, why := e.admitCost(queue.ID, options); code != wire.CodeOK {
			return code, "the job's hook: " + why
		}
	}
	if _, isQueue := e.view.DefaultGroup(t.Name); !isQueue {
		return wire.CodeUnknownGroup, "only a job of a queue can have a hook, and the topic is no queue: make it one (mortarmq topics create NAME --queue)"
	}
	if e.view.HooksAreFull() {
		return wire.CodeQuotaExceeded, machine.TextHooksMax
	}
	return wire.CodeOK, ""
}

// admitCost returns why a topic takes no job with the cost in h, or CodeOK.
func (e *env) admitCost(topic op.TopicID, h wire.Headers) (wire.Code, string) {
	cost, _ := joboption.Cost.NumberIn(h)
	if most := e.topicSetting(topic, op.SettingMaxCost); cost > most {
		return wire.CodeMutationNotPackable, fmt.Sprintf("a cost of %d is above the queue's max_cost of %d: raise that (mortarmq topics set)", cost, most)
	}
	return wire.CodeOK, ""
}
