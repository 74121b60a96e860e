package machine

import (
	"math"

	"github.com/mortarmq/mortarmq/node/op"
)

// Schedule returns a schedule of a topic, or nil. The caller may keep it, and
// must not change it.
func (v View) Schedule(topic op.TopicID, name string) *Schedule {
	return v.m.timetables.find(topic, name)
}

// Schedules returns the schedules of a topic whose names follow after, in the
// order of their names. The list is borrowed until the next Apply.
func (v View) Schedules(topic op.TopicID, after string) []*Schedule {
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
	Next      uint64         // their earliest next time; math.MaxUint64 for none
	Counts    ScheduleCounts // with those of deleted schedules
}

// Timetable returns false for a topic that has never had a schedule.
func (v View) Timetable(topic op.TopicID) (TimetableView, bool) {
	t := v.m.timetables.byTopic[topic]
	if t == nil {
		return TimetableView{}, false
	}
	return TimetableView{topic, len(t.byName), t.front().Key, t.counts}, true
}

// NextTimetable returns the timetable that follows after, by Next and then by
// Topic. It returns false if no further one has a next time.
func (v View) NextTimetable(after TimetableView) (TimetableView, bool) {
	front, ok := v.m.timetables.fronts.Ceiling(keyValue{after.Next, uint64(after.Topic) + 1})
	if !ok || front.Key == math.MaxUint64 {
		return TimetableView{}, false
	}
	return v.Timetable(op.TopicID(front.Value))
}

// NextSchedule returns the schedule of a topic that follows after, by Next and
// then by Revision, or with nil the first. It leaves out paused ones, and
// returns nil at the end.
func (v View) NextSchedule(topic op.TopicID, after *Schedule) *Schedule {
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

// ScheduleBytes returns how much of wire.MaxSchedulesBytes is used.
func (v View) ScheduleBytes() int { return v.m.timetables.bytes }
