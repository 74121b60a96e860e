package shared

// A Deal is applied after the ops that were proposed before it. This file lets
// a dispatch count on the acks and publishes among those, so that its leases
// share their commit (queues.md, "Sharing a commit").

import (
	"iter"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// lookAheadMax is how many ops may be pending for a dispatch to look at them.
// With more, each commit serves many jobs anyway.
const lookAheadMax = 64

// proposals are the last ops that this leader has proposed.
type proposals struct {
	ring  [lookAheadMax]proposal
	count uint
}

// proposal is what a dispatch needs to know of an op. The zero value is an op
// that may do anything.
type proposal struct {
	kind     op.Kind
	topic    op.TopicID
	group    op.GroupID
	place    machine.JobPlace
	delivery op.DeliveryID

	ordinary bool // it publishes a job that is ready at once, and takes its turn
	key      op.KeyHash
	content  jobContent
	task     []byte
}

// OnProposed is called for each op that has joined the log's queue.
func (gs *Groups) OnProposed(o *op.Op) {
	p := &gs.proposals.ring[gs.proposals.count%lookAheadMax]
	gs.proposals.count++
	p.kind, p.topic, p.group, p.ordinary = o.Kind, o.Topic, o.Group, false
	p.place.Partition, p.place.Sequence, p.delivery = o.Partition, o.Sequence, o.Delivery
	if g := gs.find(o.Group); g != nil && isSettle(o) {
		g.settles.proposed++
	}
	if o.Kind == op.KindExtend {
		gs.renewals[leaseKey{o.Group, o.Delivery}]++
	}
	if o.Kind == op.KindPublish && gs.looksAhead() && isOrdinary(o) {
		p.ordinary, p.key = true, op.HashKey(o.Key)
		p.content = jobContent{bytes: o.ContentSize(), retries: joboption.RetriesIn(o.Headers)}
		p.task = append(p.task[:0], joboption.Task.In(o.Headers)...)
		gs.Notify(o.Topic)
	}
}

func isOrdinary(o *op.Op) bool {
	_, expires := joboption.LatestStart(o.Headers, o.Timestamp)
	return !expires && joboption.PriceIn(o.Headers) == 0 && o.Delay() == 0 && o.Priority == wire.PriorityNormal && len(o.Name) == 0 && len(o.Schedule) == 0
}

func (gs *Groups) looksAhead() bool { return gs.host.Pending() <= lookAheadMax }

// pendingOps returns the ops that are not applied yet, oldest first. It returns
// none if they are too many.
func (gs *Groups) pendingOps() iter.Seq[*proposal] {
	return func(yield func(*proposal) bool) {
		for n := uint(gs.host.Pending()); n > 0 && n <= lookAheadMax; n-- {
			if !yield(&gs.proposals.ring[(gs.proposals.count-n)%lookAheadMax]) {
				return
			}
		}
	}
}

// expectAcks tells the plan of the group's pending acks.
func (d *dispatch) expectAcks() {
	for p := range d.gs.pendingOps() {
		if p.kind == op.KindAck && p.group == d.group.id {
			d.plan.ExpectAck(p.place, p.delivery)
		}
	}
}

// awaitsSettles reports whether a receive that has arrived must stay so for
// now, because the plan would not know of an ack or nack before it.
//
// A worker asks for its next job together with the ack of its last. If that one
// still counted as running, a key with short jobs would always look busier than
// it is, and get a third of the workers where a half is fair.
func (d *dispatch) awaitsSettles(r *receive) bool {
	gs, g := d.gs, d.group
	if r.settlesBefore <= g.settles.applied || gs.view.GroupSetting(g.id, op.SettingFair, op.SettingFair.Info().Default) == 0 {
		return false
	}
	for p := range gs.pendingOps() {
		if p.kind == op.KindNack && p.group == g.id {
			return true
		}
	}
	return !gs.looksAhead()
}

// settles counts the acks and nacks of a group.
type settles struct{ proposed, applied uint64 }

func isSettle(o *op.Op) bool { return o.Kind == op.KindAck || o.Kind == op.KindNack }

func (s *settles) onOutcome(o *op.Op, res *machine.Result) {
	// One may have been proposed before the leader kept the group.
	if isSettle(o) && isFinal(res) {
		s.applied = min(s.applied+1, s.proposed)
	}
}

// assignPending leases the jobs of pending publishes to receives for which no
// other job is left.
func (d *dispatch) assignPending() {
	jobs, content := d.pendingJobs()
	if jobs == 0 || d.lacksMemory {
		return
	}
	for p := range d.gs.pendingOps() {
		if p.kind != op.KindPublish || p.topic != d.state.Topic {
			continue
		}
		s := d.scanOf(p.place.Partition)
		if !d.hasTaker() || !d.look() || !d.plan.TakePending(&s.view, s.pending, p.key, jobs == 1) {
			return
		}
		r := d.nextTaker(content.bytes)
		if r == nil || d.yields(r) {
			return
		}
		s.pending++
		d.assign(r, s, s.view.Last+op.Sequence(s.pending), 0, content)
		d.notePendingStart(r, s, p)
		if len(r.jobs) < int(r.MaxMsgs) {
			d.withRoom.Push(r)
		}
	}
}

// pendingJobs counts the pending publishes to the group's topic.
//
// One may turn out to be a duplicate, and then the next gets its sequence. So a
// lease must be right for any of them. content is such a one's, and the count
// is 0 if there is none.
func (d *dispatch) pendingJobs() (jobs int, content jobContent) {
	for p := range d.gs.pendingOps() {
		switch p.kind {
		case op.KindAck, op.KindNack, op.KindExtend, op.KindExpire, op.KindDeal, op.KindDeliver, op.KindTick, op.KindTrim, op.KindWorkflow:
		case op.KindCharge:
		case op.KindHistory:
			if !d.keepsHistory { // it may begin one, and the lease would lack its notes
				return 0, content
			}
		case op.KindPublish:
			if p.topic != d.state.Topic {
				continue
			}
			if !p.ordinary || jobs > 0 && p.content.retries != content.retries {
				return 0, content
			}
			jobs++
			content = jobContent{bytes: max(content.bytes, p.content.bytes), retries: p.content.retries}
		default: // it may add a job to the topic, or change the group
			return 0, content
		}
	}
	return jobs, content
}
