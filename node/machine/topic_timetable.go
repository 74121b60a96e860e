package machine

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/machine/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Schedule is a rule that publishes jobs to a queue at given times
// (schedules.md). Times are in Unix ms. A Schedule is immutable: each change
// creates a new value.
type Schedule struct {
	Name string
	*op.ScheduleSpec
	// Revision is new with each change, and never repeats in a topic.
	Revision uint64
	Next     uint64 // its next occurrence; 0 while it is paused
	Passed   uint64 // the latest occurrence that created a job, or was counted as skipped or missed; or 0
	Counts   ScheduleCounts
	LastJob  ScheduledJob

	user uint32 // the user whose share of the limits the schedule counts against, or 0
}

// ScheduleCounts counts a schedule's past occurrences by their outcome. Each
// occurrence is in exactly one count.
type ScheduleCounts struct {
	Jobs    uint64
	Skipped uint64 // no job was created, because the last job had not started or a later occurrence was due too
	Missed  uint64
}

func (c *ScheduleCounts) add(more ScheduleCounts) {
	c.Jobs += more.Jobs
	c.Skipped += more.Skipped
	c.Missed += more.Missed
}

// ScheduledJob is a job that a schedule has published. A Sequence of 0 means no
// job.
type ScheduledJob struct {
	Partition op.PartitionID
	Sequence  op.Sequence
	Time      uint64 // the time for which the job was scheduled, in Unix ms
}

// bytes returns how much of wire.MaxSchedulesBytes s takes. s may be nil.
func (s *Schedule) bytes() int {
	if s == nil {
		return 0
	}
	return len(s.Name) + len(s.Cron) + len(s.Zone) + len(s.Key) + len(s.Headers) + len(s.Value)
}

// turn returns the element of timetable.byNext for s, which sorts schedules by
// their next occurrence. Paused schedules sort last.
func (s *Schedule) turn() keyValue {
	if s.Next == 0 {
		return keyValue{math.MaxUint64, s.Revision}
	}
	return keyValue{s.Next, s.Revision}
}

// timetable has the schedules of one topic. It stays when the last schedule is
// deleted, so that revisions and counts never decrease.
type timetable struct {
	topic      op.TopicID
	revision   uint64         // the last revision that was assigned to a schedule
	counts     ScheduleCounts // totals of all schedules that the topic has ever had
	bytes      int
	byName     []*Schedule
	frozen     bool    // a checkpoint shares byName, so a change copies it first
	byNext     pairSet // next time, revision
	byRevision map[uint64]*Schedule
}

// front returns the element of timetables.fronts for t: the time of its next
// occurrence, and its topic.
func (t *timetable) front() keyValue {
	if t.byNext.Len() == 0 {
		return keyValue{math.MaxUint64, uint64(t.topic)}
	}
	return keyValue{t.byNext.First().Key, uint64(t.topic)}
}

// search returns the place that a name has, or would have, in byName.
func (t *timetable) search(name string) (at int, found bool) {
	return slices.BinarySearchFunc(t.byName, name, func(s *Schedule, name string) int { return strings.Compare(s.Name, name) })
}

// timetables has the schedules of all topics.
//
// Invariant: fronts has the earliest next occurrence of each timetable. count
// and bytes are the totals of all schedules, and shares has the same totals for
// each user except user 0.
type timetables struct {
	byTopic      map[op.TopicID]*timetable
	fronts       pairSet
	count, bytes int
	shares       map[uint32]scheduleShare
}

// scheduleShare is the number and the total size of the schedules of one user.
type scheduleShare struct{ count, bytes int }

// addToShare adds s to the share of its user if times is 1, and subtracts it if
// times is -1.
func (ts *timetables) addToShare(s *Schedule, times int) {
	if s.user == 0 {
		return
	}
	share := ts.shares[s.user]
	share.count += times
	share.bytes += times * s.bytes()
	ts.shares[s.user] = share
	if share.count == 0 {
		delete(ts.shares, s.user)
	}
}

// overShare reports whether user must leave the remaining capacity for
// schedules to other users. As with dedup windows, that is the case if capacity
// is scarce and the user already has more than is left. So a broker with one
// user can still use nearly all of it. isNew says that the user adds a
// schedule, so that their number is checked as well as their size.
func (ts *timetables) overShare(user uint32, isNew bool) bool {
	over := func(own, all, limit int) bool {
		left := limit - all
		return left <= limit/scheduleReserve && own > left
	}
	own := ts.shares[user]
	return isNew && over(own.count, ts.count, wire.MaxSchedules) || over(own.bytes, ts.bytes, wire.MaxSchedulesBytes)
}

// Capacity for schedules is scarce when at most 1/scheduleReserve of a limit is
// left. Apply depends on this value, so only a new format version can change
// it.
const scheduleReserve = 16

// find returns a schedule, or nil.
func (ts *timetables) find(topic op.TopicID, name string) *Schedule {
	if t := ts.byTopic[topic]; t != nil {
		if at, ok := t.search(name); ok {
			return t.byName[at]
		}
	}
	return nil
}

// ensure returns the timetable of topic, and creates it if necessary.
func (ts *timetables) ensure(topic op.TopicID) *timetable {
	t := ts.byTopic[topic]
	if t == nil {
		if ts.byTopic == nil {
			ts.byTopic = map[op.TopicID]*timetable{}
			ts.shares = map[uint32]scheduleShare{}
		}
		t = &timetable{topic: topic, byRevision: map[uint64]*Schedule{}}
		ts.byTopic[topic] = t
		ts.fronts.Add(t.front())
	}
	return t
}

// replace stores s in t as the schedule called name, in place of any earlier
// one. If s is nil, it deletes the schedule.
func (ts *timetables) replace(t *timetable, name string, s *Schedule) {
	if t.frozen {
		t.byName, t.frozen = slices.Clone(t.byName), false
	}
	ts.fronts.Remove(t.front())
	ts.count -= len(t.byName)
	ts.bytes -= t.bytes

	at, found := t.search(name)
	if found {
		old := t.byName[at]
		t.byNext.Remove(old.turn())
		delete(t.byRevision, old.Revision)
		t.bytes -= old.bytes()
		ts.addToShare(old, -1)
	} else {
		t.byName = slices.Insert(t.byName, at, nil)
	}
	if s == nil {
		t.byName = slices.Delete(t.byName, at, at+1)
	} else {
		t.byName[at] = s
		t.byNext.Add(s.turn())
		t.byRevision[s.Revision] = s
		t.bytes += s.bytes()
		ts.addToShare(s, 1)
	}

	ts.count += len(t.byName)
	ts.bytes += t.bytes
	ts.fronts.Add(t.front())
}

// revise stores a changed schedule under a new revision, and adds to the counts
// of the schedule and its topic.
func (ts *timetables) revise(topic op.TopicID, s Schedule, more ScheduleCounts) {
	t := ts.ensure(topic)
	t.revision++
	s.Revision = t.revision
	s.Counts.add(more)
	t.counts.add(more)
	ts.replace(t, s.Name, &s)
}

// removeTopic forgets the schedules of a deleted topic.
func (ts *timetables) removeTopic(topic op.TopicID) {
	if t := ts.byTopic[topic]; t != nil {
		ts.fronts.Remove(t.front())
		ts.count -= len(t.byName)
		ts.bytes -= t.bytes
		for _, s := range t.byName {
			ts.addToShare(s, -1)
		}
		delete(ts.byTopic, topic)
	}
}

// TextNoSchedule is the message of UNKNOWN_SCHEDULE.
const TextNoSchedule = "the queue has no such schedule: mortarmq schedules list shows its schedules"

const textScheduleFenced = "another change of the schedule came first: send this one again"

// changeSchedule applies a KindSchedule op, or a Publish that a schedule has
// triggered. One op both publishes the job and advances the schedule. It is
// conditional on the schedule's revision, so each occurrence takes effect at
// most once (M30).
func (m *Machine) changeSchedule(o *op.Op, res *Result) {
	if t, dlq := m.topics.find(o.Topic); t == nil || dlq != 0 {
		res.refuse(wire.CodeUnknownTopic, "the queue was deleted")
		return
	}
	c, ts := o.ScheduleChange(), &m.timetables
	old := ts.find(o.Topic, c.Name)
	switch {
	case c.Action == op.ScheduleSet && m.isOfOtherTask(old, &c.Spec):
		res.refuse(wire.CodeMutationNotPackable, TextScheduleOfOtherTask)
		return
	case c.Action == op.ScheduleSet:
		ts.set(o.Topic, old, &c, res)
		return
	case old == nil:
		res.refuse(wire.CodeUnknownSchedule, TextNoSchedule)
		return
	case c.Revision != 0 && c.Revision != old.Revision:
		res.refuse(wire.CodeMutationFenced, textScheduleFenced)
		return
	}

	s, counts := *old, ScheduleCounts{Missed: c.Missed, Skipped: uint64(c.Skipped)}
	if o.Kind == op.KindPublish {
		if m.publish(o, res); res.Code != wire.CodeOK {
			// The schedule does not advance, so the occurrence stays due, and
			// is fired or counted as missed later.
			return
		}
		if res.Append.Present {
			s.LastJob = ScheduledJob{o.Partition, res.Sequence, c.Time}
		}
	}
	switch c.Action {
	case op.ScheduleDelete:
		ts.replace(ts.byTopic[o.Topic], c.Name, nil)
		return
	case op.SchedulePause:
		s.Next = 0
	case op.ScheduleResume:
		s.Next = c.Next
	case op.ScheduleMiss:
		s.Passed, s.Next = c.Time, c.Next
	case op.ScheduleFire:
		m.offerExtraTry(o)
		s.Passed, s.Next = c.Time, c.Next
		if res.Append.Present {
			counts.Jobs++
		} else {
			// The publish was deduplicated against the schedule's previous job,
			// which has not started yet.
			counts.Skipped++
		}
	default:
	}
	ts.revise(o.Topic, s, counts)
}

// set creates the schedule that c describes, or updates old if that is not nil.
// A paused schedule stays paused. An active schedule keeps its next occurrence
// unless its times change.
func (ts *timetables) set(topic op.TopicID, old *Schedule, c *op.ScheduleChange, res *Result) {
	s := Schedule{Name: c.Name, Next: c.Next}
	if old != nil {
		s = *old
		if old.Next != 0 && !old.SameTimes(&c.Spec) {
			s.Next = c.Next
		}
	}
	s.ScheduleSpec = new(c.Spec)
	// The user who makes a schedule larger is charged for it. An update that
	// needs no more space is never rejected for a quota, because programs set
	// their schedules again at each start.
	grows := s.bytes() > old.bytes()
	if grows || s.user == 0 {
		s.user = c.User
	}

	switch {
	case old == nil && ts.count >= wire.MaxSchedules:
		res.refuse(wire.CodeQuotaExceeded, "all queues together have 100000 schedules, which is the limit: delete some")
	case ts.bytes+s.bytes()-old.bytes() > wire.MaxSchedulesBytes:
		res.refuse(wire.CodeQuotaExceeded, "all schedules together take 64 MiB, which is the limit: delete some, or make their values smaller")
	case grows && ts.overShare(c.User, old == nil):
		res.refuse(wire.CodeQuotaExceeded, "room for schedules is scarce, and this user has reached its share: delete some, or make their values smaller")
	case s.Next != 0 && s.Next <= s.Passed: // the schedule has fired since the leader computed Next
		res.refuse(wire.CodeMutationFenced, textScheduleFenced)
	default:
		ts.revise(topic, s, ScheduleCounts{})
		if old != nil {
			res.Created = CreatedExisting
		}
	}
}

// Tags of the checkpoint records that store schedules. They are in the log
// file, whose end record counts them together with dedup windows. Sizes are in
// bytes.
//
//	timetable     topic 2, revision 8, jobs 8, skipped 8, missed 8
//	schedule      topic 2, jobs 8, skipped 8, of the last job: partition 2,
//	              sequence 8, time 8; then an op.ScheduleChange that sets it,
//	              with its revision, next time, passed time, missed count, user
const (
	tagTimetable byte = 70
	tagSchedule  byte = 71
)

// frozenTimetable is the part of a topic's schedules that a checkpoint still
// has to encode.
type frozenTimetable struct {
	topic     op.TopicID
	header    []byte // the encoded tagTimetable record
	schedules []*Schedule
}

// freeze returns a copy-on-write snapshot of all timetables, for a checkpoint.
func (ts *timetables) freeze() (all []frozenTimetable) {
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		t.frozen = true
		all = append(all, frozenTimetable{t.topic, t.appendHeader(nil), t.byName})
	}
	return all
}

func (t *timetable) appendHeader(b []byte) []byte {
	b, at := beginRecord(b, tagTimetable)
	b = putU64(putU16(b, uint16(t.topic)), t.revision)
	return endRecord(putU64(putU64(putU64(b, t.counts.Jobs), t.counts.Skipped), t.counts.Missed), at)
}

func appendScheduleRecord(b []byte, topic op.TopicID, s *Schedule) []byte {
	b, at := beginRecord(b, tagSchedule)
	b = putU64(putU64(putU16(b, uint16(topic)), s.Counts.Jobs), s.Counts.Skipped)
	b = putU64(putU64(putU16(b, uint16(s.LastJob.Partition)), uint64(s.LastJob.Sequence)), s.LastJob.Time)
	c := op.ScheduleChange{
		Action: op.ScheduleSet, Name: s.Name, Spec: *s.ScheduleSpec, Revision: s.Revision, Next: s.Next, Time: s.Passed, Missed: s.Counts.Missed, User: s.user,
	}
	return endRecord(c.Append(b), at)
}

// walkTimetables encodes the timetables that were frozen at BeginCheckpoint.
func (c *checkpoint) walkTimetables(b []byte, limit int) []byte {
	for len(c.timetables) > 0 && c.visit(b, limit) {
		c.counts[PieceLog][1]++
		t := &c.timetables[0]
		if len(t.schedules) > 0 {
			b = appendScheduleRecord(b, t.topic, t.schedules[0])
			c.left -= 1 + t.schedules[0].bytes()/64 // 64 bytes count as one unit of work
			t.schedules = t.schedules[1:]
			continue
		}
		b = append(b, t.header...)
		c.timetables[0], c.timetables = frozenTimetable{}, c.timetables[1:]
	}
	return b
}

// digest calls write with the record of each timetable and schedule.
func (ts *timetables) digest(write func([]byte)) {
	var b []byte
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		write(t.appendHeader(b[:0]))
		for _, s := range t.byName {
			b = appendScheduleRecord(b[:0], t.topic, s)
			write(b)
		}
	}
}

// timetable loads a checkpoint record with tagTimetable or tagSchedule.
func (l *loader) timetable(tag byte, r *table.Reader) error {
	ts, id := &l.m.timetables, op.TopicID(r.U16())
	if topic, dlq := l.m.topics.find(id); topic == nil || dlq != 0 {
		return damaged("schedules of topic %d, which is not in the metadata", id)
	}
	t := ts.ensure(id)
	if tag == tagTimetable {
		t.revision, t.counts = r.U64(), ScheduleCounts{r.U64(), r.U64(), r.U64()}
		return nil
	}

	counts := ScheduleCounts{Jobs: r.U64(), Skipped: r.U64()}
	last := ScheduledJob{op.PartitionID(r.U16()), op.Sequence(r.U64()), r.U64()}
	c, ok := op.DecodeScheduleChange(r.Take(len(r.Rest)))
	if !ok || ts.find(id, c.Name) != nil || t.byRevision[c.Revision] != nil {
		return damaged("schedule %q of topic %d", c.Name, id)
	}
	counts.Missed = c.Missed
	s := &Schedule{Name: c.Name, ScheduleSpec: new(c.Spec), Revision: c.Revision, Next: c.Next, Passed: c.Time, Counts: counts, LastJob: last, user: c.User}
	ts.replace(t, s.Name, s)
	return nil
}

// checkTimetables verifies M30 and the invariant of timetables.
func (m *Machine) checkTimetables() error {
	ts := &m.timetables
	count, bytes := 0, 0
	recounted := timetables{shares: map[uint32]scheduleShare{}}
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		if topic, _ := m.topics.find(op.TopicID(front.Value)); topic == nil || t == nil || t.front() != front || t.byNext.Len() != len(t.byName) {
			return fmt.Errorf("machine: the schedules of topic %d do not fit together", front.Value)
		}
		for _, s := range t.byName {
			listed := t.byNext.Has(s.turn()) && t.byRevision[s.Revision] == s && s.Revision <= t.revision
			advances := s.Next == 0 || s.Next > s.Passed
			if !listed || !advances || s.LastJob.Sequence > m.topics.lastSeq(t.topic, s.LastJob.Partition) {
				return fmt.Errorf("machine: M30: schedule %q of topic %d", s.Name, t.topic)
			}
			recounted.addToShare(s, 1)
			count++
			bytes += s.bytes()
		}
	}
	same := len(recounted.shares) == len(ts.shares)
	for user, share := range recounted.shares { // order-free: only compares
		same = same && ts.shares[user] == share
	}
	if !same {
		return fmt.Errorf("machine: the shares of schedules are %v, and %v counted", recounted.shares, ts.shares)
	}
	if count != ts.count || bytes != ts.bytes || ts.fronts.Len() != len(ts.byTopic) {
		return fmt.Errorf("machine: %d schedules of %d bytes, %d of %d counted", count, bytes, ts.count, ts.bytes)
	}
	return nil
}

// ByName returns a schedule of a topic, or nil. The caller may keep it, and
// must not change it.
func (v ScheduleView) ByName(topic op.TopicID, name string) *Schedule {
	return v.m.timetables.find(topic, name)
}

// Of returns the schedules of topic whose names sort after the name
// after, in the order of their names. The slice is borrowed until the next
// Apply.
func (v ScheduleView) Of(topic op.TopicID, after string) []*Schedule {
	t := v.m.timetables.byTopic[topic]
	if t == nil {
		return nil
	}
	at, found := t.search(after)
	if found {
		at++
	}
	return t.byName[at:]
}

// TimetableView sums up the schedules of a topic.
type TimetableView struct {
	Topic     op.TopicID
	Schedules int
	Next      uint64         // the earliest next occurrence of any schedule; math.MaxUint64 if there is none
	Counts    ScheduleCounts // includes the counts of deleted schedules
}

// Timetable returns a summary of the schedules of topic. It returns false if
// the topic has never had a schedule.
func (v ScheduleView) Timetable(topic op.TopicID) (TimetableView, bool) {
	t := v.m.timetables.byTopic[topic]
	if t == nil {
		return TimetableView{}, false
	}
	return TimetableView{topic, len(t.byName), t.front().Key, t.counts}, true
}

// NextTimetable iterates over the topics that have an active schedule, ordered
// by Next and then by Topic. It returns the timetable that follows the argument
// after, or false at the end.
func (v ScheduleView) NextTimetable(after TimetableView) (TimetableView, bool) {
	front, ok := v.m.timetables.fronts.Ceiling(keyValue{after.Next, uint64(after.Topic) + 1})
	if !ok || front.Key == math.MaxUint64 {
		return TimetableView{}, false
	}
	return v.Timetable(op.TopicID(front.Value))
}

// Next iterates over the schedules of topic that are not paused,
// ordered by Next and then by Revision. It returns the schedule that follows
// the argument after, or the first one if after is nil. It returns nil at the
// end.
func (v ScheduleView) Next(topic op.TopicID, after *Schedule) *Schedule {
	t, from := v.m.timetables.byTopic[topic], keyValue{}
	if t == nil {
		return nil
	}
	if after != nil {
		from = keyValue{after.Next, after.Revision + 1}
	}
	turn, ok := t.byNext.Ceiling(from)
	if !ok || turn.Key == math.MaxUint64 {
		return nil
	}
	return t.byRevision[turn.Value]
}

// Bytes returns how much of wire.MaxSchedulesBytes is used.
func (v ScheduleView) Bytes() int { return v.m.timetables.bytes }

// Count returns how many schedules all topics have.
func (v ScheduleView) Count() int { return v.m.timetables.count }
