package sim

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// retentionWatch follows the applied ops, and checks that retention removes
// only what the settings in force allow. It keeps a copy of each record, so
// that the final history has complete logs.
type retentionWatch struct {
	blindCheck
	w      *world
	rules  retentionRules
	ops    firstApplied
	logs   map[checker.Partition]*copiedLog
	groups map[op.GroupID]*watchedGroup
}

type copiedLog struct {
	topic      op.TopicID
	generation op.Generation
	records    []format.Record
	ends       []int64                       // for each record, the partition's size in bytes up to its end
	appliedAt  []clock.Instant               // for each record, when the first node applied it
	settledAt  []clock.Instant               // for each record, the uptime at which all groups had first settled it
	spentAt    map[op.Sequence]clock.Instant // for each redriven or purged dead letter, the uptime at which it became that
	partition  op.PartitionID
	trimmed    op.Sequence
	due        map[op.Sequence]op.LogMillis
	gaps       copiedGaps
}

type watchedGroup struct {
	scope
	expired   []uint64        // by partition: how many messages Drop ops have taken from the group
	breaks    []checker.Break // the history entries that would record the group's deletion at this moment
	members   int
	away      int // how many partitions have an owner that may still resume
	idleSince op.LogMillis
}

// newRetentionWatch returns nil if the plan has no retention, no queue, and no
// redrive or purge.
func newRetentionWatch(w *world) *retentionWatch {
	spends := slices.ContainsFunc(w.Plan.Events, func(e plan.Event) bool { return e.Kind.Name == "redrive" || e.Kind.Name == "purge" })
	if !stage.EverSets(w.Plan, retentionArgs...) && len(w.Queues) == 0 && !spends {
		return nil
	}
	return &retentionWatch{w: w, rules: newRetentionRules(w),
		logs: map[checker.Partition]*copiedLog{}, groups: map[op.GroupID]*watchedGroup{}}
}

func (r *retentionWatch) started(n *simNode) { r.ops.restarted(n) }

// opApplied checks each op once, when the first node applies it.
func (r *retentionWatch) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	if r.ops.isNew(n, h) {
		r.onApplied(n.process.Machine().View(), o, res)
	}
}

func (r *retentionWatch) log(t op.TopicID, p op.PartitionID) *copiedLog {
	key := stage.Partition(uint16(t), uint16(p))
	if r.logs[key] == nil {
		r.logs[key] = &copiedLog{topic: t, partition: p, spentAt: map[op.Sequence]clock.Instant{}, due: map[op.Sequence]op.LogMillis{}}
	}
	return r.logs[key]
}

func (r *retentionWatch) fail(format string, args ...any) {
	if !r.w.Waived(PropertyRetention, "nothing goes early", r.w.model.IfLoss()) {
		r.w.Fail(PropertyRetention, format, args...)
	}
}

func (r *retentionWatch) onApplied(v machine.View, o *op.Op, res *machine.Result) {
	if id, ok := reusedID(v, o, res); ok {
		r.forgetTopic(id)
	}
	if o.Kind == op.KindErase {
		r.followErasure(v, o, res)
		return
	}
	if o.Kind == op.KindTrim && o.Partition >= op.ResultsPartition { // other checks detect an early trim of these internal partitions
		if res.Sequence > 0 && o.Partition == op.ResultsPartition {
			r.w.Coverage.Reach("sim.results_trimmed")
		}
		return
	}
	if a := &res.Append; a.Present && !o.HasResult {
		r.log(a.Topic, a.Partition).add(o, a, r.w.Now)
		r.log(a.Topic, a.Partition).generation = v.Generation(a.Topic)
		due := res.Due
		if due != 0 {
			due += v.Delays().Downtime()
		}
		r.log(a.Topic, a.Partition).due[a.Sequence] = due
	}
	// A publish with the option IfRunning may cancel a whole workflow tree, in
	// any queue and partition.
	hasIfRunning := o.Kind == op.KindPublish && joboption.IfRunning.In(o.Headers) != nil
	endsNamedJob := o.Replace || o.Kind == op.KindPublish && len(o.Name) > 0 && len(v.Workflows().Affected()) > 0
	switch {
	case res.Code != wire.CodeOK:
	case o.Kind == op.KindCancel || endsNamedJob || hasIfRunning:
		r.freeDelays(v, o.Topic)
	case o.Kind == op.KindRetry && o.OnlyState == wire.JobDelayed:
		_, _, now := v.Applied()
		for i := range o.Jobs() {
			due := r.log(o.Topic, o.Partition).due
			due[o.JobAt(i)] = min(due[o.JobAt(i)], now+v.Delays().Downtime())
		}
	case res.Gap.Last > 0:
		r.checkSegment(v, o, res.Gap)
	case o.HasHoles():
		r.checkHoles(v, o, res.Sequence)
	case o.Kind == op.KindTrim:
		r.checkTrim(v, o, res.Sequence)
	case o.Kind == op.KindDrop && res.Count > 0:
		r.checkDrop(v, o, res)
	case o.Kind == op.KindGroupDelete && o.MembershipEpoch != 0:
		r.checkIdle(v, r.groups[o.Group])
	default:
		r.rules.onApplied(v, o, res)
	}
	if o.Kind == op.KindRedrive || o.Kind == op.KindPurge || o.Kind == op.KindCancel || len(o.Workflow) > 0 || hasIfRunning {
		r.noteSpent(v)
	}
	if topic, to := givenUpTo(v, o, res); to > 0 {
		r.freeDelaysTo(v, r.log(topic, o.Partition), to)
	}
	if o.Kind.Metadata() || hasIfRunning || len(o.Workflow) > 0 && (res.Cancelled || len(v.Workflows().Affected()) > 0) {
		r.noteGroups(v)
	} else if o.Kind == op.KindDeal { // it may skip messages of any partition
		g, _ := v.Group(o.Group)
		for p := range op.PartitionID(g.Partitions) {
			r.noteSettled(v, g.Topic, p)
		}
	} else if t, _ := v.Topic(o.Topic); endsNamedJob { // it may cancel a job of any partition
		for p := range op.PartitionID(t.Partitions) {
			r.noteSettled(v, t.ID, p)
		}
	} else if g, ok := v.Group(o.Group); ok {
		r.noteSettled(v, g.Topic, o.Partition)
	}
}

// reusedID reports whether o has created a topic that reuses the id of a
// deleted topic, and returns that id.
func reusedID(v machine.View, o *op.Op, res *machine.Result) (op.TopicID, bool) {
	makes := o.Kind == op.KindTopicCreate || o.Kind == op.KindConfigure
	return res.TopicID, makes && res.Code == wire.CodeOK && res.Created == machine.CreatedNew && v.Generation(res.TopicID) != 0
}

// forgetTopic forgets the records and settings of the deleted topic that had
// the given id.
func (r *retentionWatch) forgetTopic(id op.TopicID) {
	for key, l := range r.logs { // order-free: each entry is deleted independently
		if l.topic.Source() == id {
			delete(r.logs, key)
		}
	}
	delete(r.rules.own, scope{topic: id})
}

func (l *copiedLog) add(o *op.Op, a *machine.Append, now clock.Instant) {
	rec := format.Record{
		Kind: format.RecordKind(a.Kind), Sequence: a.Sequence, ProducerID: a.ProducerID,
		ProducerSeq: a.ProducerSeq, Timestamp: a.Timestamp, LeaderEpoch: a.LeaderEpoch, Priority: o.Priority,
		Key: bytes.Clone(o.Key), Headers: bytes.Clone(o.Headers), Value: bytes.Clone(o.Value),
	}
	if rec.Kind == format.RecordDeadLetter || o.Variant == op.VariantFailedGroup {
		rec.Envelope = bytes.Clone(o.Envelope)
	}
	before, end := min(int(a.Sequence-1), len(l.records)), int64(rec.Size())
	if before > 0 {
		end += l.ends[before-1]
	}
	if a.First {
		end += format.SegmentHeaderSize
	}
	l.records, l.ends = append(l.records[:before], rec), append(l.ends[:before], end)
	l.appliedAt = append(l.appliedAt[:before], now)
}

// noteGroups refreshes the watch's record of all groups, after an op that may
// have changed any of them.
func (r *retentionWatch) noteGroups(v machine.View) {
	meter := *v.Work()
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		x := r.groups[g.ID]
		if x == nil || len(x.expired) != int(g.Partitions) {
			x = &watchedGroup{expired: make([]uint64, g.Partitions)}
			r.groups[g.ID] = x
			r.noteStart(v, &g)
		}
		if x.members > 0 {
			_, _, x.idleSince = v.Applied()
		}
		x.scope, x.members, x.breaks = scope{g.Topic, g.ID}, len(g.Members), x.breaks[:0]
		x.away = g.Away
		for p := range op.PartitionID(g.Partitions) {
			owner, _ := v.Owner(g.ID, p)
			x.breaks = append(x.breaks, checker.Break{Group: g.Name, Partition: stage.Partition(uint16(g.Topic), uint16(p)),
				Ownership: uint64(owner.Epoch), Fresh: true})
			r.noteSettled(v, g.Topic, p)
		}
	}
	*v.Work() = meter // the check's queries must not count as work of the node
}

// lowestFloor returns the sequence up to which all groups have settled every
// message of a partition.
func lowestFloor(v machine.View, t op.TopicID, p op.PartitionID) op.Sequence {
	floor := v.LastSeq(t, p)
	for _, g := range v.Readers(t) {
		c, _ := v.Cursor(g, p)
		floor = min(floor, c.Floor)
	}
	return floor
}

func (r *retentionWatch) noteSettled(v machine.View, t op.TopicID, p op.PartitionID) {
	for l, floor := r.log(t, p), int(lowestFloor(v, t, p)); len(l.settledAt) < floor; {
		l.settledAt = append(l.settledAt, r.w.uptime())
	}
	r.noteSettledAlone(v, t, p)
}

// isOld reports whether retention by age or by size may remove the record seq.
// Its age is measured at the time wall. For the size limit, the later records
// count with percent of their size, which gives the check a tolerance.
func (r *retentionWatch) isOld(l *copiedLog, seq op.Sequence, wall clock.WallMillis, percent int64) bool {
	if int(seq) > len(l.records) {
		return false
	}
	rec := &l.records[seq-1]
	since := rec.Timestamp
	if e, err := format.DecodeEnvelope(rec.Envelope); err == nil {
		since = max(since, e.Time)
	}
	age, limit := r.rules.limits(l.topic)
	after := l.ends[len(l.ends)-1] - l.ends[seq-1]
	if percent < 100 && limit > 0 { // a gap may have appeared since the leader measured the size
		after -= l.bytesInGaps(seq)
	}
	return age > 0 && since+age <= uint64(wall) || limit > 0 && after*percent/100 >= limit
}

// mayTake reports whether retention by age or by size may have removed the
// record seq. It allows 10 % of tolerance in size, because segment headers
// count too. It also accepts that any later record is old enough, because a
// clock that steps back makes later records look older.
func (r *retentionWatch) mayTake(l *copiedLog, seq op.Sequence) bool {
	for ; int(seq) <= len(l.records); seq++ {
		if r.isOld(l, seq, r.w.wallMax, 110) || r.mayBeKnownLongEnough(l, seq) {
			return true
		}
	}
	return false
}

// mayBeKnownLongEnough reports whether retention may remove a dead letter that
// it cannot read. It does so once the leader has known of the dead letter for
// the whole retention age. The leader's clock may run twice as fast as the
// world's.
func (r *retentionWatch) mayBeKnownLongEnough(l *copiedLog, seq op.Sequence) bool {
	age, _ := r.rules.limits(l.topic)
	known := l.topic%2 == 0 && age > 0 && uint64(2*r.w.Now.Sub(l.appliedAt[seq-1]).Millis()) >= age
	return known && r.w.Waived(PropertyRetention, "a dead letter goes by its own age", r.w.model.IfDamage())
}

// noteSpent notes the dead letters that have been redriven or purged by now.
func (r *retentionWatch) noteSpent(v machine.View) {
	for _, l := range r.logs { // order-free: each log is updated independently
		for seq := l.trimmed + 1; l.topic.IsTwin() && int(seq) <= len(l.records); seq++ {
			state := v.DeadLetter(l.topic, l.partition, seq)
			if _, known := l.spentAt[seq]; !known && (state == machine.DeadLetterRedriven || state == machine.DeadLetterPurged) {
				l.spentAt[seq] = r.w.uptime()
			}
		}
	}
}

// isSpent reports whether a record is a dead letter that was redriven or purged
// at least the grace period ago.
func (r *retentionWatch) isSpent(l *copiedLog, seq op.Sequence) bool {
	at, known := l.spentAt[seq]
	return known && r.w.uptime().Sub(at) >= r.rules.grace(l.topic)-stage.Rounding
}

// goesAsSettled reports whether a record may be removed because it is settled:
// by retention_settled, or as a spent dead letter.
func (r *retentionWatch) goesAsSettled(l *copiedLog, seq op.Sequence) bool {
	return r.isSpent(l, seq) || r.rules.takesSettled(l.topic) && int(seq) <= len(l.settledAt) &&
		r.w.uptime().Sub(l.settledAt[seq-1]) >= r.rules.grace(l.topic)-stage.Rounding
}

// freeDelays is called after a cancel. It clears the due time of each delayed
// job of the topic that all groups have settled, because retention need not
// keep that job until it is due.
func (r *retentionWatch) freeDelays(v machine.View, id op.TopicID) {
	t, _ := v.Topic(id)
	_, _, now := v.Applied()
	for p := range op.PartitionID(t.Partitions) {
		l := r.log(id, p)
		for seq := l.trimmed + 1; seq <= v.LastSeq(id, p); seq++ {
			waits := func(g op.GroupID) bool { return !v.Settled(g, p, seq) }
			if l.due[seq] > now+v.Delays().Downtime() && !slices.ContainsFunc(v.Readers(id), waits) {
				l.due[seq] = 0
			}
		}
	}
}

// freeDelaysTo clears the future due times of the records up to the sequence
// to. It is called after a purge, an expiry or a reset, after which retention
// need not keep those records until they are due.
func (r *retentionWatch) freeDelaysTo(v machine.View, l *copiedLog, to op.Sequence) {
	_, _, now := v.Applied()
	for seq := l.trimmed + 1; seq <= to; seq++ {
		if l.due[seq] > now+v.Delays().Downtime() {
			r.w.Coverage.Reach("sim.delays_given_up")
			l.due[seq] = 0
		}
	}
}

// isYoungByDelay reports whether a delayed record is too young to be removed by
// age, which counts from its due time. Only the size limit may remove it.
func (r *retentionWatch) isYoungByDelay(l *copiedLog, seq op.Sequence, now op.LogMillis) bool {
	age, _ := r.rules.limits(l.topic)
	return l.due[seq] != 0 && l.due[seq]+op.LogMillis(age) > now
}

// checkDueAge checks that no delayed message up to a sequence is removed by age
// too early.
func (r *retentionWatch) checkDueAge(v machine.View, l *copiedLog, to op.Sequence) {
	_, _, now := v.Applied()
	for seq := l.trimmed + 1; seq <= to; seq++ {
		if !l.isGone(seq) && r.isYoungByDelay(l, seq, now+v.Delays().Downtime()) && !r.goesAsSettled(l, seq) && !r.isOld(l, seq, 0, 110) {
			r.fail("topic %d loses sequence %d at log time %d, and it is due at %d", l.topic, seq, now, l.due[seq])
		}
	}
}

func (r *retentionWatch) checkTrim(v machine.View, o *op.Op, to op.Sequence) {
	l := r.log(o.Topic, o.Partition)
	if to <= l.trimmed {
		return
	}
	_, _, now := v.Applied()
	r.checkDueAge(v, l, to)
	for ; l.trimmed < to; l.trimmed++ {
		if seq := l.trimmed + 1; o.Topic.IsTwin() && !l.isGone(seq) && !r.isSpent(l, seq) && !r.mayTake(l, seq) {
			r.fail("topic %d partition %d loses the dead letter %d too early", o.Topic, o.Partition, seq)
		}
		if l.due[l.trimmed+1] > now+v.Delays().Downtime() && !r.rules.forced(o.Topic) {
			r.fail("topic %d partition %d loses sequence %d before it is due", o.Topic, o.Partition, l.trimmed+1)
		}
	}
	if o.Topic%2 == 0 {
		r.w.Coverage.Reach("sim.dead_letters_trimmed")
	} else {
		r.w.Coverage.Reach("sim.trimmed")
	}
	if to == v.LastSeq(o.Topic, o.Partition) {
		r.w.Coverage.Reach("sim.emptied")
	}
	for l.gaps.taken[to] { // this record was already checked when it became part of a gap
		to--
	}
	settled := r.goesAsSettled(l, to)
	r.rules.seeTrim(o.Topic, settled)
	switch {
	case to > lowestFloor(v, o.Topic, o.Partition):
		r.fail("topic %d partition %d is trimmed up to %d, which a group has not settled", o.Topic, o.Partition, to)
	case !settled && !r.mayTake(l, to):
		r.fail("topic %d partition %d is trimmed up to %d too early", o.Topic, o.Partition, to)
	}
}

func (r *retentionWatch) checkDrop(v machine.View, o *op.Op, res *machine.Result) {
	g, _ := v.Group(o.Group)
	if r.w.actors.IsPurging(g.Name) {
		return
	}
	if force := r.rules.forced(o.Topic); !force || !r.mayTake(r.log(o.Topic, o.Partition), res.Sequence) {
		r.fail("group %s loses %d messages of partition %d, up to %d; retention_force is %t", g.Name, res.Count, o.Partition, res.Sequence, force)
	}
	r.checkDueAge(v, r.log(o.Topic, o.Partition), res.Sequence)
	r.w.Coverage.Reach("sim.expired")
	r.rules.seen(sourceScope(o.Topic), op.SettingRetentionForce)
	if x := r.groups[g.ID]; x != nil {
		x.expired[o.Partition] += res.Count
	}
	h := &r.w.Rec.History
	h.Expiries = append(h.Expiries, checker.Expiry{Group: g.Name, Partition: stage.Partition(uint16(o.Topic), uint16(o.Partition)), To: uint64(res.Sequence)})
}

func (r *retentionWatch) checkIdle(v machine.View, g *watchedGroup) {
	_, _, now := v.Applied()
	if idle := op.LogMillis(r.rules.in(g.scope, op.SettingGroupIdle)); idle == 0 || g.members > 0 || now < g.idleSince+idle {
		r.fail("group %s is deleted %d ms after it had a member", g.breaks[0].Group, now-g.idleSince)
	}
	if g.away > 0 {
		r.fail("group %s is deleted while a member may resume", g.breaks[0].Group)
	}
	r.w.Coverage.Reach("sim.idle_group_deleted")
	r.rules.seen(g.scope, op.SettingGroupIdle)
	for _, b := range g.breaks {
		b.From, b.To = checker.Time(r.w.Now), checker.Time(r.w.Now)
		r.w.Rec.History.Breaks = append(r.w.Rec.History.Breaks, b)
	}
}

// expiredOf returns how many messages of partition p the group g has lost to
// retention_force.
func (r *retentionWatch) expiredOf(g op.GroupID, p uint16) uint64 {
	if r == nil || r.groups[g] == nil {
		return 0
	}
	return r.groups[g].expired[p]
}

// tookAsOld reports whether retention by age or by size has removed a message,
// so that a group that is created later does not get it. The message is
// identified by its topic and by the number in its value.
func (r *retentionWatch) tookAsOld(topic string, message uint64) bool {
	if r == nil {
		return false
	}
	t, _ := r.w.leader.process.Machine().View().TopicByName([]byte(topic))
	for p := range op.PartitionID(t.Partitions) {
		l := r.log(t.ID, p)
		for i := range l.records {
			if l.isGone(op.Sequence(i+1)) && stage.Number(l.records[i].Value) == message {
				return r.mayTake(l, op.Sequence(i+1))
			}
		}
	}
	return false
}

// restore fills in the records that reading the final log l has skipped because
// retention had removed them. It appends the watch's copies, stopping short of
// the sequence before.
func (r *retentionWatch) restore(l *checker.Log, before uint64) {
	if r == nil {
		return
	}
	copied := r.log(op.TopicID(l.Partition.Topic), op.PartitionID(l.Partition.Partition))
	l.Trimmed = min(uint64(copied.trimmed), uint64(len(copied.records)))
	end := min(before-1, uint64(len(copied.records)))
	for i := uint64(len(l.Records)); i < end && copied.isGone(op.Sequence(i+1)); i++ {
		r.w.addRecord(l, &copied.records[i])
		l.Records[len(l.Records)-1].InGap = copied.gaps.taken[op.Sequence(i+1)]
	}
}

// awaitSpace waits until retention has removed everything that it may remove
// now, and all nodes have deleted the files. It returns false if the run has
// ended.
func (r *retentionWatch) awaitSpace() bool {
	if r == nil || r.w.Waived(PropertySpace, "retention takes what it may", r.w.model.ifRolledBack(), waiver.When(!r.w.clustered(), r.w.model.IfDamage())) {
		return true
	}
	w := r.w
	if !w.replicas.converge() {
		return false
	}
	wall, reason := w.leader.clock.Read().Wall, ""
	logTime := w.leader.late.delayTime(w.leader.process.Machine().View())
	end := w.Now.Add(clock.Minute + 2*r.rules.longestGrace + 2*w.Plan.Span("checkpoint_every"))
	for !w.Stopped && w.Now < end {
		if reason = r.kept(wall, logTime); reason == "" {
			return true
		}
		w.runUntil(w.Now.Add(200*clock.Millisecond), func() bool { return false })
	}
	w.Fail(PropertySpace, "%s", reason)
	return false
}

// kept describes a record or a file that retention should have removed by the
// given times. It returns "" if there is none.
func (r *retentionWatch) kept(wall clock.WallMillis, logTime op.LogMillis) string {
	w := r.w
	if !w.leader.serving() {
		return "no node serves"
	}
	v, wall := w.leader.process.Machine().View(), min(wall, w.leader.clock.Read().Wall)
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		for p := range op.PartitionID(t.Partitions) {
			first := v.FirstSeq(t.ID, p)
			isInTime := r.rules.grace(t.ID) <= r.rules.longestGrace // awaitSpace does not wait for the default
			isPinned := v.Workflows().PinnedIn(t.ID, p, op.Gap{First: first, Last: first}) != 0
			if _, isSpent := r.log(t.ID, p).spentAt[first]; isSpent && first <= lowestFloor(v, t.ID, p) && isInTime && !isPinned {
				return fmt.Sprintf("%s partition %d still has the spent dead letter %d", t.Name, p, first)
			}
		}
		if age, size := r.rules.limits(t.ID); age == 0 && size == 0 && !r.rules.takesSettled(t.ID) {
			continue // without a rule nothing is removed, not even a file
		}
		settled := r.rules.takesSettled(t.ID) && len(v.Readers(t.ID)) > 0
		for p := range op.PartitionID(t.Partitions) {
			first, at := v.FirstSeq(t.ID, p), wall
			if r.isYoungByDelay(r.log(t.ID, p), first, logTime) {
				at = 0 // only the size limit can remove this record
			}
			if first <= min(lowestFloor(v, t.ID, p), v.Retention().DueTo(t.ID, p)) && (settled || r.isOld(r.log(t.ID, p), first, at, 80)) {
				return fmt.Sprintf("%s partition %d still has sequence %d", t.Name, p, first)
			}
			if file := r.keptFile(format.PartitionDirOf(t.ID, t.Generation, p)+"/", first, v.LastSeq(t.ID, p)); file != "" {
				return fmt.Sprintf("%s, though the partition begins at %d", file, first)
			}
			if file := r.fileInGap(format.PartitionDirOf(t.ID, t.Generation, p)+"/", r.log(t.ID, p)); file != "" {
				return file
			}
		}
	}
	return ""
}

// keptFile describes a segment in dir, on any node, that should have been
// deleted because all its records are below first. It returns "" if there is
// none.
func (r *retentionWatch) keptFile(dir string, first, last op.Sequence) string {
	bases := func(n *simNode) (list []op.Sequence) {
		for _, path := range n.files(dir) {
			if base, _, ok := format.ParseSegmentName(strings.TrimPrefix(path, dir)); ok {
				list = append(list, base)
			}
		}
		return list
	}
	needed := op.Sequence(0)
	for _, base := range append(bases(r.w.leader), last+1) {
		if base <= first {
			needed = max(needed, base)
		}
	}
	for _, n := range r.w.nodes {
		if own := bases(n); len(own) > 0 && slices.Min(own) < needed && !r.w.Waived(PropertySpace, "no trimmed segment stays", r.w.model.ifSpoiled(n)) {
			return fmt.Sprintf("%s keeps segment %s%d", n.net.Name(), dir, slices.Min(own))
		}
	}
	return ""
}

// isTrimmedBefore reports whether retention has removed the record just before
// the segment at path.
func (r *retentionWatch) isTrimmedBefore(path string) bool {
	if r == nil {
		return false
	}
	for p, log := range r.logs { // order-free: any match gives the same result
		if name, ok := strings.CutPrefix(path, format.PartitionDirOf(log.topic, log.generation, op.PartitionID(p.Partition))+"/"); ok {
			if base, _, _ := format.ParseSegmentName(name); base <= log.trimmed+1 || log.gaps.whole.Has(base-1) {
				return true
			}
		}
	}
	return false
}
