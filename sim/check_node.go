package sim

import (
	"fmt"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
)

const (
	turnsAtOnceMax = 20_000 // more turns at one instant count as a busy loop
	boundsEvery    = clock.Millisecond
	sampleEvery    = 97 * clock.Millisecond
)

// judge checks a node's durability, invariants and limits while the simulation
// runs. It does not trust the node: the simulated disk says whether bytes are
// durable.
type judge struct {
	blindCheck
	w            *world
	inconclusive []string
	checks       uint64 // acknowledgements that were compared with the disk model

	sampleAt, boundsAt clock.Instant // when the next sample and the next check of memory bounds are due
	turnAt             clock.Instant // the time of the last turn
	turnsAtOnce        int           // how many further turns have run at turnAt

	drained map[op.GroupID]bool // the groups that existed just before the clients left; nil until then
}

// beforeEffects checks that all applied ops are durable: the effects may
// acknowledge any of them.
func (j *judge) beforeEffects(n *simNode, _ []net.Request, _ []disk.Request) {
	if !n.serving() {
		return
	}
	applied, _, _ := n.process.Machine().View().Applied()
	if applied == n.applied {
		return
	}
	n.applied = applied
	j.checks++
	w := n.journal.firstNotDurable(applied)
	if !j.w.Waived(PropertyDurable, "an applied op is durable", j.w.model.ifLiesTo(n)) && w != nil {
		j.w.Fail(PropertyDurable, "op %d was applied and answered; a power loss now may take the write of ops up to %d: %s offset %d, %d bytes",
			applied, w.last, w.path, w.offset, w.bytes)
	}
}

// checkAcknowledged checks that a message is durable on a majority when a
// client gets its acknowledgement.
func (j *judge) checkAcknowledged(m messageKey) {
	j.checks++
	// The response may be for a resent publish, and come long after the commit.
	// So a majority of any applied membership is enough.
	isSafeIn := func(voters *membership.Membership) bool {
		return j.w.onMajority(voters, func(t *journalTracker) bool { return t.isDurable(m) })
	}
	if !slices.ContainsFunc(j.w.members.applied, isSafeIn) {
		j.w.Fail(PropertyDurable,
			"a client was told that message %x is in topic %d partition %d; durable journal writes do not hold it on a majority of the nodes",
			m.identity, m.topic, m.partition)
	}
}

// afterTurn checks that the node is not in a busy loop, and stays within its
// limits on work and memory. It also runs the periodic samples.
func (j *judge) afterTurn(n *simNode) {
	w := j.w
	if w.Now == j.turnAt {
		if j.turnsAtOnce++; j.turnsAtOnce > turnsAtOnceMax {
			j.w.Fail(PropertySpin, "%d turns at one instant", j.turnsAtOnce)
		}
	} else {
		j.turnAt, j.turnsAtOnce = w.Now, 0
	}
	if n.died.known {
		j.compareRecovered(n)
	}
	if err := n.process.Work().Check(); err != nil && n.serving() && !n.stopping {
		j.w.Fail(PropertyWork, "%v", err)
		return
	}
	if w.Now >= j.boundsAt && n.serving() {
		j.boundsAt = w.Now.Add(boundsEvery)
		if err := n.process.Bounds(); err != nil {
			j.w.Fail(PropertyMemory, "%v", err)
			return
		}
	}
	if w.Now >= j.sampleAt && n == w.leader && n.serving() {
		j.sampleAt = w.Now.Add(sampleEvery)
		j.sample()
		n.late.sample()
		w.audit.ask(n)
		w.results.ask(n)
		w.lookups.ask(n)
		n.shadow.checkDirs()
	}
}

// sample checks the invariants of the leader and its state machine, and adds
// the groups' counters to the history.
func (j *judge) sample() {
	m := j.w.leader.process.Machine()
	if err := m.Check(); err != nil {
		j.w.Fail(PropertyInvariant, "%v", err)
		return
	}
	err := j.w.leader.process.Check()
	if !j.w.Waived(PropertyInvariant, "the node is consistent", j.w.leader.health.If(stage.Damaged)) && err != nil {
		j.w.Fail(PropertyInvariant, "%v", err)
		return
	}
	v := m.View()
	j.w.leases.checkRevokes(v)
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		if !j.w.IsPlanned(g.Topic) || j.drained != nil && !j.drained[g.ID] {
			continue
		}
		for p := range g.Partitions {
			c, ok := v.Cursor(g.ID, op.PartitionID(p))
			if !ok {
				continue
			}
			o, _ := v.Owner(g.ID, op.PartitionID(p))
			if c.Quarantined > 0 {
				j.w.Coverage.Reach("sim.quarantined")
			}
			j.w.Rec.History.Counters = append(j.w.Rec.History.Counters, checker.Counters{
				At: checker.Time(j.w.Now), Group: g.Name,
				Partition: checker.Partition{Topic: uint16(g.Topic), Partition: p},
				LastSeq:   uint64(c.LastSeq), Start: c.Start, Floor: uint64(c.Floor), NextFirst: uint64(c.NextFirst),
				Unsettled: c.Unsettled, Delivered: c.Delivered, Dropped: c.Dropped, DLQ: c.DLQ, Quarantined: c.Quarantined,
				Ownership: uint64(o.Epoch), Expired: j.w.retained.expiredOf(g.ID, p),
			})
		}
	}
}

// sampleDrained samples the counters when all messages are settled, before the
// clients leave. It also records which groups exist, and later samples skip all
// others. The reason is that a consumer that was disconnected while its idle
// group expired recreates the group as it leaves, and that new group need not
// be drained.
func (j *judge) sampleDrained() {
	j.sample()
	j.drained = map[op.GroupID]bool{}
	v := j.w.leader.process.Machine().View()
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		j.drained[g.ID] = true
	}
}

// ending saves the node's state, which the next process that serves must
// recover. A process that never served leaves the saved state unchanged. In a
// cluster, replicaWatch compares states instead.
func (j *judge) ending(n *simNode, _ *node.Exit) {
	if n.process == nil || !n.served || j.w.clustered() {
		return
	}
	j.sample()
	applied, _, _ := n.process.Machine().View().Applied()
	if applied != n.process.Applied() {
		n.died = stateAtCrash{} // it dies in the middle of an entry, and no recovered state is comparable
		return
	}
	n.died = stateAtCrash{known: true, applied: applied, digest: n.process.Machine().Digest(), vouched: n.journal.vouched(), recovered: math.MaxUint64}
	n.died.visible = visibleStateOf(n.process.Machine().View())
}

// compareRecovered compares the state of a restarted node with its state at the
// crash. The journal may also contain ops that were synced but not yet applied.
// The states are comparable only if it contains none.
func (j *judge) compareRecovered(n *simNode) {
	applied, _, _ := n.process.Machine().View().Applied()
	d := &n.died
	switch {
	case n.serving():
		if d.recovered < d.applied && !j.w.model.waivesRollback(d) {
			j.w.Fail(PropertyReplay, "op %d was applied before the crash, and the journal vouches for op %d; the restarted node came back to op %d and serves",
				d.applied, d.vouched, d.recovered)
		}
		d.known = false
		n.late.checkFailedAttempts(n)
		n.failures = 0
	case n.process.Following():
		if d.recovered = min(d.recovered, applied); applied != d.applied || d.recovered < d.applied {
			return
		}
		j.w.Coverage.Reach("sim.replay_compared")
		digest := n.process.Machine().Digest()
		visible := visibleStateOf(n.process.Machine().View())
		switch difference := d.visible.difference(visible); {
		case j.w.Waived(PropertyReplay, "a restart has the state that died", j.w.model.IfLoss()):
		case digest != d.digest:
			j.w.Fail(PropertyReplay, "at op %d the state was %x before the crash and is %x after it", applied, d.digest, digest)
		case difference != "":
			j.w.Fail(PropertyReplay, "at op %d a restart has changed the state: %s", applied, difference)
		}
		d.digest, d.visible = digest, visible
	}
}

// visibleState is what the queries of a state machine return about its dead
// letters, deliveries and jobs. It supplements the machine's digest. The digest
// is computed by the code that writes checkpoints, so it cannot detect state
// that checkpoints omit.
type visibleState []visibleRecord

// visibleRecord is one element of a visibleState: a dead letter, or a group's
// delivery or job.
type visibleRecord struct {
	topic     op.TopicID
	group     op.GroupID
	partition op.PartitionID
	sequence  op.Sequence

	letter     machine.DeadLetterState
	delivery   machine.DeliveryView
	job        machine.JobView
	name, text string
	workflow   string
}

func visibleStateOf(v machine.View) (s visibleState) {
	meter := *v.Work()
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		for p := op.PartitionID(0); t.IsTwin && uint16(p) < t.Partitions; p++ {
			for seq := v.FirstSeq(t.ID, p); seq <= v.LastSeq(t.ID, p); seq++ {
				s = append(s, visibleRecord{topic: t.ID, partition: p, sequence: seq, letter: v.DeadLetter(t.ID, p, seq)})
			}
		}
	}
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		for p := range op.PartitionID(g.Partitions) {
			s = s.addMessages(v, &g, p)
		}
	}
	*v.Work() = meter // the check's queries must not count as work of the node
	return s
}

func (s visibleState) addMessages(v machine.View, g *machine.GroupView, p op.PartitionID) visibleState {
	for d, ok := v.NextDelivery(g.ID, p, 0); ok; d, ok = v.NextDelivery(g.ID, p, d.Sequence) {
		s = append(s, visibleRecord{group: g.ID, partition: p, sequence: d.Sequence, delivery: d, text: string(v.NackText(g.ID, p, d.Sequence))})
	}
	if !g.Shared {
		return s
	}
	_, _, now := v.Applied()
	for seq := op.Sequence(1); seq <= v.LastSeq(g.Topic, p); seq++ {
		j, _ := v.Job(g.ID, p, seq, now)
		workflow := describeWorkflow(v, op.Origin{Group: g.ID, Partition: p, Sequence: seq})
		s = append(s, visibleRecord{group: g.ID, partition: p, sequence: seq, job: j, name: v.Names().Of(g.ID, p, seq), workflow: workflow})
	}
	return s
}

// describeWorkflow formats everything that the state machine reports about a
// job's hooks and steps, for comparison.
func describeWorkflow(v machine.View, job op.Origin) string {
	var all []any
	for _, hook := range v.Workflows().HooksOf(job) {
		all = append(all, hook)
	}
	w, exists := v.Workflows().Workflow(job)
	if exists {
		hold, _ := v.Workflows().Hold(job)
		all = append(all, w, v.Workflows().Notes(job), v.Workflows().Replay(job), hold)
	}
	for i := range w.Steps {
		step, _ := v.Workflows().Step(job, i)
		all = append(all, step, slices.Collect(v.Workflows().Children(job, i, 0)))
	}
	return fmt.Sprint(all...)
}

// difference describes the first record in which two states differ, or is "".
func (s visibleState) difference(later visibleState) string {
	for i := range min(len(s), len(later)) {
		if s[i] != later[i] {
			return fmt.Sprintf("%+v has become %+v", s[i], later[i])
		}
	}
	if len(s) != len(later) {
		return fmt.Sprintf("%d dead letters, deliveries and jobs have become %d", len(s), len(later))
	}
	return ""
}
