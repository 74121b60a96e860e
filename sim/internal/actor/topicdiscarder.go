package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// topicDiscarder makes a topic, publishes to it, and deletes it while its
// messages are on their way to the segments. A checkpoint may be under way that
// names the topic, and the disk may be full. It may read the messages, too. The
// run checks that the node and its files survive the delete.
type topicDiscarder struct {
	steadyClient
	event      *plan.Event
	topic      string
	rand       *prng.Rand
	unanswered int64 // publishes
	ended      bool
	readers    discardReaders
}

// References of the requests that declare the topic and delete it.
const (
	refDeclareTopic = iota
	refDeleteTopic
)

func (w *Actors) discardTopic(e *plan.Event) {
	w.discardCount++
	name := fmt.Sprintf("discard%d", w.discardCount)
	d := &topicDiscarder{steadyClient: newSteadyClient(w, "discard", name), event: e, topic: name, rand: prng.New(e.Seed)}
	w.others = append(w.others, d)
	d.begin()
}

// begin declares the topic, once the plan's own topics are declared.
func (d *topicDiscarder) begin() {
	switch {
	case d.w.Quiesced || d.w.Stopped:
		d.ended = true
		return
	case !d.w.Ready:
		d.w.After(10*clock.Millisecond, d.begin)
		return
	}
	d.connect(d.rand.Uint64())
	d.queueInput(core.Input{Kind: core.InputDeclare, Ref: refDeclareTopic, Topic: d.topic, Count: uint16(1 + d.rand.Intn(3))})
}

func (d *topicDiscarder) turn() {
	d.runCore()
	d.readers.turn(d)
	for range d.out.Published {
		if d.unanswered--; d.unanswered == 0 {
			d.onPublished()
		}
	}
	for i := range d.out.Events {
		d.onEvent(&d.out.Events[i])
	}
}

func (d *topicDiscarder) onEvent(e *core.Event) {
	switch {
	case e.Kind == core.EventDeclared && e.Ref == refDeclareTopic && !e.Err.Failed():
		if d.event.On("read") {
			d.readers.add(d)
		}
		d.queueInput(core.Input{Kind: core.InputProducer, Handle: handle, Topic: d.topic, Producer: &core.ProducerOptions{MustExist: true}})
	case e.Kind == core.EventProducerReady && d.unanswered == 0:
		d.publish()
	case e.Kind == core.EventDeclared, e.Kind == core.EventProducerFailed && d.unanswered == 0, e.Kind == core.EventFailed:
		d.disconnect()
	}
}

func (d *topicDiscarder) publish() {
	for ; d.unanswered < d.event.Int("n"); d.unanswered++ {
		d.queueInput(core.Input{Kind: core.InputPublish, Handle: handle, Ref: uint64(d.unanswered), Partition: core.AnyPartition,
			Value: stage.Content(uint64(d.unanswered), int(d.event.Int("size"))), Delay: d.readers.delay(d, uint64(d.unanswered))})
	}
}

// onPublished runs when every publish has its outcome. It fills the disk,
// deletes the topic after a while, and gives the space back after as long
// again.
func (d *topicDiscarder) onPublished() {
	span := d.event.Span("for")
	if free := d.event.Int("free"); free >= 0 && !d.w.Quiesced {
		d.w.Leader().FillDisk(free, 2*span)
	}
	d.w.After(span, func() {
		if d.w.Stopped || d.ended {
			return
		}
		d.readers.markDelete(d)
		d.queueInput(core.Input{Kind: core.InputCloseProducer, Handle: handle})
		d.queueInput(core.Input{Kind: core.InputDelete, Ref: refDeleteTopic, Topic: d.topic})
	})
}

func (d *topicDiscarder) unfinished() string {
	if !d.ended {
		return d.topic + " is not deleted"
	}
	return ""
}

func (d *topicDiscarder) disconnect() {
	if !d.ended && d.core != nil {
		d.queueInput(core.Input{Kind: core.InputClose})
	}
	d.ended = true
}
