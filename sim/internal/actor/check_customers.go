package actor

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// shopWatch follows the log, and checks the erasures of a shop (erasure.md,
// "The simulator").
type shopWatch struct {
	w         *Actors
	customers []*customer
	lost      waiver.Reason

	// owners has all messages and results of the shop's queues. Those that must
	// stay have nil.
	owners   map[recordAt]*customer
	links    map[recordAt]op.Sequence // the previous record of each result
	kept     []keptResult
	lastFlow recordAt
	named    []*namedJob
}

type recordAt struct {
	topic op.TopicID
	part  op.PartitionID
	seq   op.Sequence
}

// keptResult is the result of a job that no erasure may touch.
type keptResult struct {
	job op.Origin
	at  recordAt
}

func (m *shopWatch) ownerOf(content ...[]byte) *customer {
	for _, c := range m.customers {
		if slices.ContainsFunc(content, func(b []byte) bool { return bytes.Contains(b, []byte(c.canary)) }) {
			return c
		}
	}
	return nil
}

// FollowErasures must be called once for each op of the log. lost says why the
// log may have gone back.
func (w *Actors) FollowErasures(v machine.View, o *op.Op, res *machine.Result, lost waiver.Reason) {
	if w.shop == nil {
		return
	}
	m := &w.shop.shopWatch
	if m.lost == "" {
		m.lost = lost
	}
	if c := m.senderOf(o); c != nil && c.isBegun {
		m.checkLate(c, o)
		c.isSpoiled = true
	}
	if res.Code != wire.CodeOK {
		return
	}
	if res.Append.Present && isOfShop(v, res.Append.Topic) {
		m.onAppended(o, &res.Append)
	}
	switch {
	case o.Kind == op.KindPublish && len(o.Name) > 0 && isOfShop(v, o.Topic):
		m.onNamed(v, o, res)
	case o.Kind == op.KindTrim && o.Variant != op.VariantSeal && isOfShop(v, o.Topic):
		// Once their records are gone, only the history leads from a job to its
		// descendants. It may have expired, or have given way to a full disk.
		for _, c := range m.customers {
			c.isSpoiled = c.isSpoiled || c.isOneJob && c.hasCopies && c.completedAt == 0
		}
	case o.Kind == op.KindDeal:
		m.checkStarts(v, o)
	case o.Kind == op.KindErase:
		m.onErase(v, o)
	}
}

func isOfShop(v machine.View, topic op.TopicID) bool {
	t, _ := v.Topic(topic.Source())
	return t.Name == shopLog || t.Name == shopMail || slices.Contains(shopQueues, t.Name)
}

// senderOf returns the customer for whom the shop has sent o, or nil.
func (m *shopWatch) senderOf(o *op.Op) *customer {
	switch {
	case o.Kind == op.KindLimit:
		return m.ownerOf([]byte(o.Limit.Key))
	case o.Kind == op.KindSchedule:
		return m.ownerOf(o.Schedule)
	case o.Kind == op.KindPublish && len(o.Workflow) == 0:
		return m.ownerOf(o.Value)
	case o.Kind == op.KindPublish && len(o.Key) > 0 && o.WorkflowChange().Action == op.WorkflowSpawn: // by a batch
		return m.ownerOf(o.Value)
	}
	return nil
}

func (m *shopWatch) onAppended(o *op.Op, a *machine.Append) {
	at, c := recordAt{a.Topic, a.Partition, a.Sequence}, m.ownerOf(o.Value)
	if m.owners[at] = c; c != nil && c.first.seq != 0 && a.Partition < op.ResultsPartition {
		c.hasCopies = true
	}
	switch {
	case a.Partition == op.ResultsPartition:
		if m.links[at] = a.Previous; c == nil {
			m.kept = append(m.kept, keptResult{op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}, at})
		}
	case c != nil && o.Kind == op.KindPublish && len(o.Workflow) == 0:
		if c.first.seq == 0 && !bytes.HasSuffix(o.Value, []byte("event")) {
			c.first = at
		}
		if bytes.HasSuffix(o.Value, []byte("flow")) && at.topic == c.first.topic {
			m.lastFlow = at
		}
	}
}

func (m *shopWatch) fail(what, format string, args ...any) {
	if !m.w.Waived(PropertyErasure, what, m.lost) {
		m.w.Fail(PropertyErasure, format, args...)
	}
}

// checkStarts checks that a Deal has leased no job of an erased customer.
func (m *shopWatch) checkStarts(v machine.View, o *op.Op) {
	g, _ := v.Group(o.Group)
	for i := range o.Steps() {
		s := o.Step(i)
		at := recordAt{g.Topic, s.Partition, s.Sequence}
		c := m.owners[at]
		// The descendants of a single job are fenced only once they are found.
		if c == nil || !c.isBegun || c.isSpoiled || c.isOneJob && at != c.first {
			continue
		}
		if d, ok := v.Delivery(o.Group, s.Partition, s.Sequence); ok && d.State == machine.DeliveryOut && d.Delivery == o.Delivery+op.DeliveryID(i) {
			m.fail("no erased job starts", "job %d of partition %d of %s starts after the erasure of %s has begun", s.Sequence, s.Partition, g.Name, c.canary)
		}
	}
}

func (m *shopWatch) onErase(v machine.View, o *op.Op) {
	for _, r := range o.Erasure.Records {
		if c, isKnown := m.owners[recordAt{o.Topic, o.Partition, r.Sequence}]; isKnown && o.Removes() && (c == nil || !c.isBegun) {
			m.fail("an erasure takes nothing else", "an erasure removes record %d of topic %d partition %d, which must stay", r.Sequence, o.Topic, o.Partition)
		}
	}
	for _, c := range m.customers {
		e, isKnown := v.Erasures().ByID(c.id)
		if isKnown && !c.isBegun {
			c.isBegun, c.wasOnDisk = true, m.w.MemberWith([]byte(c.canary)) != ""
			m.checkNothingLost(v, c)
		}
		if e.State == machine.ErasureComplete && c.completedAt == 0 {
			c.completedAt = m.w.Now
			m.checkFiles(c, "is complete")
			m.checkKept(v)
		}
	}
}

// checkFiles checks that no node has the canary, nor would after a power cut.
func (m *shopWatch) checkFiles(c *customer, when string) {
	if c.isSpoiled {
		return
	}
	if c.wasOnDisk {
		m.w.Coverage.Reach("sim.customer_erased")
	}
	if found := m.w.MemberWith([]byte(c.canary)); found != "" {
		m.fail("no file has what is erased", "the erasure of %s %s, and %s", c.canary, when, found)
	}
}

// checkFilesAtEnd finds content that a copy or a repair has brought back.
func (m *shopWatch) checkFilesAtEnd() {
	for _, c := range m.customers {
		if c.completedAt != 0 {
			m.checkFiles(c, "was complete long ago")
		}
	}
}

// checkKept checks that the other jobs are still done, and that the chains of
// results still lead to theirs.
func (m *shopWatch) checkKept(v machine.View) {
	_, _, now := v.Applied()
	for _, k := range m.kept {
		at := k.at
		if g, _ := v.Group(k.job.Group); g.Topic != at.topic || at.seq < v.FirstSeq(at.topic, at.part) || m.lost != "" {
			continue
		}
		for at.seq = v.Results().Newest(k.job.Group, k.job.Partition, k.job.Sequence); ; at.seq = m.links[at] {
			if at.seq = v.Erasures().Bridge(at.topic, at.part, at.seq); at.seq <= k.at.seq {
				break
			}
		}
		if j, _ := v.Job(k.job.Group, k.job.Partition, k.job.Sequence, now); at != k.at || j.State != wire.JobDone {
			m.fail("neighbours stay", "after an erasure, the job %+v is %v, and the search for its result %d ends at %d", k.job, j.State, k.at.seq, at.seq)
		}
	}
}

// ErasedBefore returns the canaries whose erasures were complete before t.
func (w *Actors) ErasedBefore(t clock.Instant) (canaries [][]byte) {
	for i := 0; w.shop != nil && w.shop.lost == "" && i < len(w.shop.customers); i++ {
		if c := w.shop.customers[i]; c.completedAt != 0 && c.completedAt < t && !c.isSpoiled {
			canaries = append(canaries, []byte(c.canary))
		}
	}
	return canaries
}
