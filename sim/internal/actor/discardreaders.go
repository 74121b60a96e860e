package actor

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// discardReaders are two consumers of a topicDiscarder, in two groups, on its
// one connection. They reject messages, and delay others for hours. Only a
// topic that gets deleted can have such delays, because a run ends only when
// everything is settled.
type discardReaders struct {
	count  int
	putOff map[readMessage]uint64 // the delivery whose NACK was accepted
}

type readMessage struct {
	reader    core.Handle
	partition uint16
	sequence  uint64
}

// longDelay is three and a half hours. Cut to 32 bits of microseconds it would
// be a tenth of a second.
const longDelay = 12_885 * clock.Second

func (r *discardReaders) add(d *topicDiscarder) {
	if r.count++; r.putOff == nil {
		r.putOff = map[readMessage]uint64{}
	}
	d.queueInput(core.Input{Kind: core.InputConsumer, Handle: handle + core.Handle(r.count), Topic: d.topic, Group: fmt.Sprint(d.topic, "-", r.count),
		Consumer: &core.ConsumerOptions{MustExist: true}})
}

// delay returns the delay of the n-th publish. There is none where the broker
// might refuse it for good.
func (r *discardReaders) delay(d *topicDiscarder, n uint64) clock.Duration {
	isUpgrade := func(e plan.Event) bool { return e.Kind.Name == "upgrade" }
	if r.count == 0 || n%7 != 3 || d.w.delays.LacksDueTimes() || slices.ContainsFunc(d.w.Plan.Events, isUpgrade) {
		return 0
	}
	return longDelay
}

// turn handles what a turn of the core has brought.
func (r *discardReaders) turn(d *topicDiscarder) {
	w := d.w
	if d.ended || w.Now >= clock.Instant(clock.Hour) {
		return
	}
	for i := range d.out.Deliveries {
		m := &d.out.Deliveries[i]
		if r.count == 1 {
			r.add(d) // its SUB follows a PULL or an ACK
		}
		stepped := waiver.When(len(w.Rec.History.FalseDowntimes) > 0, "a step of the wall clock may count as downtime")
		if r.delay(d, stage.Number(m.Value)) > 0 && !w.Waived(checker.PropertyEarly, "a publish for hours later waits", stepped) {
			w.Note(checker.PropertyEarly, "sequence %d of %s comes hours before its time", m.Sequence, d.topic)
		}
		id := r.putOff[readMessage{m.Consumer, m.Partition, m.Sequence}]
		again := id != 0 && m.DeliveryID > id && m.Attempt > 1
		if again && !w.Waived(PropertyBackoff, "a delay of hours lasts", stepped, waiver.When(w.Plan.Knob("group_idle") != 0, "the group may begin anew")) {
			w.Note(PropertyBackoff, "sequence %d of %s was put off for hours, and comes again", m.Sequence, d.topic)
		}
		how := [...]core.Settle{core.SettleAck, core.SettleReject, core.SettleRetry}[d.rand.Weighted(3, 1, 1)]
		if how == core.SettleRetry {
			w.leases.OnGivenBack(m.DeliveryID, longDelay)
		}
		d.queueInput(core.Input{Kind: core.InputSettle, Handle: m.Consumer, Partition: m.Partition,
			Delivery: m.DeliveryID, Settle: how, HasDelay: true, Delay: longDelay})
	}
	for _, s := range d.out.Settled {
		if s.Settle == core.SettleRetry && s.Code == wire.CodeOK && !s.Lost {
			w.Coverage.Reach("sim.delay_of_hours")
			r.putOff[readMessage{s.Consumer, s.Partition, s.Sequence}] = s.DeliveryID
		}
	}
}

// markDelete notes what the topic has when its deletion is asked for.
func (r *discardReaders) markDelete(d *topicDiscarder) {
	if r.count == 0 || !d.w.Leader().Serving() {
		return
	}
	v := d.w.Leader().Process().Machine().View()
	g, _ := v.GroupByName([]byte(d.topic + "-1"))
	if len(g.Members) > 0 {
		d.w.Coverage.Reach("sim.deleted_with_members")
	}
	for p := range op.PartitionID(g.Partitions) {
		if v.LastSeq(g.Topic+1, p) > 0 {
			d.w.Coverage.Reach("sim.deleted_with_dead_letters")
		}
	}
}
