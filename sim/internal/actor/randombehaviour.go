package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// actsAtRandom decides whether a client now does something that is legal but
// rare. The knob whims sets how often. If that is 0, no random number is drawn.
func (w *Actors) actsAtRandom(r *prng.Rand) bool {
	return w.knobs.randomPermille > 0 && !w.Quiesced && r.Bool(w.knobs.randomPermille)
}

// queueSoon gives the core an input within a span, if it still lives then.
func (c *coreClient) queueSoon(span clock.Duration, in core.Input) {
	life := c.life
	c.w.After(clock.Duration(c.rand.Range(0, int64(span))), func() {
		if c.core != nil && c.life == life {
			c.queueInput(in)
		}
	})
}

// maybeCancel cancels a publish of the history: before it is sent, on its way,
// or while it waits for another try.
func (c *coreClient) maybeCancel(i int) {
	if c.w.actsAtRandom(c.rand) {
		span := [...]clock.Duration{0, clock.Millisecond, clock.Second}[c.rand.Intn(3)]
		c.queueSoon(span, core.Input{Kind: core.InputCancel, Handle: handle, Ref: uint64(i)})
	}
}

// maybeCancelAll gives up all publishes after a connection was lost. The
// library must not report a publish as refused if it may have been stored.
func (c *coreClient) maybeCancelAll() {
	if c.w.knobs.randomPermille > 0 && !c.w.Quiesced && len(c.producer.unanswered) > 0 && c.rand.Bool(500) {
		c.w.Coverage.Reach("sim.canceled_after_loss")
		for _, i := range c.producer.unanswered {
			c.queueInput(core.Input{Kind: core.InputCancel, Handle: handle, Ref: uint64(i)})
		}
	}
}

// maybeDelay returns the delay with which a consumer gives a message back, or 0
// for none.
func (c *coreClient) maybeDelay() clock.Duration {
	if c.w.knobs.randomPermille == 0 || !c.rand.Bool(200) {
		return 0
	}
	return clock.Duration(c.rand.Range(1, 1500)) * clock.Millisecond
}

// maybePause pauses a consumer for a while.
func (c *coreClient) maybePause() {
	if c.w.actsAtRandom(c.rand) && !c.spec.On("mortal") {
		c.w.Coverage.Reach("sim.paused")
		c.queueInput(core.Input{Kind: core.InputPause, Handle: handle})
		c.queueSoon([...]clock.Duration{clock.Millisecond, clock.Second}[c.rand.Intn(2)], core.Input{Kind: core.InputResume, Handle: handle})
	}
}

// holdToEnd decides whether to settle or to renew a delivery just as its lease
// ends.
func (m *randomRole) holdToEnd(r *rawClient, d *rawDelivery) bool {
	if !r.w.actsAtRandom(r.rand) {
		return false
	}
	sentAt, lease := r.w.leases.LeaseOf(d.DeliveryID)
	at := sentAt.Add(lease - clock.Duration(r.rand.Range(0, r.w.Plan.Knob("link_delay_max"))))
	held := longHeldDelivery{*d, at, at, true}
	if r.rand.Bool(500) { // often while the op that ends the lease is on its way
		held.renewAt = at.Add(clock.Duration(r.rand.Range(0, int64(2*clock.Millisecond))))
		held.settleAt = at.Add(lease * 9 / 10)
	}
	m.longHeld = append(m.longHeld, held)
	return true
}

// publishByKey lets the broker choose the partition, for a key that producers
// with the library use too.
func (m *randomRole) publishByKey(r *rawClient, rand *prng.Rand) {
	key, value := fmt.Appendf(nil, "k%d", rand.Intn(3)), stage.Content(r.w.Rec.NextMessage(), 20)
	i := r.w.Rec.AddPublish(checker.Publish{Client: r.id, Partition: stage.Partition(r.topicID(), 0),
		Key: string(key), Payload: stage.Identity(key, value), Call: checker.Time(r.w.Now)})
	m.producers[0].unanswered++
	r.sendPub(&wire.Pub{TopicID: r.topicID(), Partition: wire.PartitionAny, Flags: wire.FlagPubWantPartition, Key: key, Value: value}, rawRequest{index: i})
}

// farBack is a little more than a dedup window holds.
const farBack = 1100

// publishFar publishes to the first partition, or repeats a publish of it. Half
// of the repeats are near the end of the dedup window.
func (m *randomRole) publishFar(r *rawClient, rand *prng.Rand) {
	known, back := m.producers[0].firstUnknown(), uint64(rand.Range(1, farBack))
	if rand.Bool(500) {
		back = uint64(rand.Range(wire.DedupWindow-4, wire.DedupWindow+2))
	}
	if back < known && rand.Bool(300) {
		m.publishSequence(r, 0, known-back)
	} else {
		m.publishNext(r, rand, 0)
	}
}

// checkRepeat judges the answer to a publish that is known to be in the log.
func (p *partitionProducer) checkRepeat(w *Actors, h *checker.Publish, code wire.Code) {
	switch behind := uint64(len(p.sent)) - h.ProducerSeq; {
	case code == wire.CodeOK && behind >= 1000:
		w.Coverage.Reach("sim.repeat_far_back")
	case code != wire.CodeSeqExpired:
	case behind >= wire.DedupWindow:
		w.Coverage.Reach("sim.repeat_beyond_window")
	case !w.Waived(PropertyWindow, "no repeat expires within the window",
		waiver.When(w.Rec.History.Shrunk(h), "the window has shrunk"),
		waiver.When(behind <= randomUnansweredMax, "it may have been sent before the first one was stored"),
	):
		w.Note(PropertyWindow, "sequence %d of producer %x has expired, though only %d follow it", h.ProducerSeq, p.id, behind)
	}
}
