package admin

import (
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/calendar"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// nextTimesShown is how many times a schedule has in an answer.
const nextTimesShown = 5

func scheduleBody(tag wire.JobTag, s *machine.Schedule) api.Schedule {
	body := api.Schedule{Name: s.Name, ScheduleSpec: specBody(s.ScheduleSpec), Paused: s.Next == 0, Next: nextTimes(s), Counts: api.ScheduleCounts(s.Counts)}
	if last := s.LastJob; last.Sequence != 0 {
		body.LastJob = &api.ScheduledJob{Job: scheduledJobID(tag, last), Time: timeOf(last.Time)}
	}
	return body
}

func nextTimes(s *machine.Schedule) []string {
	times := []string{}
	if s.Next == 0 {
		return times
	}
	following := func(t time.Time) time.Time { return t.Add(time.Duration(s.EveryMillis) * time.Millisecond) }
	if s.Cron != "" {
		rule, err := calendar.Parse(s.Cron, s.Zone)
		if err != nil { // another node knew the zone
			return append(times, timeOf(s.Next))
		}
		following = rule.Next
	}
	for t := time.UnixMilli(int64(s.Next)); len(times) < nextTimesShown; t = following(t) {
		times = append(times, api.FormatTime(t))
	}
	return times
}

func (h *handler) schedules(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	q := inspect.Query{Kind: inspect.QuerySchedules, Topic: pathName(r), Schedule: &inspect.ScheduleQuery{Name: p.Get("after")}}
	q.Max = int(p.number("max", inspect.SchedulesMax, 1, inspect.SchedulesMax))
	if p.failure != nil {
		p.failure.reply(w)
		return
	}
	a, ok := h.queryOrReply(w, r, q)
	if !ok {
		return
	}
	body := api.Schedules{Items: []api.Schedule{}}
	for _, s := range a.Schedules.Items {
		body.Items = append(body.Items, scheduleBody(a.Schedules.JobTag, s))
		if a.Schedules.More {
			body.Next = s.Name
		}
	}
	reply(w, http.StatusOK, body)
}

func (h *handler) schedule(w http.ResponseWriter, r *http.Request) {
	q := inspect.Query{Kind: inspect.QuerySchedule, Topic: pathName(r), Schedule: &inspect.ScheduleQuery{Name: pathSegment(r, "schedule")}}
	if a, ok := h.queryOrReply(w, r, q); ok {
		reply(w, http.StatusOK, scheduleBody(a.Schedules.JobTag, a.Schedules.Items[0]))
	}
}

// changeSchedule changes the schedule that the path names.
func (h *handler) changeSchedule(r *http.Request, action op.ScheduleAction, spec op.ScheduleSpec) (*inspect.ScheduleAnswer, *failure) {
	// Its jobs bypass the quotas, as a message that an operator publishes does.
	if s := scopeOf(r.Context()); s != nil && !s.User.May(access.Publish, pathName(r)) {
		return nil, newFailure(wire.CodeNotPermitted, "changing a schedule needs the rights operate and publish on its queue: ask the operator")
	}
	change := &inspect.ScheduleQuery{Name: pathSegment(r, "schedule"), Action: action, Spec: spec}
	a, f := h.query(r.Context(), inspect.Query{Kind: inspect.QueryScheduleChange, Topic: pathName(r), Schedule: change}, changeTimeout)
	return a.Schedules, f
}

func (h *handler) scheduleSet(w http.ResponseWriter, r *http.Request) {
	spec, f := readSchedule(w, r)
	if f != nil {
		f.reply(w)
		return
	}
	a, f := h.changeSchedule(r, op.ScheduleSet, spec)
	if f != nil {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, api.ScheduleSet{Schedule: scheduleBody(a.JobTag, a.Items[0]), Created: a.Created})
}

func (h *handler) scheduleDelete(w http.ResponseWriter, r *http.Request) {
	_, f := h.changeSchedule(r, op.ScheduleDelete, op.ScheduleSpec{})
	if f != nil && f.Name != wire.CodeUnknownSchedule.String() {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, api.ScheduleDeleted{Deleted: f == nil})
}

// scheduleSwitch returns the handler that pauses or resumes a schedule.
func (h *handler) scheduleSwitch(action op.ScheduleAction) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a, f := h.changeSchedule(r, action, op.ScheduleSpec{})
		if f != nil {
			f.reply(w)
			return
		}
		reply(w, http.StatusOK, scheduleBody(a.JobTag, a.Items[0]))
	}
}

func (h *handler) scheduleRun(w http.ResponseWriter, r *http.Request) {
	a, f := h.changeSchedule(r, op.ScheduleRun, op.ScheduleSpec{})
	if f != nil {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, api.ScheduleRun{Job: scheduledJobID(a.JobTag, a.Items[0].LastJob), Skipped: a.Skipped})
}

func scheduledJobID(tag wire.JobTag, job machine.ScheduledJob) string {
	return wire.JobID{Tag: tag, Partition: uint16(job.Partition), Sequence: uint64(job.Sequence)}.String()
}
