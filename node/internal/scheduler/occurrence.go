package scheduler

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Calendar is node.Calendar.
type Calendar interface {
	Next(cron, zone string, after clock.WallMillis) clock.WallMillis
	Format(clock.WallMillis) string
}

// missedMax bounds the occurrences of a line of cron that one op counts, since
// each takes a look at the calendar.
const missedMax = 256

// following returns the occurrence after a time, or 0 if the calendar does not
// know the rule.
func (s *Scheduler) following(spec *op.ScheduleSpec, after uint64) uint64 {
	if spec.EveryMillis != 0 {
		return after + spec.EveryMillis
	}
	s.view.Work().Visit(1)
	return uint64(s.calendar.Next(spec.Cron, spec.Zone, clock.WallMillis(after)))
}

// First returns the first occurrence of a rule that begins now, or 0 if it
// cannot be computed. It follows those of old, which may be nil, even if the
// wall clock has stepped back.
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

// plan decides what becomes of the due occurrence of a schedule, and of the
// late ones that follow it. Next is 0 if the calendar does not know the rule.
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

	// Without overlap only one of the due occurrences can get a job, and the
	// newest has the time that a handler wants. These are a minute's at most.
	newestOnly := !due.AllowOverlap && s.view.Settings().Version >= feature.NewestOccurrence
	for newestOnly && c.Next != 0 && c.Next <= now && !missed(c.Next) {
		if missed(c.Time) {
			c.Missed++
		} else {
			c.Skipped++
		}
		c.Time, c.Next = c.Next, s.following(due.ScheduleSpec, c.Next)
	}

	// The last of the missed occurrences gets the job that stands for all.
	if missed(c.Next) || missed(c.Time) && due.SkipMissed {
		c.Action = op.ScheduleMiss
		c.Missed++
	}
	return c
}

// Op returns the op of a change to a schedule, with its job if it makes one.
func (s *Scheduler) Op(topic machine.TopicView, of *machine.Schedule, c *op.ScheduleChange) op.Op {
	o := c.Op(topic.ID)
	if o.Kind != op.KindPublish {
		return o
	}
	o.Timestamp, o.Priority = uint64(s.node.Wall()), of.Priority
	o.Key, o.Value = []byte(of.Key), []byte(of.Value)
	o.Headers = wire.AppendHeader([]byte(of.Headers), wire.HeaderScheduleName, of.Name)
	o.Headers = wire.AppendHeader(o.Headers, wire.HeaderScheduleTime, s.calendar.Format(clock.WallMillis(c.Time)))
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
	s.view.Work().Copy(o.ContentSize())
	return o
}
