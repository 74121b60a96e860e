package sim

import (
	"bytes"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// retentionWatch sees the ops that the nodes apply, and checks that retention
// takes nothing that the plan's knobs do not allow. It keeps a copy of each
// record, so that the history has whole logs in the end.
type retentionWatch struct {
	w        *world
	settings op.Overrides
	seen     opPlace // the last op that any node has applied
	logs     map[checker.Partition]*copiedLog
	groups   map[op.GroupID]*watchedGroup
}

// opPlace is the place of an op in the log.
type opPlace struct {
	epoch op.Epoch
	entry op.Number
	index int
}

type copiedLog struct {
	records   []format.Record
	ends      []int64         // the bytes up to the end of each
	settledAt []clock.Instant // by uptime: when all groups had first settled each
	trimmed   op.Sequence
	due       map[op.Sequence]op.LogMillis
}

type watchedGroup struct {
	expired   []uint64        // by partition
	breaks    []checker.Break // if it were deleted now
	members   int
	idleSince op.LogMillis
}

// newRetentionWatch returns nil if the plan has no retention.
func newRetentionWatch(w *world) *retentionWatch {
	p, settings, sum := w.plan, op.Overrides(""), int64(0)
	for i, value := range [...]int64{ // in the order of the settings
		p.Knob("retention_settled"), p.Span("retention_grace").Millis(), p.Span("retention_age").Millis(), p.Knob("retention_bytes"),
		p.Knob("retention_force"), p.Span("dlq_retention").Millis(), p.Span("group_idle").Millis(),
	} {
		settings, sum = settings.With(op.SettingRetentionSettled+op.Setting(i), uint64(value)), sum+value
	}
	if sum == 0 {
		return nil
	}
	return &retentionWatch{w: w, settings: settings, logs: map[checker.Partition]*copiedLog{}, groups: map[op.GroupID]*watchedGroup{}}
}

// configure sets retention up for an incarnation.
func (r *retentionWatch) configure(n *simNode, c *node.Config) {
	if r == nil {
		return
	}
	at, reloads := opPlace{}, 0
	c.Retention = r.settings
	c.OnApplied = func(h *op.Header, o *op.Op, res *machine.Result) {
		if at.index++; at.entry != h.Number || reloads != n.process.Reloads() {
			at, reloads = opPlace{epoch: h.Epoch, entry: h.Number}, n.process.Reloads()
		}
		// A single node whose disk has lost entries goes on with lower numbers.
		if s := r.seen; at.epoch > s.epoch || at.entry > s.entry || at.entry == s.entry && at.index > s.index || !r.w.clustered() && n.serving() {
			r.seen = at
			r.onApplied(n.process.Machine().View(), o, res)
		}
	}
}

func (r *retentionWatch) log(t op.TopicID, p op.PartitionID) *copiedLog {
	key := partition(uint16(t), uint16(p))
	if r.logs[key] == nil {
		r.logs[key] = &copiedLog{due: map[op.Sequence]op.LogMillis{}}
	}
	return r.logs[key]
}

func (r *retentionWatch) fail(format string, args ...any) {
	if !r.w.model.excusesLoss() {
		r.w.fail(PropertyRetention, format, args...)
	}
}

func (r *retentionWatch) onApplied(v machine.View, o *op.Op, res *machine.Result) {
	if a := &res.Append; a.Present {
		r.log(a.Topic, a.Partition).add(o, a)
		r.log(a.Topic, a.Partition).due[a.Sequence] = res.Due
	}
	switch {
	case res.Code != wire.CodeOK:
	case o.Kind == op.KindTrim:
		r.checkTrim(v, o, res.Sequence)
	case o.Kind == op.KindDrop && res.Count > 0:
		r.checkDrop(v, o, res)
	case o.Kind == op.KindGroupDelete && o.Sequence != 0:
		r.checkIdle(v, r.groups[o.Group])
	}
	if o.Kind.Metadata() {
		r.noteGroups(v)
	} else if g, ok := v.Group(o.Group); ok {
		r.noteSettled(v, g.Topic, o.Partition)
	}
}

func (l *copiedLog) add(o *op.Op, a *machine.Append) {
	rec := format.Record{
		Kind: format.RecordKind(a.Kind), Sequence: a.Sequence, ProducerID: a.ProducerID, ProducerSeq: a.ProducerSeq, Timestamp: a.Timestamp, LeaderEpoch: a.LeaderEpoch,
		Key: bytes.Clone(o.Key), Headers: bytes.Clone(o.Headers), Value: bytes.Clone(o.Value),
	}
	if rec.Kind == format.RecordDeadLetter {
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
}

// noteGroups looks at all groups, after an op that may have changed any.
func (r *retentionWatch) noteGroups(v machine.View) {
	meter := *v.Work()
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		x := r.groups[g.ID]
		if x == nil || len(x.expired) != int(g.Partitions) {
			x = &watchedGroup{expired: make([]uint64, g.Partitions)}
			r.groups[g.ID] = x
		}
		if x.members > 0 {
			_, _, x.idleSince = v.Applied()
		}
		x.members, x.breaks = len(g.Members), x.breaks[:0]
		for p := range op.PartitionID(g.Partitions) {
			owner, _ := v.Owner(g.ID, p)
			x.breaks = append(x.breaks, checker.Break{Group: g.Name, Partition: partition(uint16(g.Topic), uint16(p)), Ownership: uint64(owner.Epoch), Fresh: true})
			r.noteSettled(v, g.Topic, p)
		}
	}
	*v.Work() = meter // this is not the node's work
}

// lowestFloor returns how far all groups have settled a partition.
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
}

// isOld reports whether a record is too old at a time, or whether size takes it
// if what follows it counts with so many percent.
func (r *retentionWatch) isOld(l *copiedLog, seq op.Sequence, wall clock.WallMillis, percent int64) bool {
	if int(seq) > len(l.records) {
		return false
	}
	rec, p := &l.records[seq-1], r.w.plan
	since, age, limit := rec.Timestamp, p.Span("retention_age"), p.Knob("retention_bytes")
	if e, err := format.DecodeEnvelope(rec.Envelope); err == nil {
		since, age, limit = max(since, e.Time), p.Span("dlq_retention"), 0
	}
	after := l.ends[len(l.ends)-1] - l.ends[seq-1]
	return age > 0 && since+uint64(age.Millis()) <= uint64(wall) || limit > 0 && after*percent/100 >= limit
}

// mayTake reports whether age or size allow to take a record. The headers of
// segments count, too, and a clock that goes back makes later records older.
func (r *retentionWatch) mayTake(l *copiedLog, seq op.Sequence) bool {
	for ; int(seq) <= len(l.records); seq++ {
		if r.isOld(l, seq, r.w.wallMax, 110) {
			return true
		}
	}
	return false
}

func (r *retentionWatch) checkTrim(v machine.View, o *op.Op, to op.Sequence) {
	l, p := r.log(o.Topic, o.Partition), r.w.plan
	if to <= l.trimmed {
		return
	}
	_, _, now := v.Applied()
	for ; l.trimmed < to; l.trimmed++ {
		if l.due[l.trimmed+1] > now && p.Knob("retention_force") == 0 {
			r.fail("topic %d partition %d loses sequence %d before it is due", o.Topic, o.Partition, l.trimmed+1)
		}
	}
	if o.Topic%2 == 0 {
		r.w.coverage.Reach("sim.dead_letters_trimmed")
	} else {
		r.w.coverage.Reach("sim.trimmed")
	}
	if to == v.LastSeq(o.Topic, o.Partition) {
		r.w.coverage.Reach("sim.emptied")
	}
	settled := p.Knob("retention_settled") != 0 && o.Topic%2 == 1 && int(to) <= len(l.settledAt) && r.w.uptime().Sub(l.settledAt[to-1]) >= p.Span("retention_grace")-rounding
	switch {
	case to > lowestFloor(v, o.Topic, o.Partition):
		r.fail("topic %d partition %d is trimmed up to %d, which a group has not settled", o.Topic, o.Partition, to)
	case !settled && !r.mayTake(l, to):
		r.fail("topic %d partition %d is trimmed up to %d too early", o.Topic, o.Partition, to)
	}
}

func (r *retentionWatch) checkDrop(v machine.View, o *op.Op, res *machine.Result) {
	g, _ := v.Group(o.Group)
	if force := r.w.plan.Knob("retention_force"); force == 0 || !r.mayTake(r.log(o.Topic, o.Partition), res.Sequence) {
		r.fail("group %s loses %d messages of partition %d, up to %d; retention_force is %d", g.Name, res.Count, o.Partition, res.Sequence, force)
	}
	r.w.coverage.Reach("sim.expired")
	if x := r.groups[g.ID]; x != nil {
		x.expired[o.Partition] += res.Count
	}
	h := &r.w.rec.h
	h.Expiries = append(h.Expiries, checker.Expiry{Group: g.Name, Partition: partition(uint16(o.Topic), uint16(o.Partition)), To: uint64(res.Sequence)})
}

func (r *retentionWatch) checkIdle(v machine.View, g *watchedGroup) {
	_, _, now := v.Applied()
	if idle := op.LogMillis(r.w.plan.Span("group_idle").Millis()); idle == 0 || g.members > 0 || now < g.idleSince+idle {
		r.fail("group %s is deleted %d ms after it had a member", g.breaks[0].Group, now-g.idleSince)
	}
	r.w.coverage.Reach("sim.idle_group_deleted")
	for _, b := range g.breaks {
		b.From, b.To = checker.Time(r.w.now), checker.Time(r.w.now)
		r.w.rec.h.Breaks = append(r.w.rec.h.Breaks, b)
	}
}

// expiredOf returns how many messages Drops have taken from a group.
func (r *retentionWatch) expiredOf(g op.GroupID, p uint16) uint64 {
	if r == nil || r.groups[g] == nil {
		return 0
	}
	return r.groups[g].expired[p]
}

// tookAsOld reports whether age or size have taken the message of a topic whose
// content has a number. A group that comes later does not get it.
func (r *retentionWatch) tookAsOld(topic string, message uint64) bool {
	if r == nil {
		return false
	}
	t, _ := r.w.leader.process.Machine().View().TopicByName([]byte(topic))
	for p := range op.PartitionID(t.Partitions) {
		l := r.log(t.ID, p)
		for i := range min(int(l.trimmed), len(l.records)) {
			if number(l.records[i].Value) == message {
				return r.mayTake(l, op.Sequence(i+1))
			}
		}
	}
	return false
}

// restore adds to the final logs of a topic what the answer to a tail skips, as
// far as Trims have taken it.
func (r *retentionWatch) restore(logs []checker.Log, a *inspect.Answer) {
	if r == nil {
		return
	}
	first := append([]uint64(nil), a.Next...)
	for _, p := range a.Partitions {
		first[p]--
	}
	for p := range logs {
		l := &logs[p]
		copied := r.log(op.TopicID(l.Partition.Topic), op.PartitionID(p))
		l.Trimmed = min(uint64(copied.trimmed), uint64(len(copied.records)))
		for i := uint64(len(l.Records)); i < min(first[p]-1, l.Trimmed); i++ {
			r.w.addRecord(l, &copied.records[i])
		}
	}
}
