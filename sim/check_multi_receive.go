package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/internal/multireceive"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// openMulti is a receive on several queues that has not ended. Each entry is
// checked and recorded like a receive of its own. The simulator's clients give
// all entries the id of the receive.
type openMulti struct {
	entries  []*openReceive // nil for a topic that is no queue of the plan
	strict   bool
	isRepeat bool
	named    *openReceive // by the last NOTICE
	served   *openReceive // has got a MSG
}

// passedMax is how often in a row a queue with a ready job may lose its turn.
// A list has up to three queues, and a claim that brings no job counts as a
// turn.
const passedMax = 6

// workerOfQueue names a worker of one group.
type workerOfQueue struct{ worker, topic, group string }

// onMulti notes a receive on several queues, and returns one of its entries.
func (r *receiveWatch) onMulti(c *jobConn, m *wire.Receive, payload []byte) (some *openReceive) {
	var list multireceive.List
	if list.Decode(m, payload) != nil {
		return nil
	}
	r.markEnding(m.ID)
	if m.Flags&wire.FlagReceiveCancel != 0 {
		return nil
	}
	if r.multiLeases == nil {
		r.multiLeases = map[op.ReceiveID]multiLease{}
	}
	r.multiLeases[op.ReceiveID(m.ID)] = r.multiLeases[op.ReceiveID(m.ID)] // a repeat keeps its lease
	multi := &openMulti{strict: list.Strict, isRepeat: slices.ContainsFunc(r.w.Rec.Jobs.Receives, func(o checker.Receive) bool { return o.ID == m.ID })}
	for _, e := range list.Entries {
		one := *m
		one.Topic, one.Group, one.LeaseMillis = e.Topic, e.Group, e.LeaseMillis
		x := r.open(c, &one)
		multi.entries = append(multi.entries, x)
		if x != nil {
			x.multi, some = multi, x
			x.ready, x.changes = r.readyFor(x)
		}
	}
	return some
}

// withSiblings returns all entries of the receive that x is or belongs to.
func (x *openReceive) withSiblings() []*openReceive {
	if x.multi == nil {
		return []*openReceive{x}
	}
	return slices.DeleteFunc(slices.Clone(x.multi.entries), func(e *openReceive) bool { return e == nil })
}

func (r *receiveWatch) onEntryNotice(c *jobConn, m *multireceive.Notice) {
	// A refusal may name an entry of a receive that has no other one here.
	i := slices.IndexFunc(c.receives, func(o *openReceive) bool { return o.id == m.ID && o.multi != nil })
	if i >= 0 && int(m.Entry) < len(c.receives[i].multi.entries) {
		multi := c.receives[i].multi
		multi.named = multi.entries[m.Entry]
	}
}

// multiLease is the last job that a receive on several queues was leased.
type multiLease struct {
	job      watchedJob
	delivery op.DeliveryID
}

// opApplied checks that no receive on several queues holds jobs of two groups,
// whether they were sent or not.
func (r *receiveWatch) opApplied(n *simNode, _ *op.Header, o *op.Op, _ *machine.Result) {
	if len(r.multiLeases) == 0 {
		return
	}
	v := n.process.Machine().View()
	if o.Kind == op.KindExtend { // it may revive a lease after a repeat has searched
		for id, l := range r.multiLeases { // order-free: each on its own
			if l.delivery == o.Delivery {
				delete(r.multiLeases, id)
			}
		}
	}
	if o.Kind != op.KindDeal {
		return
	}
	for i := range o.Steps() {
		s, delivery := o.Step(i), o.Delivery+op.DeliveryID(i)
		last, isMulti := r.multiLeases[s.Receive]
		if d, _ := v.Delivery(o.Group, s.Partition, s.Sequence); !isMulti || s.Action != op.ActionLease || d.Delivery != delivery {
			continue
		}
		if last.delivery != 0 && last.job.group != o.Group {
			d, ok := v.Delivery(last.job.group, last.job.part, last.job.seq)
			if ok && d.Delivery == last.delivery && d.State == machine.DeliveryOut {
				r.w.Fail(PropertyPullLimits, "the receive %x is leased jobs of the groups %d and %d", s.Receive, last.job.group, o.Group)
			}
		}
		r.multiLeases[s.Receive] = multiLease{watchedJob{o.Group, s.Partition, s.Sequence}, delivery}
	}
}

// entryOf returns the entry that a MSG is for, or nil.
func (r *receiveWatch) entryOf(c *jobConn, multi *openMulti, m *wire.Msg) *openReceive {
	x := multi.named
	if x == nil || r.w.Queue(r.w.Rec.Jobs.Receives[x.index].Topic).TopicID != m.TopicID || multi.served != nil && multi.served != x {
		r.w.Fail(PropertyPullLimits, "the receive %x gets a job of the topic %d, which is not that of its one named entry", m.OwnershipEpoch, m.TopicID)
		return nil
	}
	if multi.served == nil {
		multi.served = x
		r.checkQueueOrder(c, x)
	}
	return x
}

// checkQueueOrder checks the queues that a receive has passed in favour of one.
func (r *receiveWatch) checkQueueOrder(c *jobConn, served *openReceive) {
	r.w.Coverage.Reach("sim.multi_receive_served")
	multi, isEarlier := served.multi, true
	if c.passed == nil {
		c.passed = map[workerOfQueue]int{}
	}
	for _, x := range served.withSiblings() {
		asked := &r.w.Rec.Jobs.Receives[x.index]
		key := workerOfQueue{x.worker, asked.Topic, asked.Group}
		if x == served {
			isEarlier = false
			delete(c.passed, key)
			continue
		}
		if multi.isRepeat || x.ready.Sequence == 0 || multi.strict && !isEarlier {
			continue
		}
		_, changes := r.readyFor(x)
		g := r.groupOf(x)
		isDealing := g == nil || r.n.process.Pending() > 0 && r.n.process.Sessions().ExplainShared(g.id).Dealing
		taken := waiver.When(changes != x.changes || isDealing, "another receive may have got the job")
		if r.w.Waived(PropertyReceiverWaits, "a queue with a job has its turn", r.n.health.If(holdsJobsBack), taken, r.ifOnProbation(x, x.ready)) {
			continue
		}
		c.passed[key]++
		if multi.strict || c.passed[key] > passedMax {
			r.w.Fail(PropertyReceiverWaits, "the receive %x is served from another queue, and %v is ready; strict order: %t", x.id, x.ready, multi.strict)
		}
	}
}

// onRefused forgets the lease of a receive that may be repeated without the
// entry that has it.
func (r *receiveWatch) onRefused(id uint64, code wire.Code) {
	if code == wire.CodeQuotaExceeded || code == wire.CodeNotPermitted {
		delete(r.multiLeases, op.ReceiveID(id))
	}
}
