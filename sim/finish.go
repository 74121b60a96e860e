package sim

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// Limits of what follows the fault phase, in virtual time.
const (
	declareMax = 5 * clock.Minute // until the plan's topics are declared
	damagedMax = clock.Minute     // with a damaged partition, which never finishes
	restTime   = 3 * clock.Second // for frames of dead clients that are still on their way
	closeMax   = 2 * clock.Minute
	stopMax    = clock.Minute
	readMax    = clock.Minute
)

// finish runs what follows the fault phase. Clients and groups finish their
// work, the clients leave, the node stops, and its files are verified. Then the
// node starts once more, its logs are read, and the history is judged.
func (w *world) finish() {
	if w.Stopped || !w.drain() {
		return
	}
	w.runUntil(w.Now.Add(restTime), func() bool { return false })
	if !w.drain() || !w.disconnectAll() || !awaitBackups(w) || !awaitRepairs(w) || !w.retained.awaitSpace() || !w.replicas.converge() || !w.stopNodes() {
		return
	}
	w.rot.undoUnnoticed(w.nodes)
	for _, n := range w.nodes {
		verifyOffline(n)
	}
	compareSegments(w)
	if w.Stopped || !w.readLogs() {
		return
	}
	w.completeHistory()
	w.leases.check(&w.Rec.History)
	v := checker.Check(&w.Rec.History, checker.Options{})
	if len(w.Queues) > 0 {
		jobs := w.queues.judge()
		v.Findings = append(v.Findings, jobs.Findings...)
		v.Inconclusive = append(v.Inconclusive, jobs.Inconclusive...)
	}
	w.judge.inconclusive = v.Inconclusive
	if w.model.beyond != nil {
		v.Findings = w.model.unwaived(v.Findings)
	}
	w.Findings = append(w.Findings, v.Findings...)
}

// drain waits until every client has finished and every group has settled all
// messages. It reports false when the run has ended.
func (w *world) drain() bool {
	if !w.Ready && !w.runUntil(w.Now.Add(declareMax), func() bool { return w.Ready }) {
		w.failStuck("the plan's topics are not declared")
		return false
	}
	reason := ""
	started, checkAt := w.Now, w.Now
	ok := w.runUntil(started.Add(w.Plan.Span("drain_max")), func() bool {
		if w.model.damageNamed && !w.clustered() && w.Now > started.Add(damagedMax) {
			w.failStuck(reason)
			return false
		}
		if w.Now < checkAt {
			return false
		}
		checkAt = w.Now.Add(10 * clock.Millisecond)
		reason = w.unfinished()
		return reason == "" && !w.actors.EndHanging()
	})
	if !ok && !w.Stopped {
		w.failStuck(reason)
	}
	return ok
}

// failStuck ends the run because something never finished. That is a broken
// property, unless a fault beyond the fault model waives it.
func (w *world) failStuck(reason string) {
	m := &w.model
	lost := waiver.When(m.lossWaived, "clients wait for messages that are lost")
	refused := waiver.When(m.ifBeyondAlone() != "" && m.damageNamed, "a damaged partition is refused")
	if !w.Waived(PropertyLiveness, "nothing stays stuck", lost, refused) {
		w.Fail(PropertyLiveness, "at %s, %s after the fault phase: %s", stage.FormatInstant(w.Now), stage.FormatInstant(w.Now-clock.Instant(w.Plan.End)), reason)
		return
	}
	if !m.lossWaived {
		m.refused = "a partition is damaged and was refused: " + reason
	}
	w.Stopped = true
}

// unfinished describes what the run still waits for, "" for nothing.
func (w *world) unfinished() string {
	if !w.leader.serving() {
		return "the node does not serve: " + w.leader.lastDown
	}
	if s := w.actors.Unfinished(); s != "" {
		return s
	}
	hanging := w.actors.HangingGroups()
	v := w.leader.process.Machine().View()
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		if t, _ := v.Topic(g.Topic); g.Shared && !w.actors.Reads(t.Name, g.Name) {
			continue
		}
		for p := range g.Partitions {
			if p == 0 && slices.Contains(hanging, g.Name) {
				continue
			}
			if c, ok := v.Cursor(g.ID, op.PartitionID(p)); ok && c.Unsettled > 0 {
				return fmt.Sprintf("group %q has %d unsettled messages in partition %d (floor %d, next %d, last %d, %d dead)",
					g.Name, c.Unsettled, p, c.Floor, c.NextFirst, c.LastSeq, c.Dead)
			}
		}
	}
	return ""
}

// disconnectAll lets every client leave. The node must forget all connections.
func (w *world) disconnectAll() bool {
	w.judge.sampleDrained()
	w.actors.Disconnect()
	ok := w.runUntil(w.Now.Add(closeMax), func() bool {
		return w.leader.serving() && w.connections() == 0
	})
	if !ok && !w.Stopped {
		w.Fail(PropertyLeak, "%d connections are left after every client has gone", w.connections())
	}
	return ok
}

// connections returns how many clients the nodes have.
func (w *world) connections() (count int) {
	for _, n := range w.nodes {
		if n.process != nil {
			count += int(n.process.Sessions().Stats().Connections)
		}
	}
	return count
}

// stopNodes asks the nodes to stop and waits until they have.
func (w *world) stopNodes() bool {
	w.beforeEnding = map[string]uint64{}
	w.Coverage.AddTo(w.beforeEnding)
	for _, n := range w.nodes {
		n.stopping = true
		n.stop(0)
	}
	ok := w.runUntil(w.Now.Add(stopMax), func() bool {
		return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.process != nil })
	})
	if !ok && !w.Stopped {
		w.Fail(PropertyLiveness, "the node was asked to stop and did not")
	}
	return ok
}
