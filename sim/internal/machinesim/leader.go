// Package machinesim is the small simulator, which drives the state machine
// alone, without disk, network or sessions. It turns each action of a plan into
// the ops that a leader would propose, and applies them immediately. The models
// of package sim check the results.
package machinesim

import (
	"cmp"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// never is a log time that no run reaches. It is earlier than the due time that
// the state machine uses for a wait without a deadline.
const never op.LogMillis = 1 << 42

// Models are the reference models that check a Leader's dispatch batches and
// applied ops.
type Models interface {
	// Planned is called for each dispatch batch before it is applied. A batch
	// without steps means that no job could start.
	Planned(deal *op.Op, now op.LogMillis)
	Applied(*op.Header, *op.Op, *machine.Result)
}

// Leader stands in for everything around the state machine: the leader's
// sessions and dispatcher, the clients and the operators.
type Leader struct {
	*stage.Stage
	view    machine.View
	machine *machine.Machine
	models  Models
	queues  []*op.Configuration

	rand     *prng.Rand // seeded by the current action's event
	rival    func()     // an action that overtakes the next op, or nil
	inRival  bool
	header   op.Header
	delivery op.DeliveryID
	plan     machine.Plan
	jobs     []*job              // of the queues that exist, oldest first
	answers  []op.WorkflowChange // an answer op for each question that was ever asked
	byPlace  map[op.Origin]*job
	// idleUntil has, for each group without a job to start, the time at which
	// its timer wakes it. apply deletes a group's entry if a real node would
	// wake the group for that op.
	idleUntil map[op.GroupID]op.LogMillis
}

// job is the Leader's record of a stored job, with the delivery ids that its
// workers would have.
type job struct {
	op.Origin
	written    actor.ChunkRun
	topic      op.TopicID
	tag        uint64 // a random number that pick hashes
	record     op.Op
	source     *job // for a dead letter in a dead-letter queue: the job that died
	letter     machine.Append
	deliveries [2]op.DeliveryID // the last two deliveries, newest first
	wakes      wakes
}

// New returns the leader of an empty machine.
func New(s *stage.Stage, m *machine.Machine, models Models, queues []*op.Configuration) *Leader {
	return &Leader{Stage: s, view: m.View(), machine: m, models: models, queues: queues, rand: prng.New(s.Plan.Seed),
		byPlace: map[op.Origin]*job{}, idleUntil: map[op.GroupID]op.LogMillis{}}
}

func (l *Leader) now() op.LogMillis { return 1 + op.LogMillis(clock.Duration(l.Now).Millis()) }

func (l *Leader) wall() uint64 { return uint64(l.TrueWall()) + uint64(l.view.Delays().Downtime()) }

func (l *Leader) skipTo(t op.LogMillis) {
	l.Now = max(l.Now, clock.Instant(clock.Duration(t-1)*clock.Millisecond))
}

// apply runs the pending rival action, if any. It then applies the proposed op
// in a log entry of its own, and passes the result to the models.
func (l *Leader) apply(proposed op.Op) (res machine.Result) {
	if rival := l.rival; rival != nil {
		l.rival, l.inRival = nil, true
		rival()
	}
	var o op.Op
	if _, err := o.Decode(proposed.Append(nil)); err != nil {
		panic("an op does not decode: " + proposed.Kind.String())
	}
	l.header.Number++
	l.header.LogTime = l.now()
	buckets := l.bucketsOf(&o)
	l.machine.Apply(&l.header, &o, &res)
	l.followCosts(&o, &res, buckets)

	if a := res.Append; a.Present && a.Partition < op.ResultsPartition && !a.Topic.IsTwin() {
		j := &job{Origin: op.Origin{Group: l.view.Readers(a.Topic)[0], Partition: a.Partition, Sequence: a.Sequence}, topic: a.Topic, tag: l.rand.Uint64()}
		j.record = op.Op{Flags: o.Flags & op.FlagKey, Key: o.Key, Value: o.Value, Headers: o.Headers, Priority: o.Priority, Timestamp: a.Timestamp}
		l.jobs, l.byPlace[j.Origin] = append(l.jobs, j), j
		delete(l.idleUntil, j.Group)
	}
	delete(l.idleUntil, o.Group)
	for _, affected := range l.view.Workflows().Affected() {
		delete(l.idleUntil, affected.Job.Group)
	}
	if res.Workflow.Suspended || res.Cancelled {
		delete(l.idleUntil, o.WorkflowChange().Job.Group)
	}
	if o.Kind.Metadata() {
		clear(l.idleUntil)
	}
	l.models.Applied(&l.header, &o, &res)
	return res
}

// change applies workflow change c. o is either a publish that carries the
// change, or the zero op.
func (l *Leader) change(c op.WorkflowChange, o op.Op) machine.Result {
	c.Timestamp, c.Cluster = l.wall(), wire.ClusterTag(l.ClusterID)
	o.Kind, o.Workflow = cmp.Or(o.Kind, op.KindWorkflow), c.Append(nil)
	return l.apply(o)
}

// dispatch leases ready jobs of group g to a single receive. most limits their
// number.
func (l *Leader) dispatch(g machine.GroupView, most int) {
	for more := true; more && !l.Stopped; {
		deal := op.Op{Kind: op.KindDeal, Group: g.ID, Timestamp: l.wall()}
		l.addIndexSteps(g, &deal)
		leases := 0
		if deal.Steps() == 0 {
			leases = l.addStarts(g, &deal, most)
		}
		deal.Delivery = l.delivery + 1
		l.delivery += op.DeliveryID(deal.Steps())
		l.models.Planned(&deal, l.now())
		if deal.Steps() == 0 {
			l.checkFreeWakes(g)
			at, _ := l.plan.Wake()
			l.idleUntil[g.ID] = min(at, never)
			return
		}
		if until := l.idleUntil[g.ID]; leases > 0 && l.now() < until {
			l.Fail(actor.PropertyWakeUp, "%s can start %+v at %d, and nothing wakes it before %d", g.Name, deal.Step(0), l.now(), until)
		}
		hadRival := l.rival != nil
		if res := l.apply(deal); res.Count == 0 && !res.Dead && !hadRival {
			l.Fail(actor.PropertyWakeUp, "%s plans %+v, and that has no effect", g.Name, deal.Step(0))
		}
		for i := range deal.Steps() {
			s := deal.Step(i)
			if d, _ := l.view.Delivery(g.ID, s.Partition, s.Sequence); d.Delivery == deal.Delivery+op.DeliveryID(i) && s.Action == op.ActionLease {
				j := l.jobAt(g.ID, s.Partition, s.Sequence)
				j.deliveries = [2]op.DeliveryID{d.Delivery, j.deliveries[0]}
			}
		}
		more = leases == 0
	}
}

func (l *Leader) jobAt(g op.GroupID, p op.PartitionID, seq op.Sequence) *job {
	return l.byPlace[op.Origin{Group: g, Partition: p, Sequence: seq}]
}

func (l *Leader) addIndexSteps(g machine.GroupView, deal *op.Op) {
	for p := range op.PartitionID(g.Partitions) {
		q := l.view.Queue(g.ID, p)
		if !q.LacksIndex() {
			continue
		}
		if step, ok := q.PlainStep(); ok {
			deal.AppendStep(step)
			continue
		}
		for seq := range q.Unindexed(false, l.now()) {
			record := &l.jobAt(g.ID, p, seq).record
			deal.AppendStep(q.IndexStep(seq, record.Key, record.Priority))
		}
	}
}

func (l *Leader) addStarts(g machine.GroupView, deal *op.Op, most int) (leases int) {
	for !l.plan.Begin(l.view, g.ID, l.now(), false) { // each call does a limited amount of work
	}
	receive := op.ReceiveID(l.rand.Uint64())
	next, ok := l.plan.Next()
	for ok && leases < most {
		q, record := l.view.Queue(g.ID, next.Partition), &l.jobAt(g.ID, next.Partition, next.Sequence).record
		delayed, _ := l.view.Delays().NotDue(g.Topic, next.Partition, next.Sequence, l.now(), 1)
		step := op.Step{Partition: next.Partition, Sequence: next.Sequence}
		price := uint32(joboption.PriceIn(record.Headers))
		ok = false
		switch {
		case next.Unreached && delayed > 0, q.IsOnHold(next.Sequence):
			step.Action = op.ActionDefer
			l.plan.Pass()
		case l.isTooLate(g.ID, next):
			step.Action = op.ActionTooLate
			l.plan.Pass()
		case !l.plan.Afford(price, op.LogMillis(joboption.ExpiresIn(record.Headers, record.Timestamp, l.wall()))):
			next, ok = l.plan.Next()
			continue
		case l.view.Workflows().Notes(op.Origin{Group: g.ID, Partition: next.Partition, Sequence: next.Sequence}).NeedsNewerWorker && l.rand.Bool(50):
			step.Action = op.ActionPostpone // as if only older workers were waiting
			l.plan.Take()
		default:
			step.Receive, step.LeaseMillis, step.Retries = receive, leaseMillis, uint64(joboption.RetriesIn(record.Headers))
			step.Price = price
			if l.view.History().Keeps(g.ID) {
				deal.History = appendStart(deal.History, deal.Steps(), joboption.Task.In(record.Headers))
			}
			leases++
			l.plan.Take()
			if receive%2 == 0 { // half of the receives ask for several jobs of the same key
				next, ok = l.plan.NextOfKey()
			}
		}
		deal.AppendStep(step)
		if !ok || l.isTooLate(g.ID, next) {
			next, ok = l.plan.Next()
		}
	}
	return leases
}

func (l *Leader) isTooLate(g op.GroupID, planned machine.PlannedJob) bool {
	j := l.jobAt(g, planned.Partition, planned.Sequence)
	latest, expires := joboption.LatestStart(j.record.Headers, j.record.Timestamp)
	return expires && l.wall() > latest && l.entry(j).Attempts == 0 && j.source == nil
}

// appendStart appends the encoding of a history.Start to b, with only its step
// and task set. It encodes by hand, because that type is internal to the node.
func appendStart(b []byte, step int, task []byte) []byte {
	b = append(binary.AppendUvarint(b, uint64(step)), 0, 0, 0, byte(len(task)))
	return append(append(b, task...), 0, 0)
}

func (l *Leader) entry(j *job) machine.DeliveryView {
	d, _ := l.view.Delivery(j.Group, j.Partition, j.Sequence)
	return d
}

func (l *Leader) lookUp(j *job) machine.JobView {
	view, _ := l.view.Job(j.Group, j.Partition, j.Sequence, l.now())
	return view
}

func (j *job) receipt(kind op.Kind, delivery op.DeliveryID) op.Op {
	return op.Op{Kind: kind, Group: j.Group, Partition: j.Partition, Sequence: j.Sequence, Delivery: delivery}
}

func (l *Leader) expire() {
	for _, j := range l.jobs {
		if view := l.lookUp(j); view.State == wire.JobRunning && view.Due <= l.now() {
			l.apply(j.receipt(op.KindExpire, j.deliveries[0]))
		}
	}
}

func (l *Leader) bury() {
	for _, j := range l.jobs {
		if d := l.entry(j); d.State == machine.DeliveryDead {
			l.deadLetter(j, d.Delivery, op.CauseAttempts)
		}
	}
}

func (l *Leader) deadLetter(j *job, delivery op.DeliveryID, cause uint8) {
	o := j.record
	o.Kind, o.Cause, o.Delivery = op.KindDeadLetter, cause, delivery
	o.Topic, o.Group, o.Partition, o.Sequence = j.topic, j.Group, j.Partition, j.Sequence
	t, _ := l.view.Topic(j.topic)
	target, hasTarget := l.view.DefaultGroup(t.DeadLetterTopic)
	if hasTarget {
		o.Flags |= op.FlagTarget
		o.Target, o.TargetPartition, o.Timestamp = target.Topic, j.Partition%op.PartitionID(target.Partitions), l.wall()
		if len(o.Key) > 0 {
			o.TargetPartition = op.PartitionID(wire.Partition(o.Key, target.Partitions))
		}
	}
	if a := l.apply(o).Append; a.Present {
		j.letter = a
		if hasTarget {
			l.jobAt(target.ID, a.Partition, a.Sequence).source = j
		}
	}
}

// sweep does the cleanup that is due after jobs have ended, and publishes the
// hooks that are due.
func (l *Leader) sweep() {
	l.machine.Sweep()
	if due, ok := l.view.Workflows().NextSweep(); ok && due <= l.now() {
		l.change(op.WorkflowChange{Action: op.WorkflowSweep}, op.Op{})
	}
	for id, ok := l.view.Workflows().NextWaitingHook(workflows.HookID{}); ok; id, ok = l.view.Workflows().NextWaitingHook(id) {
		if h, exists := l.view.Workflows().Hook(id); exists && h.Phase == workflows.HookDue {
			l.storeHook(h, l.byPlace[h.Ended])
		}
	}
}

func (l *Leader) storeHook(h workflows.HookView, j *job) {
	c, text := op.WorkflowChange{Action: op.WorkflowHook, Job: h.Ended, HookEnd: h.On}, joboption.OnCancel.In(j.record.Headers)
	if h.On == wire.JobDead {
		text = joboption.OnDead.In(j.record.Headers)
	}
	if text == nil {
		l.change(c, op.Op{})
		return
	}
	hook, _ := joboption.ParseHook(string(text))
	source, _ := l.view.Topic(j.topic)
	target, _ := l.view.TopicByName([]byte(cmp.Or(hook.Queue, source.Name)))
	id := l.view.JobID(l.view.JobTag(j.topic, wire.ClusterTag(l.ClusterID)), j.topic, j.Partition, j.Sequence)
	ended := joboption.Ended{Job: id.String(), Queue: source.Name, State: h.On.String(), Reason: h.Reason.String()}
	c.HookQueue = target.Serial
	l.change(c, op.Op{Kind: op.KindPublish, Topic: target.ID, Timestamp: l.wall(), Value: j.record.Value, Headers: hook.Headers(ended, j.record.Headers)})
}

// nextDeadline returns the next log time at which a job, a group's timer or a
// sweep is due. It returns the current time if there is none.
func (l *Leader) nextDeadline() op.LogMillis {
	next := never
	consider := func(t op.LogMillis) {
		if t > l.now() {
			next = min(next, t)
		}
	}
	for _, j := range l.jobs {
		consider(l.lookUp(j).Due)
		consider(l.idleUntil[j.Group])
	}
	if due, ok := l.view.Workflows().NextSweep(); ok && !l.Quiesced { // not while draining: sweeps of dead workflows never stop
		consider(due)
	}
	if next == never {
		return l.now()
	}
	return next
}
