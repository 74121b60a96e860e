package sim

// This file checks that a broker eventually removes all data of finished jobs
// and expired messages. That takes weeks, so the check runs a copy of a node,
// whose clock can jump ahead.

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/operator"
)

const (
	// aeon is longer than any delay, window or retention of a plan.
	aeon = 1001 * clock.Hour
	// aeonsMax limits how often the clock jumps by an aeon. One jump is not
	// enough, because some periods begin only when another period has ended.
	aeonsMax = 60
)

// checkEmpty checks that a copy of the leader keeps no data once all jobs and
// retention periods have ended. It runs at the end of a run, while the leader
// serves.
func checkEmpty(w *world) {
	if w.Stopped || w.Plan.Knob("empties") == 0 || w.Waived(PropertyLeak, "nothing outlasts its retention", w.model.ifSpoiled(w.leader)) {
		return
	}
	r, err := runCopy(w.leader, w.wallMax)
	if err == nil {
		err = r.empty()
	}
	if err != nil {
		w.Fail(PropertyLeak, "a copy of %s: %v", w.leader.net.Name(), err)
	}
}

// empty ends all jobs, and lets time pass until every table is empty and no
// file has any content.
func (r *restored) empty() error {
	left := ""
	for range aeonsMax {
		for _, q := range clearingChanges(r.process.Machine().View()) {
			if err := r.ask(q); err != nil {
				return err
			}
		}
		r.now = clock.Reading{Mono: r.now.Mono.Add(aeon), Wall: r.now.Wall + clock.WallMillis(aeon.Millis())}
		if err := r.until(func() bool { return r.disk.Idle() && r.out.Deadline > r.now.Mono.Add(100*clock.Millisecond) }); err != nil {
			return err
		}
		if left = r.leftover(); left == "" {
			r.history.w.Coverage.Reach("sim.all_empty")
			return nil
		}
	}
	return fmt.Errorf("long after all jobs and retention have ended, it keeps %s", left)
}

// clearingChanges returns the admin requests that make a broker drop all its
// messages and jobs. They set a minimal retention, delete the schedules and
// purge the queues.
func clearingChanges(v machine.View) (changes []query.Query) {
	rules := op.Overrides("").With(op.SettingRetentionMillis, 1).With(op.SettingDeadLetterRetention, 1).With(op.SettingRetentionForce, 1)
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		if t.DeadLetterTopic != "" { // it rules out dlq_retention_ms
			changes = append(changes, query.New(operator.Configure{Configuration: op.Configuration{Topic: t.Name, SetDeadLetterTopic: true}}))
		}
		if !t.IsTwin && v.TopicOverrides(t.ID).Value(op.SettingRetentionMillis) != 1 {
			changes = append(changes, query.New(operator.Set{Topic: t.Name, Changes: rules}))
		}
		for _, s := range v.Schedules().Of(t.ID, "") {
			changes = append(changes, query.New(operator.ChangeSchedule{Topic: t.Name, Name: s.Name, Action: op.ScheduleDelete}))
		}
		if g, isQueue := v.DefaultGroup(t.Name); isQueue { // a hook job may wait forever for a queue that is never created
			changes = append(changes, query.New(operator.PurgeGroup{Group: g.Name}))
		}
	}
	// The records of ended jobs are swept only as a side effect of other ops,
	// so add enough ops.
	ends, _ := v.Ends()
	first, _ := v.NextTopic(0)
	return append(changes, slices.Repeat([]query.Query{query.New(operator.Set{Topic: first.Name, Changes: rules})}, min(ends, 4)+ends/16)...)
}

func (r *restored) leftover() string {
	if tables := r.process.Machine().Leftovers(); len(tables) > 0 {
		return strings.Join(tables, ", ")
	}
	v := r.process.Machine().View()
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		for _, p := range [...]op.PartitionID{0, op.ResultsPartition, op.StepsPartition, op.HistoryPartition, op.StreamsPartition} {
			if first, last := v.FirstSeq(t.ID, p), v.LastSeq(t.ID, p); last > 0 && first <= last {
				return fmt.Sprintf("the records %d to %d of %s partition %d", first, last, t.Name, p)
			}
		}
	}
	return findMarker(r.disk, r.history.w.contents.markers)
}

// contentSample collects markers, which are short byte strings to search the
// files for, from the values and error texts in the log. For each class of op,
// it takes a marker from the 1st, 8th, 64th (and so on) value or text.
type contentSample struct {
	blindCheck
	seen    map[opClass]uint
	markers [][]byte
}

func (c *contentSample) opApplied(_ *simNode, _ *op.Header, o *op.Op, _ *machine.Result) {
	change := o.WorkflowChange()
	for _, content := range [...][]byte{o.Value, o.Text, change.Value} {
		if class := (opClass{o.Kind, change.Action}); len(content) >= markerSize {
			c.seen[class]++
			if n := c.seen[class]; bits.OnesCount(n) == 1 && bits.Len(n)%3 == 1 {
				c.markers = appendMarker(c.markers, content)
			}
		}
	}
}
