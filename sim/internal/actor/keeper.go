package actor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// keeper is the operator of the plan's queues: it makes them, and purges their
// groups. It repeats each change until a leader has answered it.
type keeper struct {
	w       *Cast
	changes []*queueChange
	refused bool // the format version has no queues, and the fault phase is over
}

// queueChange is a change that is not made yet.
type queueChange struct {
	inspect.Query
	queue *stage.Queue // nil for a dead-letter topic that is no queue
	query uint64       // that has no answer, or 0
	term  int          // of the node that was asked
	last  []int        // of a purge: the records of each partition when it was asked
}

const keeperPause = 50 * clock.Millisecond

func (k *keeper) begin(e *plan.Event) {
	switch q := k.w.QueueOf(e); {
	case q == nil:
	case e.Kind.Name == "purge_jobs":
		group := cmp.Or(stage.SharedGroupOf(e), wire.DefaultGroupName(q.Name))
		k.add(&queueChange{queue: q, Query: inspect.Query{Kind: inspect.QueryGroupPurge, Group: group}})
	case q.Event == e:
		k.add(&queueChange{queue: q, Query: inspect.Query{Kind: inspect.QueryConfigure, Topic: q.Name, Configuration: configurationOf(q)}})
	}
}

func configurationOf(q *stage.Queue) *op.Configuration {
	c := &op.Configuration{Topic: q.Name, Create: true, Partitions: uint16(q.Int("partitions")), Queue: true, ByKey: q.On("by_key")}
	c.Settings = c.Settings.
		With(op.SettingLease, uint64(q.Lease.Millis())).
		With(op.SettingAttempts, uint64(q.Int("attempts"))).
		With(op.SettingBackoffBase, uint64(q.Span("backoff").Millis())).
		With(op.SettingBackoffMax, stage.QueueBackoffMaxMillis).
		With(op.SettingRetentionGrace, 1000).
		With(op.SettingGroupIdle, 0).
		With(op.SettingMaxBlocked, uint64(q.Int("max_blocked"))).
		With(op.SettingDedupWindow, uint64(q.Span("dedup_window").Millis()))
	if target := q.Int("dead_letters"); target >= 0 {
		c.DeadLetterTopic, c.SetDeadLetterTopic = stage.QueueName(target), true
	}
	return c
}

// quiesce makes the dead-letter topics that the plan has not made.
func (k *keeper) quiesce() {
	for _, q := range k.w.Queues {
		if q.At >= k.w.Plan.End { // its event comes too late
			k.begin(q.Event)
		}
		if name := configurationOf(q).DeadLetterTopic; name != "" && k.w.Queue(name) == nil {
			k.add(&queueChange{Query: inspect.Query{Kind: inspect.QueryConfigure, Topic: name, Configuration: &op.Configuration{Topic: name, Create: true, Partitions: 1}}})
		}
	}
}

func (k *keeper) add(c *queueChange) {
	k.changes = append(k.changes, c)
	k.pursue(c)
}

// pursue asks for a change when a node serves, and again after a failover.
func (k *keeper) pursue(c *queueChange) {
	if !slices.Contains(k.changes, c) || k.refused {
		return
	}
	k.w.After(keeperPause, func() { k.pursue(c) })
	n := k.w.Leader()
	if !k.w.Ready || !n.Serving() || c.query != 0 && c.term == n.Term() {
		return
	}
	if n.Process().Machine().View().Settings().Version < op.VersionFourth {
		k.refused = k.w.Quiesced && slices.ContainsFunc(k.w.nodes, func(n Node) bool { return n.BinaryVersion() < op.VersionFourth })
		return
	}
	if c.Kind == inspect.QueryGroupPurge {
		c.last = nil
		for _, records := range c.queue.Records {
			c.last = append(c.last, len(records))
		}
	}
	c.query, c.term = n.Query(c.Query), n.Term()
}

func (k *keeper) takeAnswer(a *inspect.Answer) {
	i := slices.IndexFunc(k.changes, func(c *queueChange) bool { return c.query == a.ID })
	if i < 0 {
		return
	}
	c := k.changes[i]
	k.w.Trace("keeper: %v %s", a.Code, a.Message)
	if c.query = 0; a.Code != wire.CodeOK && a.Code != wire.CodeUnknownGroup {
		return
	}
	k.changes = slices.Delete(k.changes, i, i+1)
	switch {
	case a.Code != wire.CodeOK || c.queue == nil:
	case c.Kind == inspect.QueryGroupPurge:
		k.checkPurged(c)
	default:
		c.queue.Ready, c.queue.TopicID = true, uint16(a.Topics[0].ID)
		for _, client := range k.w.clients {
			if app, ok := client.(*application); ok {
				app.wake()
			}
		}
	}
}

// checkPurged checks that a purge has left nothing that was there before it.
func (k *keeper) checkPurged(c *queueChange) {
	k.w.Coverage.Reach("sim.jobs_purged")
	n := k.w.Leader()
	if !n.Serving() || k.w.Excused(checker.PropertyJobEnds, "a purge takes all jobs", k.w.faults.IfLoss()) {
		return
	}
	v := n.Process().Machine().View()
	g, _ := v.GroupByName([]byte(c.Group))
	for p, last := range c.last {
		if cursor, _ := v.Cursor(g.ID, op.PartitionID(p)); int(cursor.Floor) < last {
			k.w.Fail(checker.PropertyJobEnds, "group %q is purged, and still has sequence %d of partition %d", c.Group, cursor.Floor+1, p)
		}
	}
}

// IsPurging reports whether an operator is purging a group, which has the name
// that it has inside the broker.
func (w *Cast) IsPurging(group string) bool {
	return slices.ContainsFunc(w.keeper.changes, func(c *queueChange) bool { return c.Group == group })
}

func (k *keeper) unfinished() string {
	if len(k.changes) > 0 && !k.refused {
		return fmt.Sprintf("the operator waits for a change of %q", k.changes[0].Topic+k.changes[0].Group)
	}
	return ""
}
