package shared

import (
	"cmp"
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/activity"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Groups schedules the dispatches of all shared groups.
//
// Invariants:
//
//  1. byID has each group that has receives, leases, or ops of a dispatch in
//     the log's queue. While scanning is set, groups above scanned may lack.
//  2. A group is runnable, or waits for the outcomes of its last dispatch, or
//     sleeps. A sleeping one is woken by an op of its own or by its timer. If
//     it has receives, an event of its topic wakes it too.
type Groups struct {
	env
	Stats    Stats
	Activity activity.Board
	pauses   pauses
	workers  workers
	held     heldJobs
	stopped  map[op.GroupID][]op.KeyHash // see StopTask

	proposals proposals
	renewals  renewals

	byID     []*group
	byTopic  map[op.TopicID]*topicWaiters
	notified container.FIFO[*topicWaiters]
	runnable container.FIFO[*group]
	timers   container.Deadlines // by group id
	walks    container.Deadlines // likewise, for offerWalk
	receives int
	claims   uint64 // of receives on several queues

	toSend  container.FIFO[Client] // their outboxes can send
	reading container.FIFO[Client] // their outboxes wait for a record

	unconfirmed container.FIFO[op.GroupID] // have a receive that ends after a round

	scanning bool       // a new leader is looking for the groups that have leases, or jobs to index
	scanned  op.GroupID // the last one that it has looked at

	dispatch dispatch
	plan     machine.Plan
}

// env is what outlasts a leader epoch.
type env struct {
	host Host
	cfg  Config
	view machine.View
	work *work.Meter

	// These are passed to interfaces. As local variables they would be
	// allocated each time.
	proposal op.Op
	message  wire.Msg
	record   format.Record
}

// Stats counts since the start of the process.
type Stats struct {
	Messages   uint64 // MSGs sent
	Expired    uint64 // Expires proposed
	Unreadable uint64 // records that could not be read
}

// group is the leader's volatile state of one shared group.
type group struct {
	id   op.GroupID
	byID map[op.ReceiveID]*receive

	arrived, waiting, assigned container.List[receive] // see receiveState
	barred, parked             container.List[receive] // likewise
	busy                       container.List[receive] // those that would be in waiting, but have no free slot
	nonBlocking                container.List[receive] // those of waiting and busy that end, or pass their turn on, if no job is ready
	receives                   int

	settles   settles
	running   container.List[heldJob]
	inherited int    // at most so many of its leases are from an earlier leader
	doubted   string // a worker from which its last dispatch withheld a job, or ""

	sleepsIn    *topicWaiters // nil unless an event of its topic wakes it
	inTopic     container.Link[group]
	runnable    bool
	inRound     bool           // it is in Groups.unconfirmed
	runsAgain   bool           // when the ops of its last dispatch have their outcomes
	pending     int            // ops of its last dispatch that have no outcome
	inGrace     int            // overdue leases that its last dispatch spared
	nextPart    op.PartitionID // where the next dispatch begins
	awaitsIndex bool           // its last dispatch started no job, and left that to the next
	awaitsRead  bool           // its last dispatch has stopped at a record that is being read
	recordBytes int            // of the last record that a dispatch has read
}

// onlyAwaitsJobs reports whether receives wait for jobs, and a dispatch has
// nothing else to do. It must cover every field that can stand for work.
func (g *group) onlyAwaitsJobs() bool {
	onlyWaits := g.waiting.Len() > 0 && g.arrived.Len()+g.barred.Len()+g.nonBlocking.Len() == 0
	hasWork := g.runnable || g.runsAgain || g.pending+g.inherited+g.inGrace > 0
	return onlyWaits && !hasWork
}

// topicWaiters are the groups that sleep until something happens in a topic.
type topicWaiters struct {
	topic  op.TopicID
	list   container.List[group]
	toWake int  // so many at the front of list have missed an event
	listed bool // it is in Groups.notified
}

// New returns Groups that lead no epoch yet.
func New(host Host, cfg Config, m *machine.Machine) *Groups {
	gs := &Groups{env: env{host: host, cfg: cfg, view: m.View(), work: m.Work()}}
	gs.Reset()
	return gs
}

// Reset forgets all groups and receives, because their leader epoch is over.
func (gs *Groups) Reset() {
	*gs = Groups{env: gs.env, Stats: gs.Stats, byTopic: map[op.TopicID]*topicWaiters{}, renewals: renewals{}}
	gs.pauses.env = &gs.env
	gs.workers.pools = map[poolKey]*workerPool{}
	gs.workers.busy = map[string]int{}
	gs.held.endedByKey = map[jobKey]*heldJob{}
}

// BeginEpoch is called when this node begins to lead.
func (gs *Groups) BeginEpoch() {
	gs.scanning = gs.view.Leases() > 0 || gs.view.Groups() > 0 && gs.view.Settings().Version >= feature.JobIndex
	gs.pauses.beginEpoch()
}

// Receives returns how many receives of all connections have not ended.
func (gs *Groups) Receives() int { return gs.receives }

// LeaseOf returns the lease in milliseconds that a request asks for.
func (gs *Groups) LeaseOf(id op.GroupID, asked uint32) uint32 {
	if asked != wire.LeaseOfGroup {
		return asked
	}
	return min(uint32(gs.view.GroupSetting(id, op.SettingLease, uint64(gs.cfg.LeaseMillis))), wire.MaxLeaseMillis)
}

// Status is what the leader alone knows of a group.
type Status struct {
	Receives    int  // that have not ended
	Waiting     int  // of them, those that would take a job now
	Dispatching bool // a dispatch is in the log's queue, or is about to run
	LeasesHeld  bool // overdue leases are spared because of an outage

	Workers, OnProbation int
	// Failures counts the failed attempts that this leader has seen. It falls
	// to 0 when the last worker is forgotten.
	Failures uint64
	// Barred names a worker whose receive pauses on probation, or is "".
	Barred string
	// Doubted names a failing worker from which last attempts are withheld.
	Doubted string
	// BusyElsewhere names a worker of the group that runs only jobs of other
	// groups, or is "".
	BusyElsewhere string
}

// Status returns the status of a group.
func (gs *Groups) Status(id op.GroupID) Status {
	workers, onProbation, failures := gs.countWorkers(id)
	g, busyElsewhere := gs.find(id), gs.busyElsewhere(id)
	if g == nil {
		return Status{LeasesHeld: gs.pauses.holds(), Workers: workers, OnProbation: onProbation, Failures: failures, BusyElsewhere: busyElsewhere}
	}
	var barred string
	if r := g.barred.Front(); r != nil {
		barred = r.worker.name
	}
	return Status{
		Workers: workers, OnProbation: onProbation, Barred: barred, Doubted: g.doubted, Failures: failures, BusyElsewhere: busyElsewhere,
		Receives:    g.receives,
		Waiting:     g.arrived.Len() + g.waiting.Len(),
		Dispatching: g.pending > 0 || g.runnable,
		LeasesHeld:  gs.pauses.holds() || g.inGrace > 0,
	}
}

// countedPartitionsMax bounds the work of MayHaveBacklog.
const countedPartitionsMax = 16

// MayHaveBacklog is false only if each job of a group that is due is running,
// or is about to be leased.
func (gs *Groups) MayHaveBacklog(id op.GroupID) bool {
	g := gs.find(id)
	state, _ := gs.view.Group(id)
	topic, _ := gs.view.Topic(state.Topic)
	if g == nil || topic.Partitions > countedPartitionsMax {
		return true
	}
	var waiting uint64
	for p := range op.PartitionID(topic.Partitions) {
		n := gs.view.Counts(id, p, gs.host.LogTime())
		waiting += n.Ready + n.Blocked
	}
	return waiting > uint64(g.assigned.Len())
}

func (gs *Groups) find(id op.GroupID) *group {
	if int(id) >= len(gs.byID) {
		return nil
	}
	return gs.byID[id]
}

func (gs *Groups) ensure(id op.GroupID) *group {
	if g := gs.find(id); g != nil {
		return g
	}
	if int(id) >= len(gs.byID) {
		gs.byID = append(gs.byID, make([]*group, int(id)+1-len(gs.byID))...)
	}
	state, _ := gs.view.Group(id)
	gs.byID[id] = &group{id: id, inherited: state.Leases}
	return gs.byID[id]
}

// wake makes a group runnable. If ops of its last dispatch are still pending,
// their last outcome does that instead.
func (gs *Groups) wake(g *group) {
	if w := g.sleepsIn; w != nil {
		w.list.Remove(&g.inTopic)
		g.sleepsIn = nil
		if w.list.Len() == 0 {
			delete(gs.byTopic, w.topic)
		}
	}
	g.runsAgain = g.runsAgain || g.pending > 0
	if !g.runnable && g.pending == 0 {
		g.runnable = true
		gs.runnable.Push(g)
	}
}

// sleep lets a group wait for an event of its topic.
func (gs *Groups) sleep(g *group, topic op.TopicID) {
	w := gs.byTopic[topic]
	if w == nil {
		w = &topicWaiters{topic: topic}
		gs.byTopic[topic] = w
	}
	w.list.PushBack(&g.inTopic, g)
	g.sleepsIn = w
}

// Notify says that a topic may have a new job. It runs for every publish, so it
// only marks the topic. WakeDue then wakes the topic's groups.
func (gs *Groups) Notify(topic op.TopicID) {
	if len(gs.byTopic) == 0 {
		return
	}
	if w := gs.byTopic[topic]; w != nil {
		w.toWake = w.list.Len()
		if !w.listed {
			w.listed = true
			gs.notified.Push(w)
		}
	}
}

// OnAppended is called when an op has appended a record to a topic.
func (gs *Groups) OnAppended(o *op.Op, topic op.TopicID) {
	gs.Notify(topic)
	if o.Replace {
		// The replaced job may have left room in the index, and Notify does not
		// reach a group without a waiting receive.
		t, _ := gs.view.Topic(topic)
		state, _ := gs.view.DefaultGroup(t.Name)
		gs.wakeToIndex(state.ID)
	}
}

// OnRecords is called when a read of a topic has ended.
func (gs *Groups) OnRecords(topic op.TopicID) {
	gs.Notify(topic)
	if gs.toSend.Empty() {
		gs.toSend, gs.reading = gs.reading, gs.toSend
	}
	for !gs.reading.Empty() {
		gs.toSend.Push(gs.reading.Pop())
	}
}

// OnConfirmed is called when a majority has answered a round.
func (gs *Groups) OnConfirmed() {
	for !gs.unconfirmed.Empty() {
		if g := gs.find(gs.unconfirmed.Pop()); g != nil {
			g.inRound = false
			gs.wake(g)
		}
	}
}

// isFinal reports whether an outcome is the last of its op. After QUORUM_LOST
// the op may still be committed, and another outcome follows.
func isFinal(res *machine.Result) bool { return res.Code != wire.CodeQuorumLost }

// deadLetterWait bounds how long a group waits for dead letters that are slow.
const deadLetterWait = clock.Second

// OnDeadLetterRefused is called when a dead letter of a group cannot be
// proposed now. The group's other jobs do not wait for the next try.
func (gs *Groups) OnDeadLetterRefused(id op.GroupID) {
	// A timer, because OnOutcome may not have seen the Deal yet. Until then the
	// group seems to have no demand, and cannot be woken.
	if gs.find(id) != nil {
		gs.timers.Lower(uint32(id), gs.host.Now())
	}
}

// OnOutcome is called with the outcome of every op but a Publish.
func (gs *Groups) OnOutcome(o *op.Op, res *machine.Result) {
	gs.onReceipt(o, res)
	switch o.Kind {
	case op.KindSet, op.KindConfigure, op.KindShare, op.KindGroupReset, op.KindSkip, op.KindMove, op.KindCancel, op.KindDrop, op.KindLimit:
		gs.onChange(o, res)
	case op.KindTopicDelete, op.KindGroupDelete:
		gs.dispatch, gs.plan = dispatch{}, machine.Plan{} // they may hold on to a large index
		gs.onDeleted(o, res)
	default:
	}
	switch o.Kind {
	case op.KindSet, op.KindConfigure, op.KindTopicDelete:
		if topic := max(o.Topic, res.TopicID); topic != 0 {
			gs.Notify(topic)
			gs.Notify(topic.Twin())
		}
	case op.KindDowntime:
		gs.OnTimeSkipped()
	case op.KindPause:
		gs.pauses.onOutcome(o, res)
	case op.KindExtend:
		gs.renewals.onOutcome(o, res)
		if res.Code == wire.CodeOK {
			// The new deadline may be earlier than the old one.
			gs.ensure(o.Group)
			gs.timers.Lower(uint32(o.Group), gs.host.InstantOf(res.Due))
		}
		return
	default:
	}
	g := gs.find(o.Group)
	if g == nil {
		return
	}
	g.settles.onOutcome(o, res)
	if o.Kind == op.KindDeal {
		gs.onDispatched(g, o, res)
	}
	ofDispatch := o.Kind == op.KindDeal || o.Kind == op.KindExpire
	if ofDispatch && isFinal(res) {
		g.pending = max(0, g.pending-1)
	}
	if o.Kind == op.KindDeal && res.Dead {
		// The outcome of the dead letters wakes it. So a receive that caused
		// them ends only when they are in their topic, and their keys are free.
		gs.timers.Lower(uint32(g.id), gs.host.Now().Add(deadLetterWait))
		return
	}
	failed := ofDispatch && res.Code != wire.CodeOK
	if (o.Kind == op.KindAck || o.Kind == op.KindDeal) && !failed && gs.sleepIfDrained(g) {
		return
	}
	// Leases make room in the index, also for jobs that came after their batch
	// was planned.
	mayIndex := o.Kind == op.KindDeal && gs.view.LacksIndex(g.id)
	// Any op may have made a job ready for a receive.
	if failed || mayIndex || g.runsAgain || g.hasDemand() || gs.needsCleanUp(g) {
		gs.wake(g)
	}
}

// sleepIfDrained lets a group sleep if only a new job can give its dispatch
// something to do, and reports whether it does. While workers keep up, that
// saves up to two dispatches for each job.
func (gs *Groups) sleepIfDrained(g *group) bool {
	mayShareCommit := gs.host.Pending() > 0 && gs.looksAhead()
	if !g.onlyAwaitsJobs() || mayShareCommit || !gs.view.IsDrained(g.id) {
		return false
	}
	if g.sleepsIn == nil {
		gs.sleep(g, g.waiting.Front().Topic)
	}
	return true
}

// needsCleanUp reports whether a group without receives must run once more: to
// be removed, or for sweepJobs.
func (gs *Groups) needsCleanUp(g *group) bool {
	state, _ := gs.view.Group(g.id)
	return state.Leases == 0 || state.Leases < g.running.Len()
}

// OnSuspended is called when a wait has ended a delivery. To its worker that is
// a release.
func (gs *Groups) OnSuspended(o *op.Op, res *machine.Result) {
	c := o.WorkflowChange()
	release := op.Op{Kind: op.KindNack, Reason: op.NackRelease, Group: c.Job.Group, Partition: c.Job.Partition, Sequence: c.Job.Sequence, Delivery: c.Delivery}
	gs.onReceipt(&release, res)
	gs.OnJobChanged(c.Job.Group)
}

// OnTimeSkipped is called when jobs have come due earlier. A receive needs no
// op, so one may already wait for such a job.
func (gs *Groups) OnTimeSkipped() {
	gs.scanning = gs.scanning || gs.receives > 0
	gs.scanned = 0
}

// OnJobChanged is called when an op has changed a job of a group that it does
// not name.
func (gs *Groups) OnJobChanged(id op.GroupID) {
	if g := gs.find(id); g != nil {
		gs.wake(g)
	} else if id != 0 {
		gs.wakeToIndex(id)
	}
}

// queuesPerVisit is how many queues of the Activity count as one visit.
const queuesPerVisit = 32

// onDeleted forgets the activity of the groups that an op has deleted.
func (gs *Groups) onDeleted(o *op.Op, res *machine.Result) {
	switch {
	case res.Code != wire.CodeOK:
	case o.Kind == op.KindGroupDelete:
		gs.Activity.DropGroup(o.Group)
	case res.Created == machine.CreatedDeleted:
		gs.work.Visit(gs.Activity.DropTopic(res.TopicID) / queuesPerVisit)
	}
}

// hasDemand reports whether a receive waits for a job.
func (g *group) hasDemand() bool {
	return g.waiting.Len()+g.busy.Len()+g.arrived.Len()+g.barred.Len()+g.parked.Len() > 0
}

// CoverOutage proposes a Pause for an outage that has ended. A leader calls it
// in every turn, before WakeDue.
func (gs *Groups) CoverOutage() { gs.pauses.cover() }

// HasWork reports whether the next turn has something to do at once.
func (gs *Groups) HasWork() bool {
	return gs.scanning || !gs.notified.Empty() || !gs.runnable.Empty() || !gs.toSend.Empty()
}

// Deadline returns when the next timer is due, or clock.Never.
func (gs *Groups) Deadline() clock.Instant {
	return min(gs.timers.Earliest(), gs.walks.Earliest(), gs.workers.nextProbe(), gs.workers.nextForgetting())
}

// WakeDue wakes the groups whose timers are due or whose topics were notified,
// as many as this turn may.
func (gs *Groups) WakeDue() {
	for !gs.work.Full(work.Wakes) {
		gs.work.Step(work.Wakes, "wake of a shared group")
		if id, ok := gs.timers.Due(gs.host.Now()); ok {
			gs.wake(gs.byID[id])
		} else if !gs.notified.Empty() {
			gs.wakeOne(gs.notified.Pop())
		} else if gs.scanning {
			gs.scanNext()
		} else if !gs.wakeWorker() && !gs.walkDue() {
			return
		}
		gs.work.Visit(1)
	}
}

// wakeOne wakes one group of a notified topic. The topic then goes to the back,
// so one with many groups does not keep the others waiting.
func (gs *Groups) wakeOne(w *topicWaiters) {
	if g := w.list.Front(); g != nil && w.toWake > 0 {
		w.toWake--
		gs.wake(g)
	}
	w.listed = w.toWake > 0 && w.list.Len() > 0
	if w.listed {
		gs.notified.Push(w)
	}
}

func (gs *Groups) scanNext() {
	state, ok := gs.view.NextGroup(gs.scanned)
	gs.scanned = state.ID
	gs.scanning = ok
	if state.Leases > 0 || gs.find(state.ID) != nil || gs.view.LacksIndex(state.ID) {
		gs.wake(gs.ensure(state.ID))
	}
}

// MayServe reports whether Serve has something to do in this turn.
func (gs *Groups) MayServe() bool {
	return (!gs.runnable.Empty() || !gs.toSend.Empty()) && !gs.work.Full(work.Pulls)
}

// dispatchVisits is the fixed cost of a dispatch, in visits.
const dispatchVisits = 4

// dispatchesFirst is how many dispatches go before the jobs that wait to be
// sent.
const dispatchesFirst = 4

// Serve runs dispatches and sends jobs, as much as this turn may.
//
// A few dispatches come first, so that their ops join the next write of the
// journal. The others wait until all leased jobs have left. So an overload
// queues up before the dispatches, where no lease runs yet and each finds more
// jobs, and a job is sent while its queue is still in the processor's caches.
func (gs *Groups) Serve() {
	gs.runDispatches(dispatchesFirst)
	gs.sendJobs()
	gs.runDispatches(math.MaxInt)
}

func (gs *Groups) runDispatches(most int) {
	for ; most > 0 && !gs.runnable.Empty() && !gs.work.Full(work.Pulls); most-- {
		g := gs.runnable.Pop()
		gs.work.Step(work.Pulls, "dispatch of a shared group")
		gs.work.Visit(dispatchVisits)
		gs.run(g)
	}
}

func (gs *Groups) sendJobs() {
	for !gs.toSend.Empty() && !gs.work.Full(work.Pulls) {
		gs.continueOutbox(gs.toSend.Pop())
	}
}

// run runs a group's dispatch. The group stays marked as runnable meanwhile, so
// that nothing queues it a second time.
func (gs *Groups) run(g *group) {
	state, exists := gs.view.Group(g.id)
	untended := gs.tendWorkers(g, &state)
	w := wait{until: clock.Never}
	if exists && state.Shared {
		w = gs.dispatch.run(gs, g, &state)
	} else if gs.endOrphans(g) {
		w.add(nextTurn)
	}
	if untended {
		w.add(nextTurn)
	}
	g.runnable, g.runsAgain = false, false
	gs.await(g, &state, w)
}

// await arranges that a group is woken by what it waits for. It removes a group
// that has nothing left to do.
func (gs *Groups) await(g *group, state *machine.GroupView, w wait) {
	g.awaitsRead = w.hasAny(recordRead)
	if w.until != clock.Never {
		gs.timers.Lower(uint32(g.id), w.until)
	}
	if w.hasAny(leadConfirmed) && !g.inRound {
		g.inRound = true
		gs.unconfirmed.Push(g.id)
	}
	switch {
	case g.pending > 0:
		// No dispatch may run before the last outcome, and a read may end
		// earlier. OnOutcome looks for waiting receives itself.
		g.runsAgain = w.hasAny(nextTurn | recordRead | opsApplied)
	case w.hasAny(nextTurn):
		gs.wake(g)
	case w.hasAny(jobReady | recordRead):
		gs.sleep(g, state.Topic)
	case g.receives == 0 && state.Leases == 0:
		gs.timers.Remove(uint32(g.id))
		gs.byID[g.id] = nil
	}
}

const textTopicGone = "the topic of this subscription was deleted: declare it and subscribe again"

// endOrphans ends receives of a group that was deleted. It reports whether more
// are left.
func (gs *Groups) endOrphans(g *group) (more bool) {
	for range op.DealMax {
		r := cmp.Or(g.arrived.Front(), g.waiting.Front(), g.busy.Front(), g.barred.Front(), g.parked.Front())
		if r == nil {
			return false
		}
		gs.work.Visit(1)
		if t, ok := gs.view.Topic(r.Topic); ok && t.Serial == r.Serial {
			gs.end(r, wire.CodeUnknownGroup, "the group was deleted")
		} else {
			gs.end(r, wire.CodeUnknownTopic, textTopicGone)
		}
	}
	return true
}

// end ends a receive, in any state. Jobs that it has got and not sent stay in
// flight, for a repeat. An empty text stands for the usual one of the code.
func (gs *Groups) end(r *receive, code wire.Code, text string) {
	if text == "" && code != wire.CodeOK {
		text = gs.host.RefusalText(code)
	}
	if r.multi != nil {
		gs.endMulti(r, code, text)
		return
	}
	r.sendEnd(code, text)
	gs.forget(r)
}

// forget removes a receive without telling its client.
func (gs *Groups) forget(r *receive) {
	g := r.group
	r.unlist()
	r.owner.all.Remove(&r.inOwner)
	if !r.Wait {
		r.owner.polls--
	}
	r.owner = nil
	r.worker.receives--
	r.worker.askedSlots -= int(r.MaxMsgs)
	gs.notePresence(r.worker)
	if g.byID[r.ID] == r {
		delete(g.byID, r.ID)
	}
	g.receives--
	gs.receives--
	if g.receives == 0 && g.running.Len() == 0 {
		gs.wake(g) // to be removed
	}
}
