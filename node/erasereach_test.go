package node

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/calendar"
	"github.com/mortarmq/mortarmq/node/declaration"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// Goal: the headers of a hook do not make a job part of an erasure, because any
// publisher can set them.
func TestErasureIgnoresCopiedHookHeaders(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	dead := f.reject(f.startWith(personal, "1", api.Options{}))
	headers := wire.AppendHeader(wire.AppendHeader(nil, joboption.HeaderEndedJob, dead.id.String()), joboption.HeaderEndedQueue, "q")
	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
	answerTo(f, operator.Publish{Topic: "kids", Headers: headers})
	answerTo(f, operator.Erase{Receipt: r})
	answerTo(f, operator.Publish{Topic: "kids", Headers: headers})
	f.awaitErasure(r)
	kids, _ := f.node.view.DefaultGroup("kids")
	f.equal(f.node.view.Settled(kids.ID, 0, 1) || f.node.view.Settled(kids.ID, 0, 2), false)
}

// Goal: an erasure of a key or a job reaches a hook in another queue, whatever
// has become of the hook, and also after retention has removed its record.
func TestEraseHookInOtherQueue(t *testing.T) {
	t.Parallel()
	for _, fate := range []string{"waiting", "done", "dead", "dead in a named topic"} {
		for _, key := range []string{"", "cust-17"} {
			t.Run(fate+"/"+key, func(t *testing.T) {
				f := newErasable(t)
				if fate == "dead in a named topic" {
					answerTo(f, operator.Configure{Configuration: op.Configuration{Topic: "failed", Create: true, Queue: true}})
					answerTo(f, operator.Configure{Configuration: op.Configuration{Topic: "kids", SetDeadLetterTopic: true, DeadLetterTopic: "failed"}})
				}
				dead := f.reject(f.startWith(key, personal, api.Options{OnDead: "undo?queue=kids"}))
				kids, _ := f.node.view.TopicByName([]byte("kids"))
				if fate == "done" {
					f.equal(f.finish(f.receive("kids"), `"`+personal+`"`), wire.CodeOK)
				} else if fate != "waiting" {
					f.reject(f.receive("kids"))
				}
				for i := 0; i < 30 && fate != "waiting" && f.node.view.Erasures().IsKept(kids.ID, 0, 1); i++ {
					f.pass(10 * clock.Second)
				}
				f.pass(clock.Second)
				f.equal(f.node.view.LastSeq(kids.ID, 0), op.Sequence(1))
				f.equal(f.node.view.Erasures().IsKept(kids.ID, 0, 1), fate == "waiting")

				r := inspect.ReceiptOfJob([16]byte{1}, "q", dead.id.String())
				if key != "" {
					r = inspect.ReceiptOfKey([16]byte{1}, []byte(key), []string{"q"})
				}
				answerTo(f, operator.Erase{Receipt: r})
				f.awaitErasure(r)
			})
		}
	}
}

// Goal: the erasure of the middle key of three takes all descendants, although
// they have other tags. The root goes on.
func TestEraseMiddleKey(t *testing.T) {
	t.Parallel()
	const text = `"` + personal + `"`
	f := newErasable(t)
	spawn := func(parent flowJob, key, value string) flowJob {
		child := []wire.Pub{{Key: []byte(key), Value: []byte(value)}}
		f.mustCall(parent, "set", wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids"), Children: child})
		return f.receive("kids")
	}
	root := f.startWith("shop", "1", api.Options{})
	middle := spawn(root, personal, text)
	order := spawn(middle, "order-1", text)
	f.save(order, "step", text)
	f.equal(f.finish(spawn(order, "", text), text), wire.CodeOK)
	f.equal(f.finish(order, text), wire.CodeOK)
	q := f.lookupOf(root)
	q.Result = true

	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), []string{"kids"})
	answerTo(f, operator.Erase{Receipt: r})
	f.until("the removal", func() bool { return f.node.view.Erasures().LastRemoved() != 0 })
	f.equal(f.finish(root, "2"), wire.CodeOK)
	f.awaitErasure(r)
	f.equal(string(answerTo(f, q).Result), "2")
}

func withCalendar(c *Config) { c.Calendar = new(calendar.Calendar) }

// Goal: an erasure deletes the key's schedules, limits and pause, and no other.
// That includes what an app's declaration has stored about a schedule.
func TestEraseSchedulesAndLimits(t *testing.T) {
	t.Parallel()
	f := newFlows(t, withCalendar)
	own := op.ScheduleSpec{EveryMillis: 3_600_000, Key: personal, Value: personal}
	f.mustAsk(scheduleQuery("remind-"+personal, op.ScheduleSet, own))
	f.mustAsk(scheduleQuery("stays", op.ScheduleSet, op.ScheduleSpec{EveryMillis: 3_600_000, Key: "other"}))
	section := &declaration.Section{Topic: "q", IsQueue: true, IsServed: true}
	section.Values = []declaration.Value{{Key: declaration.NewKey("", declaration.KindTask, "report"), Text: declaration.TaskText(nil)}}
	for _, name := range []string{"report", "bill-" + personal} {
		key := declaration.NewKey("", declaration.KindSchedule, name)
		section.Values = append(section.Values, declaration.Value{Key: key, Text: operator.ScheduleText(&own), Schedule: &own})
	}
	document := &declaration.Document{App: "shop", Sections: []*declaration.Section{section}}
	f.equal(document.Seal(), nil)
	answerTo(f, operator.Declare{Document: document})
	for _, key := range []string{personal, "other"} {
		f.mustAsk(limitQuery(op.LimitChange{Key: key, Limits: op.Overrides("").With(op.SettingMaxRunningPerKey, 2)}))
		f.mustAsk(limitQuery(op.LimitChange{Key: key, Pause: true}))
	}
	f.pass(3 * clock.Second)
	f.kill() // the limits come from a checkpoint
	f.pass(clock.Second)

	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
	want := api.ErasureCounts{Schedules: 3, Limits: 1}
	f.equal(answerTo(f, inspect.PlanErasure{Receipt: r}).Plan.Total, want)
	answerTo(f, operator.Erase{Receipt: r})
	f.awaitErasure(r)
	f.equal(f.erasure(r).Removed, want)
	queue, _ := f.node.view.DefaultGroup("q")
	f.equal(len(f.node.view.Schedules().Of(queue.Topic, "")), 1)
	f.equal(f.node.view.Schedules().ByName(queue.Topic, "stays") != nil, true)
	f.equal(f.node.view.Budgets().NextLimitedKey(queue.ID, ""), "other")
	f.equal(f.node.view.Budgets().NextLimitedKey(queue.ID, "other"), "")
	f.equal(f.node.view.Declarations().Item(queue.Topic, declaration.NewKey("", declaration.KindSchedule, "report")).Value != "", true)
}

// Goal: the dry run refuses more schedules than one op should delete.
func TestErasureOfManySchedulesIsRefused(t *testing.T) {
	t.Parallel()
	f := newFlows(t, withCalendar)
	plan := inspect.PlanErasure{Receipt: inspect.ReceiptOfKey([16]byte{1}, []byte("a"), nil)}
	for i := range 1001 {
		if i == 1000 {
			f.equal(answerTo(f, plan).Plan.Refusal, "")
		}
		f.mustAsk(scheduleQuery(fmt.Sprint(i), op.ScheduleSet, op.ScheduleSpec{EveryMillis: 3_600_000, Key: "a"}))
	}
	refused := answerTo(f, plan).Plan
	f.contains(refused.Refusal, "at most 1000 schedules")
	f.equal(refused.RefusalCode, "QUOTA_EXCEEDED")
	plan.Receipt.KeepsPublished = true
	f.contains(f.ask(query.New(inspect.CheckErasure{PlanErasure: plan})).Message, "at most 1000 schedules")
}
