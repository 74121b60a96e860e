package actor

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	entityQueue = "entities"
	hookQueue   = "hooks" // it is made late, so that hooks have to wait
)

// entityOperator makes the queues of entities, and cancels, retries and purges
// their jobs. It awaits no answer. After the fault phase it waits until all
// jobs have ended and all state is freed.
type entityOperator struct {
	entityWatch
	rand         *prng.Rand // nil without an entityClient
	hookQueueAt  clock.Instant
	ready, ended bool
	hasPurged    bool
	drainedAt    clock.Instant
}

func (k *entityOperator) begin(r *prng.Rand, e *plan.Event) {
	if k.rand == nil {
		k.rand, k.hookQueueAt = r, k.w.Now.Add(e.Span("hook_queue_after"))
		k.w.After(0, k.pursue)
	}
}

func (k *entityOperator) pursue() {
	if k.w.Quiesced && k.ended {
		return
	}
	k.w.After(clock.Duration(k.rand.Range(1, 600))*clock.Millisecond, k.pursue)
	n := k.w.Leader()
	if !k.w.Ready || !n.Serving() {
		return
	}
	v := n.Process().Machine().View()
	isOld := waiver.When(v.Settings().Version < feature.Hooks, "the log's format has no hooks")
	k.ended = k.w.Waived(PropertyHookOnce, "entities are driven to their ends", k.lost, isOld)
	if k.ended || !k.hasQueue(n, entityQueue) {
		return
	}
	k.ready = true
	hasHookQueue := (k.w.Quiesced || k.w.Now >= k.hookQueueAt) && k.hasQueue(n, hookQueue)
	if !k.w.Quiesced {
		k.interfere(n, v)
	} else if hasHookQueue {
		k.finish(n, v)
	}
}

// hasQueue asks for a queue that is missing. Its records and ends go soon, so
// only a hook keeps them.
func (k *entityOperator) hasQueue(n Node, name string) bool {
	_, exists := n.Process().Machine().View().DefaultGroup(name)
	if !exists {
		c := &op.Configuration{Topic: name, Create: true, Queue: true, Partitions: 2}
		c.Settings = c.Settings.With(op.SettingAttempts, 2).With(op.SettingRetentionSettled, 1).With(op.SettingRetentionGrace, 0).
			With(op.SettingBackoffBase, 50).With(op.SettingBackoffMax, 500).With(op.SettingRetentionForce, 0).
			With(op.SettingLease, uint64(workflowLease.Millis())).With(op.SettingKeepFinished, uint64(workflowKeep.Millis()))
		n.Query(inspect.Query{Kind: inspect.QueryConfigure, Topic: name, Configuration: c})
	}
	return exists
}

func (k *entityOperator) interfere(n Node, v machine.View) {
	switch do := k.rand.Weighted(30, 12, 4, 1); {
	case do == 3:
		k.hasPurged = true
		n.Query(inspect.Query{Kind: inspect.QueryGroupPurge, Group: wire.DefaultGroupName(entityQueue)})
	case do == 2:
		n.Query(inspect.Query{Kind: inspect.QueryRedrive, Topic: entityQueue, Max: 100})
	case len(k.open) > 0:
		j := k.open[k.rand.Intn(len(k.open))]
		jobs := &inspect.JobQuery{IDs: []wire.JobID{k.w.workflows.idOf(v, j.at)}}
		n.Query(inspect.Query{Kind: [...]inspect.QueryKind{inspect.QueryCancel, inspect.QueryRetry}[do], Topic: j.queue, Jobs: jobs})
	}
}

func (k *entityOperator) finish(n Node, v machine.View) {
	if k.hasLiving() || k.drainedAt == 0 {
		k.drainedAt = k.w.Now
		return
	}
	if len(k.open) > 0 {
		n.Query(inspect.Query{Kind: inspect.QueryPurge, Topic: k.open[0].queue})
	}
	state := v.Workflows()
	switch {
	case len(k.owed) == 0 && state.Steps+state.Children == 0:
		k.ended = true
	case k.w.Now.Sub(k.drainedAt) < workflowFreedWithin/2:
	case k.w.Waived(PropertyHookOnce, "each end gets its hook", k.w.faults.IfDamage()):
		k.ended = true
	case len(k.owed) > 0:
		k.w.Fail(PropertyHookOnce, "%d ends have no hook, long after the last job", len(k.owed))
	default:
		k.w.Fail(PropertyWorkflowFreed, "long after the last entity, the broker has %+v", state)
	}
}

func (k *entityOperator) unfinished() string {
	if k.rand == nil || k.ended {
		return ""
	}
	return "entities or their hooks have not ended"
}
