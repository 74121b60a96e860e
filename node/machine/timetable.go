package machine

import (
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Schedule makes the jobs of a queue at given times (schedules.md). Times are
// Unix ms. A Schedule never changes: each change makes a new one.
type Schedule struct {
	Name string
	*op.ScheduleSpec
	// Revision is new with each change, and never repeats in a topic.
	Revision uint64
	Next     uint64 // its next occurrence; 0 while it is paused
	Passed   uint64 // its latest occurrence that made a job or was counted, or 0
	Counts   ScheduleCounts
	LastJob  ScheduledJob

	user uint32 // in whose share it counts, or 0
}

// ScheduleCounts say what became of occurrences. Each is in one of them.
type ScheduleCounts struct {
	Jobs    uint64
	Skipped uint64 // the last job had not started, or a later one was due too
	Missed  uint64
}

func (c *ScheduleCounts) add(more ScheduleCounts) {
	c.Jobs += more.Jobs
	c.Skipped += more.Skipped
	c.Missed += more.Missed
}

// ScheduledJob is a job that a schedule has made. Its Sequence is 0 for none.
type ScheduledJob struct {
	Partition op.PartitionID
	Sequence  op.Sequence
	Time      uint64 // nominal
}

// bytes returns how much of wire.MaxSchedulesBytes s takes. s may be nil.
func (s *Schedule) bytes() int {
	if s == nil {
		return 0
	}
	return len(s.Name) + len(s.Cron) + len(s.Zone) + len(s.Key) + len(s.Headers) + len(s.Value)
}

// turn returns the element of timetable.byNext for s. Paused ones come last.
func (s *Schedule) turn() keyValue {
	if s.Next == 0 {
		return keyValue{math.MaxUint64, s.Revision}
	}
	return keyValue{s.Next, s.Revision}
}

// timetable has the schedules of one topic. It stays when the last one is
// deleted, so that revisions and counts never fall.
type timetable struct {
	topic      op.TopicID
	revision   uint64         // the last one that was given
	counts     ScheduleCounts // of all schedules that the topic has had
	bytes      int
	byName     []*Schedule
	frozen     bool    // a checkpoint shares byName, so a change copies it first
	byNext     pairSet // next time, revision
	byRevision map[uint64]*Schedule
}

// front returns the element of timetables.fronts for t.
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
// Invariant: fronts has the earliest next time of each timetable, and count and
// bytes are the sums of all. shares has those sums for each user but 0.
type timetables struct {
	byTopic      map[op.TopicID]*timetable
	fronts       pairSet
	count, bytes int
	shares       map[uint32]scheduleShare
}

// scheduleShare is the room that the schedules of one user take.
type scheduleShare struct{ count, bytes int }

// addToShare counts a schedule in the share of its user, or with -1 no longer.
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

// overShare reports whether a user must leave the remaining room to others. The
// rule is that of the dedup windows: room is scarce, and the user has more than
// is left. So a broker with one user can still use nearly all of it.
func (ts *timetables) overShare(user uint32, isNew bool) bool {
	over := func(own, all, limit int) bool {
		left := limit - all
		return left <= limit/scheduleReserve && own > left
	}
	own := ts.shares[user]
	return isNew && over(own.count, ts.count, wire.MaxSchedules) || over(own.bytes, ts.bytes, wire.MaxSchedulesBytes)
}

// Room for schedules is scarce when 1/scheduleReserve is left. Apply depends on
// it, so only a new format version can change it.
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

// ensure returns the timetable of a topic.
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

// replace gives a name another schedule, or with nil none.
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

// changeSchedule applies a KindSchedule, or a Publish that a schedule makes.
// The job and the schedule's advance are one op, and the revision lets only one
// op have an occurrence (M30).
func (m *Machine) changeSchedule(o *op.Op, res *Result) {
	if t, dlq := m.topics.find(o.Topic); t == nil || dlq != 0 {
		res.refuse(wire.CodeUnknownTopic, "the queue was deleted")
		return
	}
	c, ts := o.ScheduleChange(), &m.timetables
	old := ts.find(o.Topic, c.Name)
	switch {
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
		s.Passed, s.Next = c.Time, c.Next
		if res.Append.Present {
			counts.Jobs++
		} else {
			counts.Skipped++
		}
	default:
	}
	ts.revise(o.Topic, s, counts)
}

// set makes a schedule, or changes old. That stays paused if it is, and keeps
// its next time unless its rule changes.
func (ts *timetables) set(topic op.TopicID, old *Schedule, c *op.ScheduleChange, res *Result) {
	s := Schedule{Name: c.Name, Next: c.Next}
	if old != nil {
		s = *old
		if old.Next != 0 && !old.SameTimes(&c.Spec) {
			s.Next = c.Next
		}
	}
	s.ScheduleSpec = new(c.Spec)
	// Whoever asks for more room answers for the schedule. A set that needs no
	// more always passes, because programs repeat theirs at each start.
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
	case s.Next != 0 && s.Next <= s.Passed: // it has fired since the leader computed Next
		res.refuse(wire.CodeMutationFenced, textScheduleFenced)
	default:
		ts.revise(topic, s, ScheduleCounts{})
		if old != nil {
			res.Created = CreatedExisting
		}
	}
}
