package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// dispatchWatch judges which job a leader chooses for a shared group, among
// those that the model lets start. It sees a dispatch batch when that is
// proposed. Of what is applied between then and its commit, only acks count.
//
// Whose turn it is, is not replicated. So its counts begin anew with each
// leader epoch, and after a batch that has not started all its jobs.
type dispatchWatch struct {
	overtaken  map[keyPair]bool       // fair: one key has started before the other, which had as many running
	streaks    map[turnScope]streak   // of jobs of one kind
	passedOver map[op.PartitionID]int // starts of other partitions, beside a job of their priority
}

// keyPair is a key that waits, and one that has started.
type keyPair struct{ waits, started string }

// turnScope is where new and due jobs take turns.
type turnScope struct {
	partition op.PartitionID
	priority  wire.Priority
	key       string // with fair
}

// streak is how many jobs of one kind have started in a row, while one of the
// other kind could have.
type streak struct {
	kind   jobKind
	starts int
}

const streakMax = 2

func newDispatchWatch() dispatchWatch {
	return dispatchWatch{map[keyPair]bool{}, map[turnScope]streak{}, map[op.PartitionID]int{}}
}

// opProposed judges a dispatch batch of a log of format 5, step by step, on a
// copy of the model.
func (q *queueWatch) opProposed(n *simNode, o *op.Op, now op.LogMillis) {
	q.checkRetryScope(o)
	g := q.groups[o.Group]
	if o.Kind == op.KindAck && g != nil && g.models != nil {
		g.noteAck(n, o)
	}
	if o.Kind != op.KindDeal || g == nil || g.topic.Version < feature.JobIndex {
		return
	}
	if q.sharedGroup(n, g.topic.Name, g.name) != nil {
		g.checkExpiry(o)
	}
	if q.w.Waived(PropertyPriority, "the dispatcher chooses by its rules", n.health.If(stage.Unreadable|stage.LowMemory), q.ifElsewhere(n)) {
		g.choices = newDispatchWatch()
		return
	}
	v := n.process.Machine().View()
	meter := *v.Work()
	trial := g.clone()
	trial.expectAcks(n)
	g.judgeDeal(trial, v, o, now, func(jobs []jobStart) []jobStart { return withoutWithheld(n, g.id, jobs) })
	*v.Work() = meter // this is not the node's work
}

// judgeDeal tries a batch on a copy of the group. offered leaves out the jobs
// that the leader may withhold.
func (g *queueGroup) judgeDeal(trial *queueGroup, v machine.View, o *op.Op, now op.LogMillis, offered func([]jobStart) []jobStart) {
	trial.beginDeal(o)
	for k := range o.Steps() {
		if s := o.Step(k); g.isPending(&s) {
			trial.judgePending(&s, offered(trial.knownStartable(v, now)))
			g.choices = newDispatchWatch()
			break // only such steps follow
		} else if s.Action == op.ActionLease {
			chosen := trial.models[s.Partition].start(int(s.Sequence) - 1)
			g.choices.judge(chosen, offered(trial.rivals(v, chosen, now)), trial.running())
			chosen.model.jobs[chosen.i].state = jobInFlight
			trial.noteStart(chosen.model.message(chosen.i), now)
		} else if s.Action == op.ActionTooLate {
			break // its end frees a name or room, which only the next batch can use
		} else if s.Action == op.ActionSkip {
			trial.models[s.Partition].jobs[s.Sequence-1].state = jobSettled
			g.choices = newDispatchWatch()
		}
	}
}

// lookAheadMax is how many ops may be pending for a leader to count on the acks
// among them.
const lookAheadMax = 64

// proposedAck is an ack that a leader has proposed.
type proposedAck struct {
	epoch    op.Epoch
	place    machine.JobPlace
	delivery op.DeliveryID
}

func (g *queueGroup) noteAck(n *simNode, o *op.Op) {
	_, epoch, _ := n.process.Machine().View().Applied()
	// Twice as many, because a deposed leader may propose some too.
	g.acks = append(g.acks[max(0, len(g.acks)-2*lookAheadMax):], proposedAck{epoch, machine.JobPlace{Partition: o.Partition, Sequence: o.Sequence}, o.Delivery})
}

// expectAcks ends, in a copy of a group, the leases whose acks are pending.
// They free no name and no room in max_unsettled before they are applied.
func (g *queueGroup) expectAcks(n *simNode) {
	if n.process.Pending()-1 > lookAheadMax { // one is the batch itself
		return
	}
	_, epoch, _ := n.process.Machine().View().Applied()
	for _, a := range g.acks {
		if a.epoch != epoch || int(a.place.Partition) >= len(g.models) {
			continue
		}
		jobs, i := g.models[a.place.Partition].jobs, uint64(a.place.Sequence-1)
		if i < uint64(len(jobs)) && jobs[i].state == jobInFlight && jobs[i].delivery == a.delivery {
			jobs[i].state, jobs[i].acked = jobDying, true
			if g.keyed {
				n.w.Coverage.Reach("sim.lease_behind_ack")
			}
		}
	}
}

// isPending reports whether a step names a job that is not published yet.
func (g *queueGroup) isPending(s *op.Step) bool {
	return int(s.Sequence) > len(g.models[s.Partition].jobs)
}

// judgePending checks that the job of a pending publish overtakes none.
func (g *queueGroup) judgePending(s *op.Step, startable []jobStart) {
	g.models[s.Partition].w.Coverage.Reach("sim.lease_behind_publish")
	for _, r := range startable {
		r.model.fail(PropertyStarvation, r.i, "it could start, and job %d of partition %d does, which is not published yet", s.Sequence, s.Partition)
	}
}

// rivals returns the jobs that could start in place of the chosen one.
func (g *queueGroup) rivals(v machine.View, chosen jobStart, now op.LogMillis) (jobs []jobStart) {
	ordered := chosen.model.key(chosen.i) != ""
	if ordered && !chosen.model.isFirstOfKey(chosen.i) {
		return nil // a key run takes no turn
	}
	return slices.DeleteFunc(g.knownStartable(v, now), func(s jobStart) bool {
		return s.model == chosen.model && (s.i == chosen.i || ordered && s.key() == chosen.key())
	})
}

// knownStartable returns the jobs that could start, and that the leader must
// know of. A key that may have saved up for a job starts that one first, so its
// other jobs are left out.
func (g *queueGroup) knownStartable(v machine.View, now op.LogMillis) (jobs []jobStart) {
	_, dearest := g.dearest(func(*jobModel, int) bool { return true })
	for _, m := range g.models {
		if m.w.Waived(PropertyPriority, "the dispatcher knows all jobs", m.ifLags()) {
			continue
		}
		for _, s := range m.startable(now, v.Downtime()) {
			maySave := dearest[s.key()] > 1 && g.keyRate(s.key()).Starts != 0
			if !maySave && m.ifCannotDefer(v, op.Sequence(s.i+1), now) == "" {
				jobs = append(jobs, s)
			}
		}
	}
	return jobs
}

// isFirstOfKey reports whether no earlier job of a key is in flight.
func (m *jobModel) isFirstOfKey(i int) bool {
	for k := range i {
		if m.jobs[k].state == jobInFlight && m.key(k) == m.key(i) {
			return false
		}
	}
	return true
}

// judge checks one start against the rules 2 to 4 of the dispatcher.
func (d *dispatchWatch) judge(chosen jobStart, rivals []jobStart, running runningJobs) {
	m := chosen.model
	m.checkHeld(chosen.i)
	for _, r := range rivals {
		if r.priority() > chosen.priority() {
			m.fail(PropertyPriority, chosen.i, "it starts with the priority %v, and %v could with %v", chosen.priority(), r, r.priority())
			return
		}
		if r.priority() < chosen.priority() && r.model == m && r.i < chosen.i {
			m.w.Coverage.Reach("sim.priority_overtook")
		}
	}
	rivals = slices.DeleteFunc(rivals, func(r jobStart) bool { return r.priority() < chosen.priority() })

	scope := turnScope{partition: m.partition, priority: chosen.priority()}
	if m.group.setting(op.SettingFair) != 0 {
		// Shares by cost depend on all that this leader has seen. The tests of
		// the machine measure them.
		if m.group.setting(op.SettingFairByCost) == 0 {
			d.checkShares(chosen, rivals, running)
		}
		scope.key = chosen.key()
		rivals = slices.DeleteFunc(rivals, func(r jobStart) bool { return r.key() != chosen.key() })
	} else {
		d.checkPartitions(chosen, rivals)
	}
	d.checkTurns(scope, chosen, slices.DeleteFunc(rivals, func(r jobStart) bool { return r.model != m }))
}

// checkHeld checks that with delay_holds_key no job overtakes a delayed one.
func (m *jobModel) checkHeld(i int) {
	if m.key(i) == "" || m.jobs[i].state != jobFresh || m.group.setting(op.SettingDelayHoldsKey) == 0 {
		return
	}
	for k := range i {
		if m.jobs[k].state == jobFresh && m.key(k) == m.key(i) && !m.w.Waived(checker.PropertyKeyOrder, "a delayed job holds its key", m.ifLags()) {
			m.fail(checker.PropertyKeyOrder, i, "it starts before the delayed job %d, which holds its key", k+1)
		}
	}
}

// checkShares checks the bound of fair. No key starts a job while one with
// fewer running jobs could. Beside one with as many it starts at most one,
// unless it has run out of jobs in between.
func (d *dispatchWatch) checkShares(chosen jobStart, rivals []jobStart, running runningJobs) {
	m, key := chosen.model, chosen.key()
	d.forgetKey(func(p keyPair) bool { return p.waits == key || p.started == key && m.mayLag })
	var overtaken []keyPair
	for _, r := range rivals {
		pair := keyPair{r.key(), key}
		switch theirs, own := running.byKey[r.key()], running.byKey[key]; {
		case r.key() == key:
		case theirs < own:
			m.fail(PropertyFairShare, chosen.i, "it starts beside %d running jobs of its key %q, and %v could beside %d of %q", own, key, r, theirs, r.key())
			return
		case theirs > own:
			m.w.Coverage.Reach("sim.fair_overtook")
		case d.overtaken[pair]:
			m.fail(PropertyFairShare, chosen.i, "its key %q starts a second job before %v of %q, which has as many running", key, r, r.key())
			return
		default:
			overtaken = append(overtaken, pair)
		}
	}
	for _, pair := range overtaken {
		d.overtaken[pair] = true
	}
}

func (d *dispatchWatch) forgetKey(matches func(keyPair) bool) {
	for p := range d.overtaken { // order-free: each on its own
		if matches(p) {
			delete(d.overtaken, p)
		}
	}
}

// forgetIdleKeys forgets the keys that have run out of jobs. They come back as
// new ones.
func (d *dispatchWatch) forgetIdleKeys(g *queueGroup) {
	if len(d.overtaken) == 0 {
		return
	}
	busy := map[string]bool{}
	for _, m := range g.models {
		for i := range m.jobs {
			if state := m.jobs[i].state; state < jobDying && op.Sequence(i+1) < m.next {
				busy[m.message(i).key] = true
			}
		}
	}
	d.forgetKey(func(p keyPair) bool { return !busy[p.waits] || !busy[p.started] })
}

// checkPartitions checks that the partitions take turns.
func (d *dispatchWatch) checkPartitions(chosen jobStart, rivals []jobStart) {
	models := chosen.model.group.models
	for _, m := range models {
		k := slices.IndexFunc(rivals, func(r jobStart) bool { return r.model == m })
		if k < 0 || m == chosen.model {
			delete(d.passedOver, m.partition)
			continue
		}
		if d.passedOver[m.partition]++; d.passedOver[m.partition] > len(models) {
			m.fail(PropertyStarvation, rivals[k].i, "it could start, and other partitions start %d jobs in a row", d.passedOver[m.partition])
		}
	}
}

// checkTurns checks that new and due jobs take turns, and that new ones start
// in the order of the log.
func (d *dispatchWatch) checkTurns(scope turnScope, chosen jobStart, rivals []jobStart) {
	m, s := chosen.model, d.streaks[scope]
	delete(d.streaks, scope)
	if chosen.kind == kindEither {
		return
	}
	if k := slices.IndexFunc(rivals, func(r jobStart) bool { return r.kind == kindNew && r.i < chosen.i }); k >= 0 && chosen.kind == kindNew {
		m.fail(PropertyStarvation, chosen.i, "it starts before the older %v", rivals[k])
	}
	k := slices.IndexFunc(rivals, func(r jobStart) bool { return r.kind != kindEither && r.kind != chosen.kind })
	if k < 0 {
		return
	}
	m.w.Coverage.Reach("sim.kinds_took_turns")
	if s.kind != chosen.kind {
		s = streak{kind: chosen.kind}
	}
	if s.starts++; s.starts > streakMax {
		m.fail(PropertyStarvation, rivals[k].i, "it is %v and could start, and %d %v jobs start in a row", rivals[k].kind, s.starts, s.kind)
	}
	d.streaks[scope] = s
}
