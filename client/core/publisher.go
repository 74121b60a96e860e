package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// publisher holds the producers of a Core and their messages. A producer has a
// queue for each partition, a producerPartition. The queues send by turns.
//
// Invariants: every accepted message has exactly one outcome (C1). inFlight and
// inFlightBytes count the unanswered PUBs (C6).
type publisher struct {
	*env
	conn      *connection
	directory *directory

	producers     []*producer // in order of creation
	byHandle      map[Handle]*producer
	messages      slab[message]
	sendable      ring[*producerPartition] // queues that may have something to send
	backingOff    []*producerPartition     // queues that wait for the end of a backoff
	inFlight      int
	inFlightBytes int
}

// newProducer executes InputProducer.
func (pub *publisher) newProducer(in *Input) {
	opt := in.Producer
	if opt == nil {
		opt = &ProducerOptions{}
	}
	p := &producer{publisher: pub, handle: in.Handle, plain: opt.Plain, mustExist: opt.MustExist, id: opt.ID, keepID: opt.KeepID,
		queue: opt.Queue}
	if p.id == 0 {
		p.id = pub.rng.producerID()
	}
	assert(pub.byHandle[in.Handle] == nil, "a producer handle is used twice")
	pub.producers = append(pub.producers, p)
	pub.byHandle[p.handle] = p
	if wire.IsDLQName([]byte(in.Topic)) {
		p.resolved(nil, declareRefused(wire.CodeInvalidTopic, "a dead-letter topic takes no publishes: publish to the topic itself"))
		return
	}
	pub.directory.start(&declareCall{producer: p, name: in.Topic, mustExist: opt.MustExist, queue: opt.Queue})
}

func (pub *publisher) remove(p *producer) {
	delete(pub.byHandle, p.handle)
	for i, other := range pub.producers {
		if other == p {
			pub.producers = append(pub.producers[:i], pub.producers[i+1:]...)
			return
		}
	}
}

// publish executes InputPublish. It accepts the message, or refuses one that
// the broker would refuse as malformed (C1).
func (pub *publisher) publish(in *Input) {
	p := pub.byHandle[in.Handle]
	switch {
	case p == nil && pub.fatal.Failed():
		pub.refuse(in, pub.fatal)
	case p == nil:
		pub.refuse(in, Err{Reason: ReasonClosed, Op: wire.OpPub})
	default:
		p.publish(in)
	}
}

// refuse ends a publish that is not accepted.
func (pub *publisher) refuse(in *Input, err Err) {
	pub.out.Published = append(pub.out.Published, Published{Ref: in.Ref, Producer: in.Handle, Partition: in.Partition, Err: err})
}

// cancel executes InputCancel.
func (pub *publisher) cancel(in *Input) {
	if p := pub.byHandle[in.Handle]; p != nil {
		p.cancel(in.Ref)
	}
}

// closeProducer executes InputCloseProducer.
func (pub *publisher) closeProducer(in *Input) {
	if p := pub.byHandle[in.Handle]; p != nil {
		pub.remove(p)
		p.end(Err{Reason: ReasonClosed, Op: wire.OpPub})
	}
}

// send lets the queues send by turns, up to quantum messages each, while the
// connection has room.
func (pub *publisher) send() {
	const quantum = 32
	for full := false; pub.sendable.len() > 0 && !full; {
		pp := pub.sendable.pop()
		for n := 0; n < quantum && pp.maySend(); n++ {
			if full = !pub.hasRoom(pub.messages.at(pp.unsent).size()); full {
				break
			}
			pp.send()
		}
		pp.queued = false
		pp.wake()
	}
}

// hasRoom reports whether a PUB of that many bytes may be sent (C6).
func (pub *publisher) hasRoom(size int) bool {
	if pub.inFlight >= pub.options.MaxInFlight || !pub.conn.hasRoom() {
		return false
	}
	return pub.inFlight == 0 || pub.inFlightBytes+size <= pub.options.MaxInFlightBytes
}

// timers wakes the queues whose backoff is over.
func (pub *publisher) timers() {
	kept := pub.backingOff[:0]
	for _, pp := range pub.backingOff {
		if pub.now < pp.resumeAt && !pp.closed {
			kept = append(kept, pp)
			continue
		}
		pp.backingOff = false
		pp.wake()
	}
	clear(pub.backingOff[len(kept):])
	pub.backingOff = kept
}

func (pub *publisher) deadline() clock.Instant {
	d := clock.Never
	for _, pp := range pub.backingOff {
		d = min(d, pp.resumeAt)
	}
	return d
}

// endBackoffs is called for a new leader, which has refused nothing yet.
func (pub *publisher) endBackoffs() {
	for _, pp := range pub.backingOff {
		pp.resumeAt = pub.now
	}
}

// wakeAll wakes every queue.
func (pub *publisher) wakeAll() {
	for _, p := range pub.producers {
		p.wake()
	}
}

// connectionLost forgets which topic ids were refused. The messages are sent
// again, to the broker of the next connection, which may know them.
func (pub *publisher) connectionLost() {
	for _, p := range pub.producers {
		p.eachMessage(func(m *message) { m.flags &^= topicRefused })
	}
}

// end reports an outcome for every message, because the Core ends.
func (pub *publisher) end(err Err) {
	for _, p := range pub.producers {
		p.end(err)
	}
	pub.producers = pub.producers[:0]
	clear(pub.byHandle)
	pub.sendable, pub.backingOff = ring[*producerPartition]{}, nil
	pub.inFlight, pub.inFlightBytes = 0, 0
}
