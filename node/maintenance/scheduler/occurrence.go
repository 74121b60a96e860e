package scheduler

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Calendar evaluates cron expressions and formats times. It has the same
// methods as node.Calendar, which documents them.
type Calendar interface {
	Next(cron, zone string, after clock.WallMillis) clock.WallMillis
	Format(clock.WallMillis) string
}

// missedMax limits how many missed occurrences of a cron schedule one op
// counts, because each takes a call to the calendar.
const missedMax = 256

// following returns the first occurrence of spec after the time after, in Unix
// ms. It returns 0 if the calendar does not know the cron expression or the
// zone.
func (s *Scheduler) following(spec *op.ScheduleSpec, after uint64) uint64 {
	if spec.EveryMillis != 0 {
		return after + spec.EveryMillis
	}
	s.view.Work().Visit(1)
	return uint64(s.calendar.Next(spec.Cron, spec.Zone, clock.WallMillis(after)))
}

// First returns the first occurrence, in Unix ms, of a schedule that starts
// now, or 0 if that cannot be computed. old is the schedule's previous state,
// or nil. The result is later than old's past occurrences, even if the wall
// clock has stepped back.
func (s *Scheduler) First(spec *op.ScheduleSpec, old *machine.Schedule) uint64 {
	if s.calendar == nil {
		return 0
	}
	from := uint64(s.node.Wall())
	from -= from % 1000 // so that an interval has whole seconds
	if old != nil {
		from = max(from, old.Passed)
	}
	return s.following(spec, from)
}

// plan decides whether the due occurrence of a schedule, and the late ones
// after it, get a job, are skipped or are missed. In the result, Next is 0 if
// the calendar does not know the cron expression or the zone.
func (s *Scheduler) plan(due *machine.Schedule) op.ScheduleChange {
	c := op.ScheduleChange{Action: op.ScheduleFire, Name: due.Name, Revision: due.Revision, Time: due.Next}
	now := uint64(s.node.Wall())
	missed := func(t uint64) bool { return t != 0 && t+wire.MissedAfterMillis < now }

	if due.EveryMillis != 0 && missed(c.Time) {
		c.Missed = (now - wire.MissedAfterMillis - 1 - c.Time) / due.EveryMillis
		c.Time += c.Missed * due.EveryMillis
	}
	c.Next = s.following(due.ScheduleSpec, c.Time)
	for missed(c.Next) && c.Missed < missedMax {
		c.Missed++
		c.Time, c.Next = c.Next, s.following(due.ScheduleSpec, c.Next)
	}

	// Without overlap, only one of the due occurrences can get a job. Choose
	// the newest, because a handler wants its time. The loop covers at most a
	// minute of occurrences, since older ones count as missed.
	for !due.AllowOverlap && c.Next != 0 && c.Next <= now && !missed(c.Next) {
		if missed(c.Time) {
			c.Missed++
		} else {
			c.Skipped++
		}
		c.Time, c.Next = c.Next, s.following(due.ScheduleSpec, c.Next)
	}

	// Only the last missed occurrence gets a job, which makes up for all of
	// them. So this op has no job if more missed ones follow, or if the
	// schedule skips missed ones.
	if missed(c.Next) || missed(c.Time) && due.SkipMissed {
		c.Action = op.ScheduleMiss
		c.Missed++
	}
	return c
}

// Op returns the op for the change c to the schedule of. If the change
// publishes a job, the op includes that job.
func (s *Scheduler) Op(topic machine.TopicView, of *machine.Schedule, c *op.ScheduleChange) op.Op {
	o := c.Op(topic.ID)
	if o.Kind != op.KindPublish {
		return o
	}
	o.Timestamp, o.Priority = uint64(s.node.Wall()), of.Priority
	o.Key, o.Value = []byte(of.Key), []byte(of.Value)
	o.Headers = wire.AppendHeader([]byte(of.Headers), wire.HeaderScheduleName, of.Name)
	o.Headers = wire.AppendHeader(o.Headers, wire.HeaderScheduleTime, s.calendar.Format(clock.WallMillis(c.Time)))
	// A job without room for its hooks still runs, because no caller could be
	// told of the error.
	o.Headers, _ = s.view.Declarations().WithHooks(topic.ID, o.Headers, len(o.Value))
	o.Partition = op.PartitionID(wire.Partition([]byte(of.Name), topic.Partitions))
	if len(o.Key) > 0 {
		o.Flags |= op.FlagKey
		o.Partition = op.PartitionID(wire.Partition(o.Key, topic.Partitions))
	}
	if !of.AllowOverlap {
		o.Name = []byte(wire.ScheduleJobName(of.Name))
	}
	o.Unindexed = s.node.IndexIsFull()
	if s.node.NeedsQuorum() {
		o.Flags |= op.FlagQuorum
	}
	s.node.Sessions().LabelOwnPublish(&o)
	s.view.Work().Copy(o.ContentSize())
	return o
}
