package retention

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// The binary search for removable records reads from disk. So it is repeated
// only after 1/slackShare of the age limit has passed (at most slackMax), or
// after 1/slackShare of the size limit has been appended.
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

// topic is a topic's retention rule, and what earlier rounds have found out
// about its partitions under that rule.
type topic struct {
	rule
	partitions map[op.PartitionID]partition // only the partitions that are not empty
	warned     bool                         // Host.WarnKept has warned the operator about this topic
}

type partition struct {
	old      op.Sequence   // the records up to this sequence exceed the age limit or the size limit
	kept     op.Sequence   // the first record that a search has found too young
	keptTime uint64        // the time of the record kept, in Unix ms
	searchAt clock.Instant // the earliest time for the next search by age
	appended uint64        // total bytes appended to the partition, as of the last search by size

	seen   op.Sequence   // the partition's last sequence at seenAt; gives unreadable records a minimum age
	seenAt clock.Reading // when seen was recorded; Wall is at least the timestamp of that record

	settled   op.Sequence // every group had settled up to this sequence at settledAt
	settledAt clock.Instant

	held    bool       // retention may be blocked by a message that must be kept, see Holder
	slowest op.GroupID // the group with the lowest ack floor
	gaps    gapMemory
	erasure *erasure // nil unless an erasure of the partition is in progress
}

// visit is the state of a round's work on one partition.
type visit struct {
	partition
	begun bool
	part  op.PartitionID
	aged  op.Sequence // the due times up to this sequence are old enough for removal by age
	aging bool        // due times are still being checked, so aged may rise
	high  op.Sequence // upper bound of the binary search: no record above it is removable
	group op.GroupID  // the last group that nextReader has visited, 0 for none
	floor op.Sequence // the lowest ack floor of the groups visited so far

	reached op.Sequence // the lowest sequence that one of the groups visited so far has not read
	behind  op.GroupID  // the group that has read least
	trimmed bool        // the trim step is done, whether or not it proposed a Trim
	erasing bool        // the partition's erasure has more steps in this round
	erased  bool        // the erasure has found records to remove in this visit
	walked  bool        // the walk over the segments has been started or skipped
	walk    gapWalk

	proposed op.Sequence // the last sequence that trimSome has proposed to trim in this visit
}

func (p *Planner) ruleOf(id op.TopicID) rule {
	r := rule{force: p.setting(id, op.SettingRetentionForce) != 0}
	r.grace = clock.Duration(p.setting(id, op.SettingRetentionGrace)) * clock.Millisecond
	if id%2 == 0 { // a dead-letter topic
		r.millis = p.setting(id, op.SettingDeadLetterRetention)
		return r
	}
	r.settled = p.setting(id, op.SettingRetentionSettled) != 0
	r.millis, r.bytes = p.setting(id, op.SettingRetentionMillis), p.setting(id, op.SettingRetentionBytes)
	return r
}

// takesSpent reports whether the round is visiting dead letters of which some
// are redriven or purged. Those go like settled messages, whatever the rule.
func (r *round) takesSpent() bool { return r.hasSpent && r.hidden == nil }

// continueTopic takes one step in the round's topic.
func (p *Planner) continueTopic() {
	r, v := &p.round, &p.round.visit
	key, current := partitionKey{topic: r.topic}, p.ruleOf(r.topic)
	if r.hidden != nil {
		key.part, current = r.hidden.ID, p.ruleOfHidden(r.topic, r.hidden)
	}
	t := p.topics[key]
	// A topic without a rule is still visited during an erasure, because its
	// files may contain records that an earlier rule removed.
	if _, ok := p.view.Topic(r.topic); !ok || !current.removes() && !r.takesSpent() && !p.erasures.active {
		delete(p.topics, key)
		r.left, *v = 0, visit{}
		return
	}
	if t == nil || t.rule != current {
		// The findings of earlier rounds are valid only for the rule under
		// which they were made.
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
		// If the erasure has just proposed holes or a gap, the walk would plan
		// with segments that are about to change. A topic without a rule is
		// visited only for its erasure.
		if !r.goesByAge() && !v.erased && t.removes() {
			p.beginGaps()
		}
	case r.goesByAge():
		// No group reads this hidden partition, so there is no ack floor to
		// find before the Trim.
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

// beginVisit begins the visit of the topic's next partition, and decides
// whether to search it for records beyond the age or size limit.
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
		return // a group still needs the records that the last search found, so a new search would gain nothing
	}
	// v.seen advances only once all records up to it are removable. If it
	// advanced in every round, an unreadable record would never reach the age
	// limit.
	if v.seen <= v.old {
		v.seen, v.seenAt = log.LastSeq, p.now
		v.seenAt.Wall = max(p.now.Wall, clock.WallMillis(log.LastTimestamp))
	}
	// The timestamps of messages never decrease, but those of dead letters do
	// if the clock is set back. So once the dead letter at v.kept is removed,
	// its time says nothing about the later ones.
	if r.topic.IsTwin() && p.view.Retention().NextKept(r.topic, part, v.kept) != v.kept {
		v.keptTime = 0
	}
	// Messages expire in sequence order. So a search by age finds nothing new
	// while the record that stopped the last search is still too young.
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
	next, found := p.view.Retention().NextDueAfter(r.topic, v.part, v.aged+1, v.high, since)
	v.aged = next - 1
	v.aging = !found && v.aged < v.high
	// If even the partition's last record has expired, all earlier ones have
	// too, and the binary search need not read any. That is not true of a
	// dead-letter topic (even id), whose times may decrease.
	if log, _ := p.view.Partition(r.topic, v.part); r.topic%2 == 1 && log.LastTimestamp+t.millis <= uint64(p.now.Wall) {
		v.old = v.aged
	}
}

// search takes one step of the binary search for the last record that exceeds
// the age or size limit. An unreadable record is kept until a later record is
// found to be removable, or until this leader has known of it for the whole
// retention period.
func (p *Planner) search(t *topic) {
	r, v, store := &p.round, &p.round.visit, p.host.Store()
	// Round up, so that middle is above v.old and the search makes progress.
	middle := v.high - (v.high-v.old)/2
	if gap, ok := p.view.Retention().GapSet(r.topic, v.part).Find(middle); ok {
		// The records in a gap cannot be read. Probe the first record after the
		// gap, or search below the gap if it reaches the upper bound.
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
	case after == segment.Moved: // the record's offset has changed; the next step reads it again
	case status == segment.Pending:
		r.reading = true
	case status != segment.Hit && mayBeOld && middle <= v.seen && p.hasPassed(t.millis, v.seenAt):
		v.old = middle
	case status != segment.Hit:
		// The record is unreadable, so it is kept and the search continues
		// below it. Clearing keptTime and appended lets a later round search
		// again.
		v.high, v.keptTime, v.appended = middle-1, 0, 0
	case mayBeOld && timeOf(&rec)+t.millis <= uint64(p.now.Wall),
		t.bytes > 0 && uint64(after) >= t.bytes:
		v.old = middle
	default:
		v.high, v.kept, v.keptTime = middle-1, middle, timeOf(&rec)
	}
}

// hasPassed reports whether millis have passed after since on both the
// monotonic clock and the wall clock. The wall clock alone is not enough,
// because it may have been wrong at the earlier reading.
func (p *Planner) hasPassed(millis uint64, since clock.Reading) bool {
	return uint64(p.now.Mono.Sub(since.Mono).Millis()) >= millis && uint64(since.Wall)+millis <= uint64(p.now.Wall)
}

// timeOf returns when a record was added to its partition, in Unix ms. A dead
// letter has the timestamp of the original message, so its time is taken from
// its envelope.
func timeOf(rec *format.Record) uint64 {
	if rec.Kind != format.RecordDeadLetter {
		return rec.Timestamp
	}
	e, _ := format.DecodeEnvelope(rec.Envelope)
	return max(e.Time, rec.Timestamp)
}

// readerAfter returns the next group of the round's topic after group, in order
// of id, or false if there is none. Pass 0 to get the first group.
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

// nextReader takes the cursor of the topic's next group into account for the
// visit. With retention_force it proposes a Drop if the group blocks removal.
// It returns false if no group is left.
func (p *Planner) nextReader(t *topic) bool {
	r, v := &p.round, &p.round.visit
	group, ok := p.readerAfter(v.group)
	if !ok {
		return false
	}
	v.group = group
	if r.goesByPin() {
		if live, ok := r.hidden.Pin(p.view.Workflows(), r.topic, 1); ok {
			v.floor = min(v.floor, live.First-1)
		}
		return true
	}
	c, _ := p.view.Cursor(v.group, v.part)
	if t.force && c.Floor < v.old && p.propose(op.Op{Kind: op.KindDrop, Topic: r.topic, Partition: v.part, Group: v.group, Sequence: v.old}) {
		// The Drop comes before this visit's Trim in the log, so the Trim can
		// already rely on it.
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

// trim proposes a Trim of the records at the front of the visited partition, if
// the retention rule removes any.
func (p *Planner) trim(t *topic) {
	r, v := &p.round, &p.round.visit
	trimmed := p.view.FirstSeq(r.topic, v.part) - 1
	due := p.view.Retention().DueTo(r.topic, v.part) // later messages are kept for a group that may still be created
	if t.force {
		// With retention_force, the size limit also removes messages that are
		// not due yet.
		due = max(due, v.old)
	}
	v.floor = min(v.floor, due)
	if pinned := p.view.Workflows().PinnedIn(r.topic, v.part, op.Gap{First: 1, Last: v.floor}); pinned != 0 {
		v.floor = pinned - 1
	}
	v.trimmed = true
	p.beginErasure()
	// Removal by age stops at a message that is not due yet, so v.old == due
	// also counts as blocked.
	v.held = t.settled && v.group != 0 || v.old > v.floor || t.millis > 0 && v.old == due
	to := max(trimmed, min(v.old, v.floor))
	var needless op.Sequence // the records up to here go after the grace period
	if r.takesSpent() {
		needless = min(v.floor, p.view.Retention().SpentTo(r.topic, v.part))
	} else if t.settled && v.group != 0 {
		needless = v.floor
	}
	// A new group or a reset may have lowered the floor since the grace period
	// began.
	v.settled = min(v.settled, needless)
	if needless > 0 {
		if p.now.Mono.Sub(v.settledAt) >= t.grace {
			to = max(to, v.settled)
		}
		if v.settled <= to { // start the grace period of the messages that were settled since
			v.settled, v.settledAt = needless, p.now.Mono
		}
	}
	// A segment can become removable although no further record does, for
	// example when a new segment begins after one that is fully trimmed.
	if o := p.newTrim(r.topic, v.part, to); to > trimmed || o.Cut > 0 {
		p.propose(o)
	} else if o.Variant == op.VariantSeal && !t.warned && !r.goesByPin() && p.isWorthWarning() {
		t.warned = p.host.WarnKept(r.topic)
	}
}

// A partition smaller than 1/warnShare of a full segment is not worth a warning
// that retention cannot free its space.
const warnShare = 64

func (p *Planner) isWorthWarning() bool {
	return p.host.Store().Bytes(p.round.topic, p.round.visit.part) >= int64(p.view.Settings().SegmentMaxBytes)/warnShare
}

// newTrim returns the Trim op that removes a partition's records up to the
// sequence to.
func (p *Planner) newTrim(id op.TopicID, part op.PartitionID, to op.Sequence) op.Op {
	cut, seal := p.host.Store().PlanCut(id, part, to)
	o := op.Op{Kind: op.KindTrim, Topic: id, Partition: part, Sequence: to, Cut: cut}
	if seal {
		o.Variant = op.VariantSeal
	}
	return o
}
