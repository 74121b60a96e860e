package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
)

// tenantWatch checks one node's account of the bytes that each tenant stores.
// The actors use those accounts to check rejections for a quota, so the
// accounts must be correct (tenants.md, "Accounting").
type tenantWatch struct {
	blindCheck
	lookAt  clock.Instant // when to compare accounts and files next, by the node's clock
	users   *access.Users
	tenants []*access.User        // the result of users.Tenants
	seen    map[string]tenantLook // by name

	exceededAt map[string]clock.Instant // by topic: when a quota that covers it was last exceeded, counting history
	trims      uint64                   // the value of quotaTrims at the start of this turn or at its last proposal
}

// tenantLook records a tenant's account and files, and since when both have
// been unchanged.
type tenantLook struct {
	stored int64
	files  tenantFiles
	since  clock.Instant
}

// tenantFiles describes the segments of a tenant. Its bytes include the records
// that so far are only in the journal, a checkpoint or a shared segment.
type tenantFiles struct {
	bytes   int64
	unused  int64 // the part of bytes that is in files which may be about to be removed
	records op.Sequence
	reloads int
}

const (
	// measuredWithin is how long an account may lag behind its files: two of
	// the node's periodic measurements. A single measurement may coincide with
	// a compaction of shared segments that this check has not observed.
	measuredWithin = 2 * clock.Second
	lookEvery      = 500 * clock.Millisecond
)

func (c *tenantWatch) started(*simNode) { *c = tenantWatch{exceededAt: map[string]clock.Instant{}} }

// beforeTurn switches to the node's current users file. It first records the
// tenants' usage under the old quotas, because those have applied to jobs until
// now.
func (c *tenantWatch) beforeTurn(n *simNode, _ clock.Reading) {
	c.noteUse(n)
	c.trims = quotaTrims(n)
	if c.users != n.users {
		c.users, c.tenants, c.seen = n.users, n.users.Tenants(), map[string]tenantLook{}
	}
}

// opProposed checks that a job history is trimmed for a quota only if the quota
// was recently exceeded. jobHistory would not notice a wrong trim, because it
// skips the trimmed jobs.
func (c *tenantWatch) opProposed(n *simNode, o *op.Op, _ op.LogMillis) {
	c.noteUse(n)
	trims := quotaTrims(n)
	if trims > c.trims && o.Kind == op.KindTrim && o.Partition == op.HistoryPartition {
		t, _ := n.process.Machine().View().Topic(o.Topic)
		if at, ok := c.exceededAt[t.Name]; !ok || n.late.mono.Sub(at) > historyTrimTime {
			n.w.Fail(PropertyHistoryBytes, "the history of %s is trimmed for a quota that has room", t.Name)
		}
	}
	c.trims = trims
}

// quotaTrims returns how often a history was trimmed for a quota in this run,
// by any node and any process.
func quotaTrims(n *simNode) uint64 { return n.w.Coverage.Count("history.gave_way_to_quota") }

func (c *tenantWatch) opApplied(n *simNode, _ *op.Header, _ *op.Op, _ *machine.Result) { c.noteUse(n) }
func (c *tenantWatch) beforeEffects(n *simNode, _ []net.Request, _ []disk.Request)     { c.noteUse(n) }

// noteUse records each tenant's usage. It also watches followers, because a new
// leader carries out the trim that it has planned just before its election.
func (c *tenantWatch) noteUse(n *simNode) {
	for _, tenant := range c.tenants {
		stored, history, proposed := n.process.Tenants().Use(tenant.Name)
		if n.serving() || n.wasLeading {
			// History never justifies a rejection, because the broker trims it
			// instead.
			n.w.actors.NoteUse(tenant, stored-history+proposed)
		}
		if stored > tenant.Storage.MaxBytes {
			for _, topic := range tenant.Storage.Topics {
				c.exceededAt[topic] = n.late.mono
			}
		}
	}
}

func (c *tenantWatch) afterTurn(n *simNode) {
	l := &n.late
	if !n.process.Ready() || n.process.Pending() > 0 || l.unfinished {
		return
	}
	looks := l.idle && l.mono >= c.lookAt
	for _, tenant := range c.tenants {
		stored, history, proposed := n.process.Tenants().Use(tenant.Name)
		if proposed != 0 {
			n.w.Fail(PropertyAccount, "every op of %s has its outcome, and %d bytes are still charged to %s", n.net.Name(), proposed, tenant.Name)
		}
		if looks {
			c.lookAt = l.mono.Add(lookEvery)
			c.compare(n, tenant, stored, history)
		}
	}
}

// compare checks that a tenant's account matches its files, once neither has
// changed for measuredWithin. It also checks that job history does not keep the
// tenant above its quota.
func (c *tenantWatch) compare(n *simNode, tenant *access.User, stored, history int64) {
	files, last := filesOf(n, tenant), c.seen[tenant.Name]
	if stored != last.stored || files != last.files || last.since == 0 {
		c.seen[tenant.Name] = tenantLook{stored, files, n.late.mono}
		return
	}
	// A write that has failed may have left a part of its bytes in a file.
	m, stalled := &n.w.model, n.health.If(stage.Scarce)
	if n.late.mono.Sub(last.since) <= measuredWithin || n.w.Waived(PropertyAccount, "an account equals its files", m.ifSpoiled(n), m.IfDamage(), stalled) {
		return
	}
	n.w.Coverage.Reach("sim.account_compared")
	if stored > files.bytes || stored < files.bytes-files.unused {
		n.w.Fail(PropertyAccount, "%s is idle, and counts %d bytes for %s, whose files have %+v", n.net.Name(), stored, tenant.Name, files)
	}
	isInWay := stored > tenant.Storage.MaxBytes && stored-history < tenant.Storage.MaxBytes
	if isInWay && n.serving() && n.w.Now.Sub(n.w.Service.Last(stage.Down|stage.SlowCommit)) > historyTrimTime && n.late.mono.Sub(last.since) > historyTrimTime {
		n.w.Fail(PropertyHistoryBytes, "%s is idle, and leaves %s %d bytes of history, which exceed its quota", n.net.Name(), tenant.Name, history)
	}
}

// filesOf measures a tenant's segments on the simulated disk.
func filesOf(n *simNode, tenant *access.User) tenantFiles {
	v, f := n.process.Machine().View(), tenantFiles{reloads: n.process.Reloads()}
	meter := *v.Work()
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		if source, _ := v.Topic(t.ID.Source()); !slices.Contains(tenant.Storage.Topics, source.Name) {
			continue
		}
		for p := range op.PartitionID(t.Partitions) {
			f.add(n, &t, p)
		}
		for _, p := range [...]op.PartitionID{op.ResultsPartition, op.StepsPartition, op.HistoryPartition, op.StreamsPartition} {
			f.add(n, &t, p)
		}
	}
	*v.Work() = meter // the check's queries must not count as work of the node
	return f
}

func (f *tenantFiles) add(n *simNode, t *machine.TopicView, p op.PartitionID) {
	v := n.process.Machine().View()
	last := v.LastSeq(t.ID, p)
	if last == 0 {
		return
	}
	f.records += last
	f.bytes += n.process.Unfiled(t.ID, p)
	for _, first := range (actorNode{n}).Segments(t.ID, t.Generation, p) {
		size := max(0, n.disk.Size(format.PartitionDirOf(t.ID, t.Generation, p)+"/"+format.SegmentName(first, format.SegmentSuffix)))
		f.bytes += size
		if v.Retention().NextKept(t.ID, p, first) != first {
			f.unused += size
		}
	}
}
