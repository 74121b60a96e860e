// Package scheduler is the leader's side of schedules (schedules.md). It reads
// the wall clock and the calendar, and proposes ops that say what became of
// occurrences and when the next one is. Package machine holds the schedules.
//
// It works in rounds. A round visits each topic that has a due schedule once,
// and proposes an op for each such schedule.
//
// Invariants:
//
//  1. It plans from the applied state alone. An op names the revision that it
//     was planned from, so Apply refuses a late or repeated one.
//  2. A round begins when the ops of the last one are applied. So no op is
//     proposed in vain, unless an operator changes its schedule meanwhile.
package scheduler

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// pendingMax limits how many ops of the scheduler are in flight.
	pendingMax = 1024
	// sleepMax is the longest time between two checks of the wall clock, so
	// that a jump of the clock is noticed soon.
	sleepMax = clock.Second
	// refusalPause is how long the scheduler waits after an op could not be
	// proposed or has failed.
	refusalPause = 250 * clock.Millisecond
)

// Host is the scheduler's interface to the node.
type Host interface {
	host.Node
	host.Proposer
	// Accepts reports whether the node leads, and its log takes ops.
	Accepts() bool
	IndexIsFull() bool
	Sessions() *session.Sessions
	// Stopping reports whether the node has begun its graceful shutdown.
	Stopping() bool
	// NeedsQuorum reports whether messages get op.FlagQuorum.
	NeedsQuorum() bool
}

// Scheduler proposes the occurrences of schedules.
type Scheduler struct {
	node     Host
	view     machine.View
	calendar Calendar

	pending   int           // ops that are proposed and have no outcome yet
	restUntil clock.Instant // no round begins before this time
	round     round
	warnings  host.Throttle
}

// round is the progress of one pass over the topics that have due schedules.
type round struct {
	visited   map[op.TopicID]bool // nil between rounds
	until     uint64              // the round handles occurrences up to this time, in Unix ms
	timetable machine.TimetableView
	inTopic   bool              // the schedules of timetable are being visited
	last      *machine.Schedule // the schedule of timetable that was visited last
}

// New returns a Scheduler. Without a calendar it proposes nothing.
func New(node Host, calendar Calendar) *Scheduler {
	return &Scheduler{node: node, view: node.View(), calendar: calendar}
}

// BeginEpoch is called when the node begins to serve.
func (s *Scheduler) BeginEpoch() { s.pending, s.restUntil, s.round = 0, 0, round{} }

// OnOutcome is called once for each op with the ref host.RefSchedule.
func (s *Scheduler) OnOutcome(res *machine.Result) {
	s.pending = max(0, s.pending-1)
	if res.Code != wire.CodeOK && res.Code != wire.CodeMutationFenced {
		s.restUntil = s.node.Now().Add(refusalPause)
	}
}

// Deadline returns the time at which Tick must run next, even if no event
// occurs.
func (s *Scheduler) Deadline() clock.Instant {
	first, ok := s.view.Schedules().NextTimetable(machine.TimetableView{})
	if !ok || s.calendar == nil || !s.node.Accepts() || s.node.Stopping() || s.pending >= pendingMax {
		return clock.Never
	}
	now := s.node.Now()
	if s.round.visited != nil {
		return now
	}
	if s.pending > 0 { // a round begins only when the previous round's ops are applied (invariant 2)
		return clock.Never
	}
	wait := min(max(int64(first.Next)-int64(s.node.Wall()), 0), sleepMax.Millis())
	return max(now.Add(clock.Duration(wait)*clock.Millisecond), s.restUntil)
}

// Tick is called in each turn. It shares the work budget of operators' queries,
// which run first.
func (s *Scheduler) Tick() {
	r, meter := &s.round, s.view.Work()
	for s.Deadline() <= s.node.Now() && !meter.Full(work.Queries) {
		meter.Step(work.Queries, "schedules")
		meter.Visit(1)
		switch {
		case r.visited == nil:
			*r = round{visited: map[op.TopicID]bool{}, until: uint64(s.node.Wall())}
		case r.inTopic:
			s.nextSchedule()
		default:
			s.nextTopic()
		}
	}
}

// nextTopic advances to the next topic that has a due schedule, or ends the
// round. Topics are ordered by due time, so a topic can come up again once its
// first ops are applied. It is then skipped.
func (s *Scheduler) nextTopic() {
	r := &s.round
	t, ok := s.view.Schedules().NextTimetable(r.timetable)
	if !ok || t.Next > r.until {
		*r = round{}
		return
	}
	r.timetable, r.last = t, nil
	r.inTopic = !r.visited[t.Topic]
	r.visited[t.Topic] = true
}

// nextSchedule proposes the op of the topic's next due schedule.
func (s *Scheduler) nextSchedule() {
	r := &s.round
	// The wall clock may have stepped back since the round began.
	r.until = min(r.until, uint64(s.node.Wall()))
	r.last = s.view.Schedules().Next(r.timetable.Topic, r.last)
	if r.last == nil || r.last.Next > r.until {
		r.inTopic = false
		return
	}

	topic, _ := s.view.Topic(r.timetable.Topic)
	change := s.plan(r.last)
	if change.Next == 0 {
		s.restUntil = s.node.Now().Add(refusalPause)
		if s.warnings.Due(s.node.Now()) {
			s.node.Logf(host.Warn, "schedule %q of %s waits: this node does not know its zone %q; upgrade it", change.Name, topic.Name, r.last.Zone)
		}
		return
	}
	o := s.Op(topic, r.last, &change)
	if s.node.Propose(&o, session.Ref{Kind: host.RefSchedule}) == wire.CodeOK {
		s.pending++
		return
	}
	// The occurrence stays due. If this round's own ops fill the log's queue,
	// the next round waits for them, and a pause would only limit the rate.
	if s.pending == 0 {
		s.restUntil = s.node.Now().Add(refusalPause)
	}
	r.inTopic = false
}
