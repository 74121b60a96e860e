package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// round is one turn of a shared group: it ends the leases that have run out,
// and deals ready messages to waiting receives. None of the group's earlier
// rounds is in the log's queue, so the applied state is all that it has to
// know.
type round struct {
	qs  *queues
	q   *queue
	g   *machine.GroupView
	now op.LogMillis

	lease        uint32 // the group's, in ms
	maxUnsettled int
	maxBlocked   int
	lacksMemory  bool

	scans []scan
	live  []*scan                  // scratch: those that may have more
	open  container.FIFO[*receive] // were dealt something, and may have room
	runs  map[partitionAndKey]keyRun
	deal  op.Op

	stepsMax   int
	looks      int  // at messages and receives
	defers     int  // steps that take of max_delayed
	unfinished bool // it has stopped at one of its own limits
	reading    bool // a record that it needs is being read
	retryAt    clock.Instant
}

// looksMax bounds what a round looks at beside the group's partitions.
const looksMax = 2 * op.DealMax

// expiresMax bounds the overdue leases that one round ends or passes over.
const expiresMax = 256

// run runs a round. It reports whether the next one should follow at once,
// though this one has proposed nothing.
func (r *round) run(qs *queues, q *queue, g *machine.GroupView) (again bool) {
	r.begin(qs, q, g)
	code := qs.broker.Refusing()
	if code == wire.CodeOK && !qs.stopping {
		r.expire()
		expires := q.pending > 0
		r.admitArrivals()
		dry := r.dealReady()
		if code = r.propose(); code == wire.CodeOK && dry {
			r.endImpatient(wire.CodeOK, expires)
		}
	}
	if code != wire.CodeOK {
		r.endImpatient(code, false)
		r.retryIn(retryPause)
		r.unfinished = false
	}
	if r.retryAt != clock.Never {
		qs.timers.Lower(uint32(q.id), r.retryAt)
	}
	return r.unfinished
}

func (r *round) begin(qs *queues, q *queue, g *machine.GroupView) {
	setting := func(s op.Setting) int { return int(qs.view.GroupSetting(g.ID, s, qs.cfg.Defaults.Value(s))) }
	r.open.Keep(0)
	clear(r.runs)
	*r = round{
		qs: qs, q: q, g: g, now: qs.broker.LogTime(), retryAt: clock.Never,
		lease: qs.leaseOf(g.ID, wire.LeaseOfGroup), maxUnsettled: setting(op.SettingMaxUnsettled), maxBlocked: setting(op.SettingMaxBlocked),
		lacksMemory: qs.groupBytes() >= qs.cfg.GroupsMaxBytes,
		scans:       r.scans[:0], live: r.live[:0], open: r.open, runs: r.runs,
		stepsMax: int(min(op.DealMax, idsMax-qs.ids.deliveries)),
		deal:     op.NewDeal(g.ID, &r.deal),
	}
	qs.work.Visit(int(g.Partitions))
	for k := range op.PartitionID(g.Partitions) {
		p := (q.nextPart + k) % op.PartitionID(g.Partitions)
		view := qs.view.Queue(g.ID, p)
		r.scans = append(r.scans, scan{view: view, part: p, next: view.NextFirst()})
	}
}

// leaseOf returns the lease in milliseconds that a request asks for.
func (e *env) leaseOf(group op.GroupID, asked uint32) uint32 {
	if asked != wire.LeaseOfGroup {
		return asked
	}
	return min(uint32(e.view.GroupSetting(group, op.SettingLease, uint64(millis(e.cfg.DeliveryLease)))), wire.MaxLeaseMillis)
}

func (r *round) retryIn(d clock.Duration) { r.retryAt = min(r.retryAt, r.qs.now.Add(d)) }

func (r *round) retryAtLogTime(t op.LogMillis) { r.retryAt = min(r.retryAt, r.qs.instantOf(t)) }

// look counts one more thing that the round looks at, and reports whether it
// may.
func (r *round) look() bool {
	if r.looks >= looksMax || r.deal.Steps() >= r.stepsMax {
		r.unfinished = r.stepsMax > 0 // without ids, the next leader epoch goes on
		return false
	}
	r.looks++
	r.qs.work.Visit(1)
	return true
}

// expire proposes an Expire for the deliveries whose deadlines have passed.
func (r *round) expire() {
	qs := r.qs
	slack := op.LogMillis(qs.leaseClock.slack().Millis())
	r.q.inGrace = 0
	for i := range r.scans {
		s := &r.scans[i]
		for d := range s.view.Leases {
			if due := qs.pauses.deadlineOf(&d) + slack; due > r.now {
				r.retryAtLogTime(due)
				break
			}
			if qs.pauses.holds() || r.q.pending+r.q.inGrace == expiresMax {
				r.retryIn(retryPause)
				return
			}
			qs.work.Visit(1)
			if qs.pauses.inGrace(&d, r.now) {
				// A lease that began after the outage may be behind this one.
				r.q.inGrace++
				r.retryAtLogTime(qs.pauses.graceEnds)
				continue
			}
			qs.proposal = op.Op{Kind: op.KindExpire, Group: r.g.ID, Partition: s.part, Sequence: d.Sequence, Delivery: d.Delivery}
			if qs.propose(Ref{}) != wire.CodeOK {
				r.retryIn(retryPause)
				return
			}
			qs.stats.Expired++
			r.q.pending++
		}
	}
}

// admitArrivals gives a repeated receive what its id has in flight, and lets
// the others wait.
func (r *round) admitArrivals() {
	for x := r.q.arrived.Front(); x != nil && r.look(); x = r.q.arrived.Front() {
		r.findRepeat(x)
		switch {
		case len(x.got) > r.stepsMax-r.deal.Steps() && r.deal.Steps() > 0: // the next round has room
			x.got = x.got[:0]
			return
		case len(x.got) > 0:
			x.got = x.got[:min(len(x.got), op.DealMax)]
			for _, m := range x.got {
				r.deal.AppendStep(op.Step{Action: op.ActionRenew, Partition: m.part, Sequence: m.seq, Receive: x.id, LeaseMillis: r.leaseFor(x)})
			}
			x.moveTo(receiveDealt)
		case x.maxMsgs == 0:
			r.qs.end(x, wire.CodeOK, "")
		default:
			x.moveTo(receiveWaiting)
		}
	}
}

// partitionsPerLook is how many partitions are asked for a receive's id in the
// time of one look.
const partitionsPerLook = 8

// findRepeat puts into x.got what is in flight under its id.
func (r *round) findRepeat(x *receive) {
	if r.g.Leases == 0 {
		return
	}
	for i := range r.scans {
		s := &r.scans[i]
		for seq, ok := s.view.NextOfReceive(x.id, 0); ok; seq, ok = s.view.NextOfReceive(x.id, seq) {
			d, _ := s.view.Delivery(seq)
			x.got = append(x.got, dealtMessage{s.part, seq, d.Delivery})
		}
	}
	looks := len(r.scans)/partitionsPerLook + len(x.got)
	r.looks += looks
	r.qs.work.Visit(looks)
}

func (r *round) leaseFor(x *receive) uint32 {
	if x.lease == wire.LeaseOfGroup {
		return r.lease
	}
	return x.lease
}

// dealReady deals what is ready, source by source. The partitions take turns.
// It reports whether there was nothing more to deal.
func (r *round) dealReady() (dry bool) {
	for _, source := range [...]func(*round, *scan) bool{(*round).dealRetry, (*round).dealDeferred, (*round).dealNew} {
		r.live = r.live[:0]
		for i := range r.scans {
			r.live = append(r.live, &r.scans[i])
		}
		for len(r.live) > 0 {
			kept := r.live[:0]
			for _, s := range r.live {
				if !r.hasTaker() || r.unfinished || r.stepsMax == 0 {
					return false
				}
				if !s.reading && source(r, s) {
					kept = append(kept, s)
				}
			}
			r.live = kept
		}
	}
	return !r.unfinished && !r.reading
}

// hasTaker reports whether some receive may have room. It first sets those
// aside whose connections would not take a message now.
func (r *round) hasTaker() bool {
	for x := r.q.waiting.Front(); x != nil; x = r.q.waiting.Front() {
		c := x.conn
		if c.update(); x.conn == nil { // its right is gone, or the node stops
			continue
		}
		if c.State() == conn.Ready && !c.OutputFull() && c.receiver.retryAt == clock.Never {
			return true
		}
		if !r.look() {
			return false
		}
		x.moveTo(receiveHeld)
		r.qs.sendLater(c)
	}
	return !r.open.Empty()
}

// nextTaker returns the receive whose turn it is, or nil. Each one that waits
// gets a message before any gets its second.
func (r *round) nextTaker(size int) *receive {
	if x := r.q.waiting.Front(); x != nil {
		return x
	}
	for !r.open.Empty() {
		if x := r.open.Pop(); x.conn != nil && x.hasRoomFor(size) {
			return x
		}
	}
	return nil
}

// give adds the step that leases a message to a receive.
func (r *round) give(x *receive, s *scan, seq op.Sequence, key op.KeyHash, size int) {
	if x.state == receiveWaiting {
		x.bytes = 0
		x.moveTo(receiveDealt)
	}
	id := op.DeliveryID(op.MakeID(r.qs.ids.epoch, r.qs.ids.deliveries+1+uint64(r.deal.Steps())))
	x.got = append(x.got, dealtMessage{s.part, seq, id})
	x.bytes += size
	r.deal.AppendStep(op.Step{Action: op.ActionLease, Partition: s.part, Sequence: seq, Receive: x.id, LeaseMillis: r.leaseFor(x), Key: key})
	r.q.nextPart = s.part + 1
}

// propose proposes the Deal, if it has steps. If it is refused, its receives
// are ended: their clients repeat them.
func (r *round) propose() wire.Code {
	qs, steps := r.qs, uint64(r.deal.Steps())
	if steps == 0 {
		return wire.CodeOK
	}
	qs.proposal = r.deal
	qs.proposal.Delivery = op.DeliveryID(op.MakeID(qs.ids.epoch, qs.ids.deliveries+1))
	if code := qs.propose(Ref{}); code != wire.CodeOK {
		qs.endDealt(r.q, code, "")
		return code
	}
	qs.ids.deliveries = min(qs.ids.deliveries+steps, idsMax)
	qs.delays.proposed += r.defers
	qs.pauses.deals++
	r.q.pending++
	return wire.CodeOK
}

// endImpatient ends the receives that may not wait. While leases expire, each
// waits once more, because their messages may be ready then.
func (r *round) endImpatient(code wire.Code, expires bool) {
	for x := r.q.impatient.Front(); x != nil; {
		next := x.inImpatient.Next()
		if r.looks++; r.looks > 2*looksMax {
			r.unfinished = true
			return
		}
		r.qs.work.Visit(1)
		if expires && !x.patient {
			x.patient = true
		} else {
			r.qs.end(x, code, "")
		}
		x = next
	}
}
