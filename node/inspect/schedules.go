package inspect

import (
	"github.com/mortarmq/mortarmq/node/internal/jobid"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// SchedulesMax bounds the schedules of one answer.
const SchedulesMax = 1000

// scheduleSize is that of a schedule in an answer, without its texts.
const scheduleSize = 512

// ScheduleQuery names a schedule of Query.Topic.
type ScheduleQuery struct {
	// Name is the schedule. QuerySchedules lists those that follow it.
	Name string
	// Action is that of a QueryScheduleChange: set, delete, pause, resume or
	// run.
	Action op.ScheduleAction
	// Spec is for a set. It is within the limits of package wire.
	Spec op.ScheduleSpec
}

// ScheduleAnswer has schedules of a queue.
type ScheduleAnswer struct {
	JobTag  wire.JobTag
	Salts   *jobid.Salts
	Items   []*machine.Schedule // by name; none after a delete
	More    bool                // further ones follow
	Created bool                // a set has made it
	Skipped bool                // a run has made no job, because the last one has not started
	// Open has, after a change, the jobs that hold up further ones. A Sequence
	// of 0 stands for none.
	Open []machine.JobPlace
}

// DescribeSchedule returns the answer with one schedule, or with nil none.
func (i *Inspector) DescribeSchedule(topic op.TopicID, s *machine.Schedule) *ScheduleAnswer {
	a := &ScheduleAnswer{JobTag: i.sessions.(jobSessions).JobTag(topic), Salts: i.view.Salts(topic)}
	if s != nil {
		a.Items = append(a.Items, s)
	}
	return a
}

// QueueOfSchedules returns the topic with a name, or why it has no schedules.
// A topic that has lost its default group keeps those that it had.
func QueueOfSchedules(v machine.View, name string) (machine.TopicView, wire.Code, string) {
	t, ok := v.TopicByName([]byte(name))
	if !ok {
		return t, wire.CodeUnknownTopic, TextNoTopic
	}
	if _, isQueue := v.DefaultGroup(name); !isQueue && len(v.Schedules(t.ID, "")) == 0 {
		return t, wire.CodeUnknownGroup, "schedules belong to a queue, and this topic is none: mortarmq topics create NAME --queue makes it one"
	}
	return t, wire.CodeOK, ""
}

// answerSchedules answers QuerySchedule and QuerySchedules.
func (i *Inspector) answerSchedules(q *Query, a *Answer) {
	t, code, why := QueueOfSchedules(i.view, q.Topic)
	if code != wire.CodeOK {
		a.Refuse(code, why)
		return
	}
	if q.Kind == QuerySchedule {
		a.Schedules = i.DescribeSchedule(t.ID, i.view.Schedule(t.ID, q.Schedule.Name))
		if len(a.Schedules.Items) == 0 {
			a.Refuse(wire.CodeUnknownSchedule, machine.TextNoSchedule)
		}
		return
	}

	page := i.DescribeSchedule(t.ID, nil)
	for _, s := range i.view.Schedules(t.ID, q.Schedule.Name) {
		size := scheduleSize + len(s.Cron) + len(s.Key) + len(s.Headers) + len(s.Value)
		page.More = len(page.Items) >= min(q.Max, SchedulesMax) || a.Bytes >= pageBytesMax || !a.reserve(q, size)
		if page.More {
			break
		}
		page.Items = append(page.Items, s)
	}
	i.view.Work().Visit(len(page.Items) / 8) // only pointers are copied
	a.Schedules = page
	if page.More && len(page.Items) == 0 {
		a.refuseTooLarge()
	}
}

// ScheduleStats sum up the schedules of a topic.
type ScheduleStats struct {
	Count int
	machine.ScheduleCounts
	// OverdueMillis is how long ago the earliest occurrence was that has
	// neither made a job nor been counted.
	OverdueMillis uint64
}

// scheduleStats returns nil for a topic that has never had a schedule.
func (i *Inspector) scheduleStats(topic op.TopicID) *ScheduleStats {
	t, ok := i.view.Timetable(topic)
	if !ok {
		return nil
	}
	now := uint64(i.source.Now().Wall)
	return &ScheduleStats{Count: t.Schedules, ScheduleCounts: t.Counts, OverdueMillis: now - min(now, t.Next)}
}
