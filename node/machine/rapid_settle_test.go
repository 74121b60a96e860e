package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"pgregory.net/rapid"
)

// place is a message of a group.
type place struct {
	g *mGroup
	p op.PartitionID
	s op.Sequence
}

// places returns the delivered, unsettled messages of all groups, in order, for
// which pass returns true; all of them if there are none.
func (w *world) places(pass func(*mGroupPartition, *mMessage) bool) (good []place) {
	var all []place
	for _, id := range w.groupIDs() {
		g := w.md.groups[id]
		for p, gp := range g.parts {
			for s := op.Sequence(1); s < gp.next; s++ {
				if msg := gp.msgs[s]; msg != nil {
					all = append(all, place{g, op.PartitionID(p), s})
					if pass(gp, msg) {
						good = append(good, all[len(all)-1])
					}
				}
			}
		}
	}
	if len(good) == 0 || w.pick("any", 16) == 0 {
		return all
	}
	return good
}

// delivery draws an op about a delivery, which mostly fits.
func (w *world) delivery(k op.Kind) (op.Op, *mGroup) {
	all := w.places(func(gp *mGroupPartition, msg *mMessage) bool {
		if k == op.KindDeadLetter {
			return msg.state == DeliveryDead
		}
		return msg.state == DeliveryOut || k == op.KindAck && msg.own == gp.epoch
	})
	if len(all) == 0 {
		w.Skip("nothing delivered")
	}
	at := all[w.pick("which", len(all))]
	gp := at.g.parts[at.p]
	o := op.Op{Kind: k, Group: at.g.id, Partition: at.p, Sequence: at.s, Ownership: gp.epoch, Delivery: gp.msgs[at.s].delivery}
	g := at.g
	switch w.pick("wrong", 30) {
	case 0:
		o.Delivery--
	case 1:
		o.Ownership--
	case 2:
		o.Ownership++
	case 3:
		o.Sequence++
	case 4:
		o.Partition += 2
	}
	return o, g
}

func (w *world) Ack(*rapid.T) {
	o, g := w.delivery(op.KindAck)
	gp, _, code := w.md.named(&o, false)
	if w.want(o, w.apply(o), code) {
		delete(gp.msgs, o.Sequence)
		g.parts[o.Partition].delivered++
	}
}

func (w *world) Nack(*rapid.T) {
	o, _ := w.delivery(op.KindNack)
	o.Text = []byte(rapid.SampledFrom([]string{"", "a", "bc"}).Draw(w.T, "text"))
	o.Reason = rapid.SampledFrom([]uint8{op.NackRetry, op.NackRelease}).Draw(w.T, "reason")
	if rapid.Bool().Draw(w.T, "delay") {
		o.Flags, o.DelayMillis = op.FlagDelay, rapid.SampledFrom([]uint32{0, 500, 100_000_000}).Draw(w.T, "ms")
	}
	_, msg, code := w.md.named(&o, true)
	res := w.apply(o)
	if !w.want(o, res, code) {
		return
	}
	due := w.h.LogTime + op.LogMillis(min(o.DelayMillis, 86_400_000))
	if o.Reason == op.NackRelease {
		msg.state, msg.due = DeliveryWaiting, due
	} else {
		if o.Flags == 0 {
			due = res.Due
			w.backoff(due, msg.failures+1)
		}
		w.md.countFailure(msg, due)
	}
	if res.Due != msg.due || res.Dead != (msg.state == DeliveryDead) {
		w.Fatalf("%+v, want %+v", res, *msg)
	}
}

func (w *world) Expire(*rapid.T) {
	o, _ := w.delivery(op.KindExpire)
	_, msg, code := w.md.named(&o, true)
	res := w.apply(o)
	if !w.want(o, res, code) {
		return
	}
	w.backoff(res.Due, msg.failures+1)
	w.md.countFailure(msg, res.Due)
	if res.Due != msg.due || res.Dead != (msg.state == DeliveryDead) {
		w.Fatalf("%+v, want %+v", res, *msg)
	}
}

func (w *world) DeadLetter(*rapid.T) {
	o, g := w.delivery(op.KindDeadLetter)
	o.Topic, o.Timestamp, o.Cause = g.topic, uint64(w.pick("ts", 100)), op.CauseReject
	var gp *mGroupPartition
	var code wire.Code
	if rapid.Bool().Draw(w.T, "reject") {
		gp, _, code = w.md.named(&o, true)
	} else {
		o.Cause = op.CauseAttempts
		if int(o.Partition) >= len(g.parts) {
			code = wire.CodeUnknownPartition
		} else if gp = g.parts[o.Partition]; gp.msgs[o.Sequence] == nil || gp.msgs[o.Sequence].state != DeliveryDead || gp.msgs[o.Sequence].delivery != o.Delivery {
			code = wire.CodeUnknownDelivery
		}
	}
	t, dlqTopic := w.md.topic(g.topic)
	if code == wire.CodeOK && dlqTopic == 1 {
		code = wire.CodeDLQPathOverflow
	}
	if code == wire.CodeUnknownPartition && o.Cause == op.CauseReject && uint16(o.Partition) < t.n {
		w.Fatal("partition counts differ")
	}
	res := w.apply(o)
	w.want(o, res, code)
	if code != wire.CodeOK && code != wire.CodeDLQPathOverflow {
		return
	}
	delete(gp.msgs, o.Sequence)
	gp.dropped++
	if dlqTopic == 1 {
		gp.quarantined++
		if res.Append.Present {
			w.Fatal("a dead letter that dies again is written")
		}
		return
	}
	gp.dlq++
	w.appended(res, t.parts[1][o.Partition], &o, t.id+1, RecordDeadLetter)
}

// appended checks a record that an op appends to p, and appends it.
func (w *world) appended(res Result, p *mPartition, o *op.Op, id op.TopicID, kind uint8) {
	p.append(o.Timestamp)
	last := len(p.stamps)
	want := Append{Present: true, Kind: kind, Topic: id, Partition: o.Partition, Sequence: op.Sequence(last),
		Timestamp: p.stamps[last-1], LeaderEpoch: w.h.Epoch, ProducerID: o.ProducerID, ProducerSeq: o.ProducerSeq}
	if res.Append != want || res.Sequence != want.Sequence {
		w.Fatalf("%+v, want %+v", res, want)
	}
}
