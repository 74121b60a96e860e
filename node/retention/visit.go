package retention

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// A search reads records, so it is repeated only when the age or the size has
// grown by one part in slackShare, or the age by slackMax.
const (
	slackShare = 16
	slackMax   = 5 * clock.Minute
)

// rule is the retention settings of a topic or dead-letter topic.
type rule struct {
	settled, force bool
	grace          clock.Duration
	millis, bytes  uint64
}

// removes reports whether the rule ever removes a message.
func (r rule) removes() bool { return r.settled || r.millis != 0 || r.bytes != 0 }

// topic is what earlier rounds have found out under one rule.
type topic struct {
	rule
	partitions map[op.PartitionID]partition // those that are not empty
	warned     bool                         // by Host.WarnKept
}

type partition struct {
	old      op.Sequence   // up to here the records are too old, or beyond the size
	kept     op.Sequence   // the first record that a search has found too young
	keptTime uint64        // its time; Unix ms
	searchAt clock.Instant // no search for age before
	appended uint64        // bytes, at the last search for size

	seen   op.Sequence   // the partition had the records up to here
	seenAt clock.Reading // then; the wall clock is not before their timestamps

	settled   op.Sequence // every group had settled up to here
	settledAt clock.Instant

	held    bool       // the rule would take more: see Holder
	slowest op.GroupID // the one with the lowest floor
	gaps    gapMemory
	erasure *erasure // nil unless one is under way
}

// visit is the work on one partition.
type visit struct {
	partition
	begun bool
	part  op.PartitionID
	aged  op.Sequence // the due times up to here are old enough
	aging bool        // aged may still rise
	high  op.Sequence // the search: nothing above is old
	group op.GroupID  // the walk: the last one, 0 for none
	floor op.Sequence // the lowest so far

	reached op.Sequence // the lowest that a group has not read, so far
	behind  op.GroupID  // that group
	trimmed bool        // the Trim was proposed, if there is one
	erasing bool        // the erasure has a further step in this round
	erased  bool        // it has proposed to remove records
	walked  bool        // beginGaps was called, if it is to be
	walk    gapWalk

	proposed op.Sequence // with a TrimMax: how far the Trims of this visit go
}

func (p *Planner) ruleOf(id op.TopicID) rule {
	r := rule{force: p.setting(id, op.SettingRetentionForce) != 0}
	if id%2 == 0 { // a dead-letter topic
		r.millis = p.setting(id, op.SettingDeadLetterRetention)
		return r
	}
	r.settled = p.setting(id, op.SettingRetentionSettled) != 0
	r.grace = clock.Duration(p.setting(id, op.SettingRetentionGrace)) * clock.Millisecond
	r.millis, r.bytes = p.setting(id, op.SettingRetentionMillis), p.setting(id, op.SettingRetentionBytes)
	return r
}

// continueTopic takes one step in the round's topic.
func (p *Planner) continueTopic() {
	r, v := &p.round, &p.round.visit
	key, current := partitionKey{topic: r.topic}, p.ruleOf(r.topic)
	if r.hidden != nil {
		key.part, current = r.hidden.ID, p.ruleOfHidden(r.topic, r.hidden)
	}
	t := p.topics[key]
	// An erasure also takes what an earlier rule has removed.
	if _, ok := p.view.Topic(r.topic); !ok || !current.removes() && !p.erasures.active {
		delete(p.topics, key)
		r.left, *v = 0, visit{}
		return
	}
	if t == nil || t.rule != current {
		t, *v = &topic{rule: current, partitions: map[op.PartitionID]partition{}}, visit{}
		p.topics[key] = t
	}
	r.ruled = true
	p.prompt.wanted = p.prompt.wanted || r.hidden == nil && t.isPrompt()
	switch {
	case !v.begun:
		p.beginVisit(t)
	case v.aging:
		p.passDueTimes(t)
	case v.old < v.high:
		p.search(t)
	case v.erasing:
		p.continueErasure(t)
	case v.trimmed && !v.walked:
		v.walked = true
		if !r.goesByAge() && !v.erased && t.removes() {
			p.beginGaps()
		}
	case r.goesByAge():
		if !p.trimSome() {
			p.trim(t)
		}
	case !v.trimmed:
		if !p.nextReader(t) {
			p.trim(t)
		}
	default:
		p.continueGaps(t)
	}
	if v.walked && v.walk.step == gapNone {
		t.partitions[v.part] = v.partition
		r.left, *v = r.left-1, visit{}
	}
}

// beginVisit begins with the next partition, and decides whether to search.
func (p *Planner) beginVisit(t *topic) {
	r, v := &p.round, &p.round.visit
	part := op.PartitionID(r.left - 1)
	if r.hidden != nil {
		part = r.hidden.ID
	}
	log, _ := p.view.Partition(r.topic, part)
	trimmed := p.view.FirstSeq(r.topic, part) - 1
	if trimmed == log.LastSeq {
		delete(t.partitions, part)
		r.left--
		return
	}
	*v = visit{partition: t.partitions[part], begun: true, part: part, floor: log.LastSeq, reached: log.LastSeq + 1}
	v.slowest = 0
	v.old = max(v.old, trimmed)
	if v.old > trimmed && !t.force {
		return // a group still needs what the last search has found
	}
	if v.seen <= v.old {
		v.seen, v.seenAt = log.LastSeq, p.now
		v.seenAt.Wall = max(p.now.Wall, clock.WallMillis(log.LastTimestamp))
	}
	// The times of messages never fall, but those of dead letters do if the
	// clock is set back. So a removed letter says nothing about the later ones.
	if r.topic.IsTwin() && p.view.NextKept(r.topic, part, v.kept) != v.kept {
		v.keptTime = 0
	}
	if t.millis > 0 && p.now.Mono >= v.searchAt && v.keptTime+t.millis <= uint64(p.now.Wall) {
		v.high, v.searchAt = log.LastSeq, p.now.Mono.Add(min(clock.Duration(t.millis/slackShare)*clock.Millisecond, slackMax))
	}
	appended := log.Bytes + uint64(log.LastSeq)*format.RecordHeaderSize
	if t.bytes > 0 && appended > v.appended+t.bytes/slackShare && uint64(p.host.Store().Bytes(r.topic, part)) > t.bytes {
		v.high, v.appended = log.LastSeq, appended
	}
	v.aged, v.aging = v.old, t.millis > 0 && v.old < v.high
}

// passDueTimes takes one step in the search for the first delayed message whose
// due time is too recent for removal by age. Due times are not ordered, so the
// binary search cannot find it.
func (p *Planner) passDueTimes(t *topic) {
	r, v := &p.round, &p.round.visit
	since := int64(p.host.LogTime()) - int64(t.millis)
	next, found := p.view.NextDueAfter(r.topic, v.part, v.aged+1, v.high, since)
	v.aged = next - 1
	v.aging = !found && v.aged < v.high
	// If the last record is old, none has to be read.
	if log, _ := p.view.Partition(r.topic, v.part); r.topic%2 == 1 && log.LastTimestamp+t.millis <= uint64(p.now.Wall) {
		v.old = v.aged
	}
}

// search takes one step of the binary search. An unreadable record is kept
// until a later one is found to be old, or until this leader has known of it
// for long enough.
func (p *Planner) search(t *topic) {
	r, v, store := &p.round, &p.round.visit, p.host.Store()
	middle := v.high - (v.high-v.old)/2
	if gap, ok := p.view.GapSet(r.topic, v.part).Find(middle); ok {
		if gap.Last >= v.high {
			v.high = gap.First - 1
			return
		}
		middle = gap.Last + 1
	}
	rec, status := store.ReadFor(segment.ForChange, r.topic, v.part, middle)
	after := int64(0)
	if status == segment.Hit && t.bytes > 0 {
		after = store.BytesAfter(r.topic, v.part, &rec)
	}
	mayBeOld := t.millis > 0 && middle <= v.aged
	switch {
	case after == segment.Moved: // the next step reads it again
	case status == segment.Pending:
		r.reading = true
	case status != segment.Hit && mayBeOld && middle <= v.seen && p.hasPassed(t.millis, v.seenAt):
		v.old = middle
	case status != segment.Hit:
		v.high, v.keptTime, v.appended = middle-1, 0, 0
	case mayBeOld && timeOf(&rec)+t.millis <= uint64(p.now.Wall),
		t.bytes > 0 && uint64(after) >= t.bytes:
		v.old = middle
	default:
		v.high, v.kept, v.keptTime = middle-1, middle, timeOf(&rec)
	}
}

// hasPassed reports whether both clocks have gone on by millis. The wall clock
// alone may have been wrong at first.
func (p *Planner) hasPassed(millis uint64, since clock.Reading) bool {
	return uint64(p.now.Mono.Sub(since.Mono).Millis()) >= millis && uint64(since.Wall)+millis <= uint64(p.now.Wall)
}

// timeOf returns when a record came into its partition. The timestamp of a dead
// letter is that of its message.
func timeOf(rec *format.Record) uint64 {
	if rec.Kind != format.RecordDeadLetter {
		return rec.Timestamp
	}
	e, _ := format.DecodeEnvelope(rec.Envelope)
	return max(e.Time, rec.Timestamp)
}

// readerAfter returns the group of the round's topic that follows another one.
func (p *Planner) readerAfter(group op.GroupID) (op.GroupID, bool) {
	if p.round.goesByPin() {
		return pinReader, group == 0
	}
	readers := p.view.Readers(p.round.topic)
	at, found := slices.BinarySearch(readers, group)
	if found {
		at++
	}
	if at == len(readers) {
		return 0, false
	}
	return readers[at], true
}

// nextReader visits the next group of the topic, if there is one.
func (p *Planner) nextReader(t *topic) bool {
	r, v := &p.round, &p.round.visit
	group, ok := p.readerAfter(v.group)
	if !ok {
		return false
	}
	v.group = group
	if r.goesByPin() {
		if live, ok := r.hidden.Pin(p.view, r.topic, 1); ok {
			v.floor = min(v.floor, live.First-1)
		}
		return true
	}
	c, _ := p.view.Cursor(v.group, v.part)
	if t.force && c.Floor < v.old && p.propose(op.Op{Kind: op.KindDrop, Topic: r.topic, Partition: v.part, Group: v.group, Sequence: v.old}) {
		c.Floor = v.old
	}
	if c.Floor < v.floor {
		v.floor = c.Floor
		v.slowest = group
	}
	if c.NextFirst < v.reached {
		v.reached = c.NextFirst
		v.behind = group
	}
	return true
}

// trim proposes to remove the first records, if the rule takes any.
func (p *Planner) trim(t *topic) {
	r, v := &p.round, &p.round.visit
	trimmed := p.view.FirstSeq(r.topic, v.part) - 1
	due := p.view.DueTo(r.topic, v.part) // later messages are kept for a group that may still be created
	if t.force {
		due = max(due, v.old)
	}
	v.floor = min(v.floor, due)
	if pinned := p.view.PinnedIn(r.topic, v.part, op.Gap{First: 1, Last: v.floor}); pinned != 0 {
		v.floor = pinned - 1
	}
	v.trimmed = true
	p.beginErasure()
	// Age does not look past a message that is not due.
	v.held = t.settled && v.group != 0 || v.old > v.floor || t.millis > 0 && v.old == due
	to := max(trimmed, min(v.old, v.floor))
	if !t.settled || v.group == 0 {
		v.settled = 0
	} else {
		v.settled = min(v.settled, v.floor)
		if p.now.Mono.Sub(v.settledAt) >= t.grace {
			to = max(to, v.settled)
		}
		if v.settled <= to { // the grace of the next ones begins
			v.settled, v.settledAt = v.floor, p.now.Mono
		}
	}
	if o := p.newTrim(r.topic, v.part, to); to > trimmed || o.Cut > 0 {
		p.propose(o)
	} else if o.Cause == op.CauseSeal && !t.warned && !r.goesByPin() && p.isWorthWarning() {
		t.warned = p.host.WarnKept(r.topic)
	}
}

// warnShare is the part of a whole segment from which a partition is worth a
// warning.
const warnShare = 64

func (p *Planner) isWorthWarning() bool {
	return p.host.Store().Bytes(p.round.topic, p.round.visit.part) >= int64(p.view.Settings().SegmentMaxBytes)/warnShare
}

// newTrim returns the op that removes the records up to a sequence.
func (p *Planner) newTrim(id op.TopicID, part op.PartitionID, to op.Sequence) op.Op {
	cut, seal := p.host.Store().PlanCut(id, part, to)
	o := op.Op{Kind: op.KindTrim, Topic: id, Partition: part, Sequence: to, Cut: cut}
	if seal {
		o.Cause = op.CauseSeal
	}
	return o
}
