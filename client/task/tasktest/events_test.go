//go:build linux || darwin

package tasktest

import (
	"context"
	"testing"

	"github.com/mortarmq/mortarmq/client/task"
)

var (
	payments = task.DefineTopic[string]("payments", task.TopicOptions{})
	ledger   = task.DefineSubscriber[string](payments, "ledger", task.SubscriberOptions{Start: task.StartLatest, OrderByKey: true})
)

// Goal: a simulation delivers an event twice, under the same id.
func TestEventArrivesTwice(t *testing.T) {
	mostCalls := 0
	Simulate(t, Options{}, func(t testing.TB, sim *Simulation) {
		app, calls := newApp(sim), map[string]int{}
		ledger.Handle(app, func(ctx context.Context, _ string) error {
			calls[task.EventID(ctx)]++
			return nil
		})
		sim.Work(app)
		id, err := payments.Publish(t.Context(), app, "anna", task.EventOptions{})
		sim.t.check(err)
		sim.Run()
		if len(calls) != 1 || calls[id] == 0 {
			t.Errorf("the event %s has had the calls %v", id, calls)
		}
		mostCalls = max(mostCalls, calls[id])
	})
	if mostCalls != 2 {
		t.Errorf("the event has arrived at most %d times", mostCalls)
	}
}
