package machine

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// sharedGroup is what a shared group has beside the fields of every group.
type sharedGroup struct {
	byKey    bool
	parks    bool                                         // it has order=key in a log of format 4 (queue_format4.go)
	indexes  container.Sparse[op.PartitionID, queueIndex] // only for partitions that had a dispatch
	tally    tally
	limiters [limiterCount]*limiter                  // nil where there is no rate
	ends     container.Sparse[op.PartitionID, ends]  // only for partitions whose cursors have changed
	names    container.Sparse[op.PartitionID, names] // only for partitions that have had a job with a name
	inLines  int                                     // the retried jobs among those (job_names.go)

	keyLimits keyLimits
	costs     container.Sparse[op.PartitionID, pairSet] // sequence, noteReported: see endedCosts

	// The rest differs from node to node, and Apply decides nothing by it.

	policy     policy
	policyAsOf uint64 // Machine.mutation + 1 when it was read
	// clock counts starts and new subqueues. Keys and partitions note it when
	// they are served. After a restart all keys begin as equals.
	clock         uint64
	keylessServed uint64
	spent         costClock
	keylessSpent  costShare
	awaited       awaitedJob // by the group's bucket
}

// newShared returns the state of a new shared group.
func (m *Machine) newShared(byKey bool) *sharedGroup {
	return &sharedGroup{byKey: byKey, parks: byKey && m.settings.Version < feature.JobIndex, clock: headStart}
}

// tick advances the clock, and returns it.
func (s *sharedGroup) tick() uint64 {
	s.clock++
	return s.clock
}

// sharedTable is what all shared groups have together.
type sharedTable struct {
	tally  tally
	paused op.LogMillis // the sum of all Pause ops
	// dealTime is the wall time of the Deal under way, or 0. Log time would not
	// do for a first delivery: it stands still while there is no leader.
	dealTime  uint64
	dealFirst op.DeliveryID // the first delivery id of that Deal

	costs    endedCosts
	keyNames keyNames
}

// queueIndex returns the queueIndex of a partition, or nil. s may be nil.
func (s *sharedGroup) queueIndex(p op.PartitionID) *queueIndex {
	if s == nil {
		return nil
	}
	return s.indexes.Get(p)
}

// count records that a group's queue indexes hold more, or with times -1 less.
func (t *sharedTable) count(g *group, x tally, times int) {
	g.shared.tally.add(x, times)
	t.tally.add(x, times)
}

// dropQueueIndex forgets the queueIndex of a cursor whose entries are removed.
func (m *Machine) dropQueueIndex(g *group, p op.PartitionID) {
	if l := g.shared.queueIndex(p); l != nil {
		m.shared.count(g, l.tally(), -1)
		g.shared.indexes.Set(p, nil)
	}
}

// Refusals of a request for a group that exists with another kind or order.
const (
	textIsShared      = "the group is shared, not partitioned: receive from it (mortarmq work), or use another group name"
	TextIsPartitioned = "the group is partitioned, not shared: subscribe to it (mortarmq sub), or use another group name"
	TextNotByKey      = "the group exists without order=key, and its order is fixed: use another group or topic"
)

// share makes a shared group, unless it exists.
func (m *Machine) share(o *op.Op, res *Result) {
	t, ok := m.View().Topic(o.Topic)
	switch {
	case !ok:
		res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return
	case o.StartPolicy > startLatest || len(o.Name) > 0 && wire.CheckGroupName(o.Name) != nil:
		res.refuse(wire.CodeMalformedPayload, "the group's name or start policy is not valid")
		return
	}
	name, policy := string(o.Name), o.StartPolicy
	if name == "" {
		name = wire.DefaultGroupName(t.Name)
		policy = startEarliest
	}
	byKey := o.Flags&op.FlagKey != 0
	if m.admitsShared(o.Topic, name, byKey, res) {
		res.Group = m.ensureShared(o.Topic, name, policy, byKey).id
		m.mutation++
	}
}

// admitsShared reports whether a shared group exists as asked, or can be made.
// Otherwise it refuses.
func (m *Machine) admitsShared(topic op.TopicID, name string, byKey bool, res *Result) bool {
	switch g := m.groups.find(m.groups.byName[name]); {
	case g == nil && m.groups.live >= MaxGroups:
		res.refuse(wire.CodeQuotaExceeded, textGroupsMax)
	case g == nil:
		return true
	case g.topic != topic:
		res.refuse(wire.CodeGroupExistsMismatch, m.View().ReadsAnother(g.topic))
	case g.shared == nil:
		res.refuse(wire.CodeGroupExistsMismatch, TextIsPartitioned)
	case byKey && !g.shared.byKey:
		res.refuse(wire.CodeGroupExistsMismatch, TextNotByKey)
	default:
		return true
	}
	return false
}

// ensureShared returns a group that admitsShared has admitted.
func (m *Machine) ensureShared(topic op.TopicID, name string, policy uint8, byKey bool) *group {
	if g := m.groups.find(m.groups.byName[name]); g != nil {
		return g
	}
	t, _ := m.topics.find(topic)
	g := m.makeGroup(&op.Op{Topic: topic, Name: []byte(name), StartPolicy: policy}, t)
	g.shared = m.newShared(byKey)
	m.topics.countShared(g, 1)
	m.noteLimit(g)
	return g
}
