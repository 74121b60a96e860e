package sim

import (
	"math"
	"strings"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// expectCounters compares the current counters of a group with the values that
// an event expects.
func expectCounters(w *world, e *plan.Event) {
	name := actor.GroupOf(e)
	if !w.leader.serving() {
		w.Fail(PropertyExpectation, "the counters of group %s cannot be read: the node does not serve", name)
		return
	}
	v := w.leader.process.Machine().View()
	g, exists := v.GroupByName([]byte(name))
	if exists == e.On("absent") {
		w.Fail(PropertyExpectation, "the group %s exists: %v", name, exists)
	}
	if !exists {
		return
	}
	counters := map[string]int64{"charges": 0, "charged_most": 0, "members": int64(len(g.Members))}
	for p := range g.Partitions {
		if only := e.Int("partition"); only < 0 || only == int64(p) {
			counters["first"] += int64(v.FirstSeq(g.Topic, op.PartitionID(p)))
			counters["in_gaps"] += int64(v.Gaps(g.Topic, op.PartitionID(p)).Count(1, v.LastSeq(g.Topic, op.PartitionID(p))))
			addCounters(counters, v, g.ID, op.PartitionID(p))
		}
	}
	for _, a := range e.Args {
		counter, low, high := bounds(a)
		if got, ok := counters[counter]; ok && (got < low || got > high) {
			w.Fail(PropertyExpectation, "group %s: %s is %d, wanted %s=%d", name, counter, got, a.Name, a.Value)
			return
		}
	}
}

// addCounters adds the counters of one partition.
func addCounters(counters map[string]int64, v machine.View, g op.GroupID, p op.PartitionID) {
	c, _ := v.Cursor(g, p)
	for _, a := range [...]plan.Arg{
		{Name: "floor", Value: int64(c.Floor)}, {Name: "next", Value: int64(c.NextFirst)}, {Name: "start", Value: c.Start},
		{Name: "handed", Value: int64(c.Handed)}, {Name: "dead", Value: int64(c.Dead)}, {Name: "unsettled", Value: int64(c.Unsettled)},
		{Name: "delivered", Value: int64(c.Delivered)}, {Name: "dropped", Value: int64(c.Dropped)}, {Name: "dlq", Value: int64(c.DLQ)},
		{Name: "quarantined", Value: int64(c.Quarantined)}, {Name: "retries", Value: int64(c.Retries)}, {Name: "expired", Value: int64(c.Expired())},
	} {
		counters[a.Name] += a.Value
	}
	for d, ok := v.NextDelivery(g, p, 0); ok; d, ok = v.NextDelivery(g, p, d.Sequence) {
		counters["charges"] += int64(d.Charges)
		counters["charged_most"] = max(counters["charged_most"], int64(d.Charges))
	}
}

// bounds returns the counter that an argument is about, and the values that it
// allows.
func bounds(a plan.Arg) (counter string, low, high int64) {
	if counter, ok := strings.CutSuffix(a.Name, "_min"); ok {
		return counter, a.Value, math.MaxInt64
	}
	if counter, ok := strings.CutSuffix(a.Name, "_max"); ok {
		return counter, math.MinInt64, a.Value
	}
	return a.Name, a.Value, a.Value
}
