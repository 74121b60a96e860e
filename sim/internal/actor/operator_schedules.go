package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// ScheduledQueue is the queue to which the plan's schedules publish. Only a
// scheduleWorker reads it.
const ScheduledQueue = "scheduled"

// scheduleOperator is the operator of the plan's schedules. It sends one change
// at a time, and repeats it until a leader has responded. After the fault phase
// it waits until no occurrence is overdue, and then pauses all schedules.
type scheduleOperator struct {
	w       *Actors
	begun   bool
	ended   bool
	changes []query.Query
	query   uint64 // the id of the query in flight for changes[0], or 0
	term    int    // Node.Term of the node that got the query
}

var scheduleActions = map[string]op.ScheduleAction{
	"set": op.ScheduleSet, "pause": op.SchedulePause, "resume": op.ScheduleResume, "run": op.ScheduleRun, "delete": op.ScheduleDelete,
}

func (k *scheduleOperator) begin(e *plan.Event) {
	if !k.begun {
		k.begun = true
		c := &op.Configuration{Topic: ScheduledQueue, Create: true, Queue: true, Partitions: uint16(1 + e.Seed%2)}
		c.Settings = c.Settings.With(op.SettingGroupIdle, 0).With(op.SettingRetentionSettled, 0)
		c.Settings = c.Settings.With(op.SettingAttempts, 4).With(op.SettingBackoffBase, 2500).With(op.SettingBackoffMax, 5000)
		k.changes = append(k.changes, query.New(operator.Configure{Configuration: *c}))
		k.pursue()
	}
	if e.Word("do") == "purge" {
		k.changes = append(k.changes, query.New(operator.PurgeGroup{Group: wire.DefaultGroupName(ScheduledQueue)}))
		return
	}
	for i := range e.Int("n") {
		name := fmt.Sprint("s", e.Int("number")+i)
		spec := op.ScheduleSpec{Cron: "* * * * *", SkipMissed: e.On("skip_missed"), AllowOverlap: e.On("overlap"), Value: "job of " + name}
		if every := e.Span("every"); every > 0 {
			spec.Cron, spec.EveryMillis = "", uint64(max(every.Millis(), wire.MinEveryMillis))
		}
		k.add(operator.ChangeSchedule{Name: name, Action: scheduleActions[e.Word("do")], Spec: spec})
	}
}

func (k *scheduleOperator) add(change operator.ChangeSchedule) {
	// Alternate between two users, so that checkpoints and replicas must track
	// each user's share of the schedules.
	change.Topic, change.Login = ScheduledQueue, &access.Login{User: &access.User{Name: fmt.Sprint("timekeeper", len(k.changes)%2)}}
	k.changes = append(k.changes, query.New(change))
}

// pursue calls send at short intervals until the schedule operator has
// finished. So a change is sent as soon as a node serves, and again after a
// failover.
func (k *scheduleOperator) pursue() {
	if !k.ended {
		k.w.After(operatorPause, k.pursue)
		k.send()
	}
}

func (k *scheduleOperator) send() {
	n := k.w.Leader()
	if !k.w.Ready || !n.Serving() || k.query != 0 && k.term == n.Term() {
		return
	}
	v := n.Process().Machine().View()
	if len(k.changes) == 0 && k.w.Quiesced {
		k.finish(v, uint64(n.Wall()))
	}
	if len(k.changes) > 0 {
		k.query, k.term = n.Query(k.changes[0]), n.Term()
	}
}

// finish pauses the schedules that have caught up with the wall clock time now.
// The schedule operator ends when no schedule has a next occurrence.
func (k *scheduleOperator) finish(v machine.View, now uint64) {
	t, _ := v.TopicByName([]byte(ScheduledQueue))
	k.ended = true
	for _, s := range v.Schedules().Of(t.ID, "") {
		k.ended = k.ended && s.Next == 0
		if s.Next > now {
			k.add(operator.ChangeSchedule{Name: s.Name, Action: op.SchedulePause})
		}
	}
}

func (k *scheduleOperator) takeAnswer(a *query.Reply) {
	if k.query == 0 || a.ID != k.query {
		return
	}
	k.w.Trace("schedule operator: %v %s", a.Code, a.Message)
	k.query = 0
	// These codes end the change. The queue can be unknown only if a disk has
	// lost it, and then resending the change would not help.
	switch a.Code {
	case wire.CodeOK, wire.CodeUnknownSchedule, wire.CodeUnknownTopic, wire.CodeUnknownGroup:
		k.changes = k.changes[1:]
		k.w.After(0, k.send)
	default:
	}
}

func (k *scheduleOperator) unfinished() string {
	if k.begun && !k.ended {
		return fmt.Sprintf("a schedule is overdue, or one of %d changes of schedules waits", len(k.changes))
	}
	return ""
}
