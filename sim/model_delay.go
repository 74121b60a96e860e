package sim

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simclock"
	"github.com/mortarmq/mortarmq/wire"
)

// delays assigns delays to messages, and tracks the latest time at which each
// message is due, without asking the broker. lateWatch uses it to check that a
// delayed message is not late, and does not block later messages. Package
// checker finds messages that are delivered early.
type delays struct {
	blindCheck
	used        bool                              // the plan has delayed messages
	permille    int                               // share of the messages that get a random delay
	left        int64                             // random delays still to assign; a small max_delayed admits only a few per run
	fastest     int64                             // the highest rate of any node's clock, in permille
	maxDelayed  int64                             // the knob max_delayed
	logTime     op.LogMillis                      // the highest applied log time; like all times here, it includes downtime
	asked       map[uint64]askedDelay             // by payload
	lastDelayed map[checker.Partition]op.Sequence // the highest sequence that a node has stored with a delay
	dueBy       map[checker.Partition][]machine.Delayed
	notBefore   map[checker.Partition][]machine.Delayed // the earliest possible due time of each delayed message
}

// askedDelay is the delay of a message, and the log time before its publish.
type askedDelay struct{ delay, at op.LogMillis }

// randomDelays range from shorter than a commit to longer than a restart.
var randomDelays = [...]clock.Duration{clock.Millisecond, 20 * clock.Millisecond, 300 * clock.Millisecond, 2 * clock.Second, 8 * clock.Second}

func newDelays(p *plan.Plan) delays {
	d := delays{
		permille: int(p.Knob("delays")), left: 10 * p.Knob("max_delayed"), fastest: simclock.RateNormal, maxDelayed: p.Knob("max_delayed"),
		lastDelayed: map[checker.Partition]op.Sequence{},
		asked:       map[uint64]askedDelay{}, dueBy: map[checker.Partition][]machine.Delayed{}, notBefore: map[checker.Partition][]machine.Delayed{},
	}
	for i := range p.Events {
		switch e := &p.Events[i]; e.Kind.Name {
		case "clock_rate":
			d.fastest = max(d.fastest, e.Int("rate"))
		case "publish":
			d.used = d.used || e.Span("delay") > 0
		case "discard_topic":
			d.used = d.used || e.On("read")
		}
	}
	d.used = d.used || d.permille > 0
	return d
}

// Choose returns the delay for the publish h. That is delay, which comes from
// the plan, or sometimes a random delay if delay is 0. It records in h how long
// the delay lasts on the fastest clock.
func (d *delays) Choose(h *checker.Publish, delay clock.Duration) clock.Duration {
	if !d.used {
		return 0
	}
	if r := prng.New(h.Payload); delay == 0 && d.left > 0 && r.Bool(d.permille) {
		d.left--
		delay = randomDelays[r.Intn(len(randomDelays))]
	}
	d.asked[h.Payload], h.Delay = askedDelay{op.LogMillis(delay.Millis()), d.logTime}, checker.Time(int64(delay)/d.fastest*simclock.RateNormal)
	return delay
}

// givenUpTo returns the topic of a purge, an expiry or a reset, and the
// sequence up to which no group waits for a delayed message of the op's
// partition any more. It returns zeros for other ops.
func givenUpTo(v machine.View, o *op.Op, res *machine.Result) (op.TopicID, op.Sequence) {
	if o.Kind != op.KindDrop && o.Kind != op.KindGroupReset || res.Code != wire.CodeOK {
		return 0, 0
	}
	meter := *v.Work()
	defer func() { *v.Work() = meter }() // the check's queries must not count as work of the node
	g, _ := v.Group(o.Group)
	return g.Topic, lowestFloor(v, g.Topic, o.Partition)
}

// opApplied records messages that are stored with a delay, and delayed messages
// that no group waits for any more.
func (d *delays) opApplied(n *simNode, _ *op.Header, o *op.Op, res *machine.Result) {
	if topic, to := givenUpTo(n.process.Machine().View(), o, res); to > 0 && d.used {
		p := stage.Partition(uint16(topic), uint16(o.Partition))
		h := &n.w.Rec.History
		if h.UndelayedTo == nil {
			h.UndelayedTo = map[checker.Partition]uint64{}
		}
		h.UndelayedTo[p] = max(h.UndelayedTo[p], uint64(to))
	}
	if a := &res.Append; a.Present && res.Due != 0 {
		p := stage.Partition(uint16(a.Topic), uint16(a.Partition))
		d.lastDelayed[p] = max(d.lastDelayed[p], a.Sequence)
	}
}

// onTurn notes the highest log time that a node has applied.
func (d *delays) onTurn(v machine.View) {
	_, _, at := v.Applied()
	d.logTime = max(d.logTime, at+v.Delays().Downtime())
}

// OnAcknowledged records the earliest and the latest time at which an
// acknowledged message can be due.
func (d *delays) OnAcknowledged(h *checker.Publish) {
	if d.used {
		asked := d.asked[h.Payload]
		due := d.logTime + asked.delay
		d.dueBy[h.Partition] = append(d.dueBy[h.Partition], machine.Delayed{Sequence: op.Sequence(h.Sequence), Due: due})
		if asked.delay > 0 {
			d.notBefore[h.Partition] = append(d.notBefore[h.Partition], machine.Delayed{Sequence: op.Sequence(h.Sequence), Due: asked.at + asked.delay})
		}
	}
}

// checkKept checks that a group's reset to a time has skipped no message that
// is not due yet. The check is waived after a loss of data, and if another
// change is in progress (alone is false), because either may remove such a
// message.
func checkKept(w *world, group op.GroupID, breaks []checker.Break, alone bool) {
	if !w.leader.serving() || w.Waived(checker.PropertyResetToTime, "a reset skips nothing that is not due",
		w.model.IfLoss(), waiver.When(!alone, "another change is under way"),
	) {
		return
	}
	v := w.leader.process.Machine().View()
	for _, b := range breaks {
		for _, m := range w.delays.notBefore[b.Partition] {
			skipped := v.Settled(group, op.PartitionID(b.Partition.Partition), m.Sequence)
			if skipped && m.Due > w.delays.logTime && isKept(w, v, b.Partition, m.Sequence) {
				w.Note(checker.PropertyResetToTime, "group %s, %v: the reset has skipped sequence %d, which is not due", b.Group, b.Partition, m.Sequence)
			}
		}
	}
}

// isKept reports whether a delayed message is still pending, because neither
// retention nor an operator has discarded it.
func isKept(w *world, v machine.View, p checker.Partition, seq op.Sequence) bool {
	topic, part := op.TopicID(p.Topic), op.PartitionID(p.Partition)
	return uint64(seq) > w.Rec.History.UndelayedTo[p] && seq >= v.FirstSeq(topic, part) && !v.Retention().Gaps(topic, part).Has(seq)
}

// waitsAt reports whether some delayed message is certainly not due yet at the
// time now.
func (d *delays) waitsAt(w *world, v machine.View, now op.LogMillis) bool {
	for p, list := range d.notBefore { // order-free: any match gives the same result
		if slices.ContainsFunc(list, func(m machine.Delayed) bool { return m.Due > now && isKept(w, v, p, m.Sequence) }) {
			return true
		}
	}
	return false
}

// LacksDueTimes reports whether max_delayed is so small that a client's long
// delays could exhaust it.
func (d *delays) LacksDueTimes() bool { return d.maxDelayed < 1<<20 }

// wallSteps sums the forward jumps of a node's wall clock since the node last
// recorded the clock in an entry. After a restart the node mistakes them for
// downtime, so delays may end early. No other jump may shift a delay.
type wallSteps struct {
	blindCheck
	ahead clock.Duration
	// recordedBy is the number of an entry that is certainly appended after the
	// last jump, or 0 if none is known yet.
	recordedBy op.Number
	wasReady   bool // the node was not in recovery after its last turn
}

func (s *wallSteps) add(by clock.Duration) {
	if by > 0 {
		s.ahead, s.recordedBy = s.ahead+by, 0
	}
}

// beforeEffects forgets the jumps once the node has applied an entry that
// recorded its clock after them.
func (s *wallSteps) beforeEffects(n *simNode, _ []net.Request, _ []disk.Request) {
	ready := n.process.Ready()
	if s.wasReady && !ready {
		s.started(n) // after a repair the node reads its journal again, as at a start
	}
	s.wasReady = ready
	if s.ahead == 0 || !ready {
		return
	}
	if s.recordedBy != 0 && n.process.Applied() >= s.recordedBy {
		s.ahead, s.recordedBy = 0, 0
		return
	}
	for i := range n.out.Disk {
		r := &n.out.Disk[i]
		if r.Kind != disk.KindWrite || r.Lane != disk.LaneJournal || s.recordedBy != 0 {
			continue
		}
		// This write may be the retry of a write from before the jump. The
		// entry after it is certainly later.
		if string(r.Buf[:4]) == format.JournalWriteMagic {
			first, entries := binary.BigEndian.Uint64(r.Buf[24:]), binary.BigEndian.Uint32(r.Buf[36:])
			s.recordedBy = op.Number(first) + op.Number(entries) // 0 without entries
		}
	}
}

// started records in the history by how much delays may end early from now on,
// because the starting node mistakes the jumps for downtime.
func (s *wallSteps) started(n *simNode) {
	w := n.w
	s.recordedBy, s.wasReady = 0, false
	if s.ahead > 0 {
		w.Rec.History.FalseDowntimes = append(w.Rec.History.FalseDowntimes, checker.FalseDowntime{At: checker.Time(w.Now), Length: checker.Time(s.ahead)})
	}
}
