package sim

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/calendar"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/wire"
)

// scheduleWatch follows all ops in the log that concern schedules. It computes
// the occurrences itself, and checks that each one either creates one job, or
// is counted once as skipped or missed.
type scheduleWatch struct {
	blindCheck
	w      *world
	log    firstApplied
	byName map[string]*modelSchedule
	named  map[string]machine.JobPlace // by schedule, even if deleted: the last job named after the schedule
	failed map[string]*failedRun       // by the name of a schedule's jobs
}

type modelSchedule struct {
	spec         op.ScheduleSpec
	next, passed uint64
	counts       machine.ScheduleCounts
	last         machine.ScheduledJob
}

// period returns the milliseconds between two occurrences. Every cron
// expression in a plan fires once a minute.
func (s *modelSchedule) period() uint64 { return cmp.Or(s.spec.EveryMillis, 60_000) }

func (sw *scheduleWatch) started(n *simNode) { sw.log.restarted(n) }

func (sw *scheduleWatch) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	isOfSchedule := len(o.Schedule) > 0 || len(sw.byName)+len(sw.failed) > 0 && (o.Kind == op.KindNack || o.Kind == op.KindExpire)
	if !sw.log.isNew(n, h) || !isOfSchedule || sw.w.Waived(PropertyOccurrences, "the model follows the log", sw.w.model.ifRolledBack()) {
		return
	}
	v := n.process.Machine().View()
	if res.Code == wire.CodeOK {
		sw.followFailures(v, o)
	}
	if len(o.Schedule) == 0 {
		return
	}
	c := o.ScheduleChange()
	if res.Code == wire.CodeOK && o.Kind == op.KindPublish {
		sw.checkOverlap(v, &c, &res.Append)
	}
	if res.Code == wire.CodeOK {
		sw.w.requests.checkSchedule(&c)
		sw.follow(&c, o, res)
	}
	want, got := sw.byName[c.Name], v.Schedules().ByName(o.Topic, c.Name)
	switch {
	case (want == nil) != (got == nil):
		sw.fail(&c, "it exists in only one of the model and the node")
	case want != nil && *want != modelSchedule{*got.ScheduleSpec, got.Next, got.Passed, got.Counts, got.LastJob}:
		sw.fail(&c, "it has next time %d and counts %+v, and should have %d and %+v", got.Next, got.Counts, want.next, want.counts)
	}
}

func (sw *scheduleWatch) fail(c *op.ScheduleChange, format string, args ...any) {
	sw.w.Fail(PropertyOccurrences, "schedule "+c.Name+": "+format, args...)
}

// follow updates the model of a schedule for an op that took effect.
func (sw *scheduleWatch) follow(c *op.ScheduleChange, o *op.Op, res *machine.Result) {
	s := sw.byName[c.Name]
	switch {
	case c.Action == op.ScheduleSet && s == nil:
		sw.byName[c.Name] = &modelSchedule{spec: c.Spec, next: c.Next}
	case s == nil:
		sw.fail(c, "it does not exist, and is changed")
	case c.Action == op.ScheduleSet:
		if s.next != 0 && s.spec.EveryMillis != c.Spec.EveryMillis {
			s.next = c.Next
		}
		s.spec = c.Spec
	case c.Action == op.ScheduleDelete:
		delete(sw.byName, c.Name)
	case c.Action == op.SchedulePause:
		s.next = 0
	case c.Action == op.ScheduleResume:
		s.next = c.Next
	case c.Action == op.ScheduleMiss, c.Action == op.ScheduleFire:
		sw.pass(s, c, o, res)
	}
}

// checkOverlap checks that an occurrence is skipped if and only if the schedule
// forbids overlap and its previous job has not started.
func (sw *scheduleWatch) checkOverlap(v machine.View, c *op.ScheduleChange, a *machine.Append) {
	s := sw.byName[c.Name]
	if s == nil {
		return // follow reports the missing schedule
	}
	g, _ := v.DefaultGroup(actor.ScheduledQueue)
	last := sw.named[c.Name]
	_, started := v.Delivery(g.ID, last.Partition, last.Sequence)
	held := !s.spec.AllowOverlap && last.Sequence != 0 && !started && !v.Settled(g.ID, last.Partition, last.Sequence)
	if held == a.Present {
		sw.fail(c, "its last job holds it up: %t; it makes a job: %t", held, a.Present)
	}
	if a.Present {
		s.last = machine.ScheduledJob{Partition: a.Partition, Sequence: a.Sequence, Time: c.Time}
	}
	if a.Present && !s.spec.AllowOverlap {
		sw.named[c.Name] = machine.JobPlace{Partition: a.Partition, Sequence: a.Sequence}
	}
}

// pass advances the schedule s over its occurrences up to c.Time, and counts
// each as fired, skipped or missed.
func (sw *scheduleWatch) pass(s *modelSchedule, c *op.ScheduleChange, o *op.Op, res *machine.Result) {
	if s.next <= s.passed || c.Time < s.next || (c.Time-s.next)%s.period() != 0 {
		sw.fail(c, "an op is about the time %d, which is no open occurrence: the last was %d, and the next is %d", c.Time, s.passed, s.next)
		return
	}
	missed := (c.Time-s.next)/s.period() + 1
	// An op without a job has no timestamp, so assume the latest wall time of
	// any node.
	now, lastMissed := uint64(sw.w.wallMax), c.Time
	if c.Action == op.ScheduleFire {
		skipped := sw.overtaken(s, c, o)
		s.counts.Skipped += skipped
		missed -= skipped + 1
		now, lastMissed = o.Timestamp, c.Time-(skipped+1)*s.period()
		sw.checkJob(s, c, o, res)
	}
	if missed > 0 {
		sw.w.Coverage.Reach("sim.occurrence_missed")
		if lastMissed+wire.MissedAfterMillis >= now {
			sw.fail(c, "the occurrence at %d counts as missed at %d", lastMissed, now)
		}
	}
	s.counts.Missed += missed
	s.passed, s.next = c.Time, c.Time+s.period()
}

// overtaken returns how many earlier occurrences are skipped, rather than
// missed, because the occurrence at c.Time replaces them. That happens only if
// the schedule forbids overlap, and then c.Time must be the newest occurrence
// that is due.
func (sw *scheduleWatch) overtaken(s *modelSchedule, c *op.ScheduleChange, o *op.Op) (n uint64) {
	if s.spec.AllowOverlap {
		return 0
	}
	if c.Time+s.period() <= o.Timestamp {
		sw.fail(c, "the occurrence at %d gets the job at %d, when a newer one is due", c.Time, o.Timestamp)
	}
	for t := c.Time - s.period(); t >= s.next && t+wire.MissedAfterMillis >= o.Timestamp; t -= s.period() {
		sw.w.Coverage.Reach("sim.occurrence_overtaken")
		n++
	}
	return n
}

// checkJob checks the time and the content of the job that an op publishes for
// an occurrence, and counts the occurrence as fired or skipped.
func (sw *scheduleWatch) checkJob(s *modelSchedule, c *op.ScheduleChange, o *op.Op, res *machine.Result) {
	isMissed := func(t uint64) bool { return t+wire.MissedAfterMillis < o.Timestamp }
	nominal := new(calendar.Calendar).Format(clock.WallMillis(c.Time))
	switch {
	case c.Time > o.Timestamp:
		sw.fail(c, "the occurrence at %d fires early, at %d", c.Time, o.Timestamp)
	case isMissed(c.Time + s.period()), isMissed(c.Time) && s.spec.SkipMissed:
		sw.fail(c, "the occurrence at %d is missed, and gets a job at %d", c.Time, o.Timestamp)
	case string(o.Value) != s.spec.Value || string(wire.Headers(o.Headers).Get(wire.HeaderScheduleTime)) != nominal:
		sw.fail(c, "its job for %s has the value %q and the headers %q", nominal, o.Value, o.Headers)
	case res.Append.Present:
		sw.w.Coverage.Reach("sim.occurrence_fired")
		s.counts.Jobs++
	default:
		sw.w.Coverage.Reach("sim.occurrence_skipped")
		s.counts.Skipped++
	}
}
