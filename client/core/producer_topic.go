package core

import "github.com/mortarmq/mortarmq/wire"

// This file handles the results of topic look-ups for producers
// (directory.lookedUp). At that time none of their messages is in flight.

// topicConfirmed handles a look-up that found the same id as before. Messages
// that were refused with UNKNOWN_TOPIC under that id fail.
func (pub *publisher) topicConfirmed(t *topic) {
	for _, p := range pub.producers {
		if p.topic == t {
			p.failRefused()
			p.wake()
		}
	}
}

func (p *producer) failRefused() {
	for _, pp := range p.partitions {
		if pp == nil {
			continue
		}
		for i := pp.head; i != none; {
			m := p.publisher.messages.at(i)
			next := m.next
			if m.has(topicRefused) {
				m.flags &^= topicRefused
				err := Err{Reason: ReasonRefused, Unknown: m.maybeCommitted(), Op: wire.OpPub, Code: wire.CodeUnknownTopic}
				pp.reportFailure(m, err)
				pp.skipSequence(i, !err.Unknown)
				pp.remove(i)
			}
			i = next
		}
		pp.restartIfIdle()
	}
}

// topicGone handles a look-up that found no topic. Every message fails. The
// producer stays, and its next publish causes another look-up.
func (pub *publisher) topicGone(t *topic, err Err) {
	err.Op = wire.OpPub
	for _, p := range pub.producers {
		if p.topic != t {
			continue
		}
		p.startOver(func(m *message) (Err, bool) {
			e := err
			if err.Code == wire.CodeNotPermitted { // the topic may still be there
				e.Unknown = m.maybeCommitted()
			} else if m.maybeCommitted() {
				e.Reason, e.Unknown = ReasonReplaced, true
			}
			return e, true
		})
	}
}

// topicReplaced handles a look-up that found another topic of the same name.
// Messages that may have been committed in the old one are not repeated (C3).
// The others are published to the new one.
func (pub *publisher) topicReplaced(t *topic) {
	for _, p := range pub.producers {
		if p.topic != t {
			continue
		}
		p.startOver(func(m *message) (Err, bool) {
			if m.maybeCommitted() {
				return Err{Reason: ReasonReplaced, Unknown: true, Op: wire.OpPub, Code: m.lastCode}, true
			}
			return Err{}, m.has(abandoned)
		})
		pub.event(Event{Kind: EventProducerMoved, Handle: p.handle, TopicID: t.id, Partitions: t.partitions})
	}
}

// startOver replaces the producer's queues by new ones, with another
// producer_id and sequences from 1. outcome reports whether a message ends, and
// how. The others move to the new queues in their order.
func (p *producer) startOver(outcome func(*message) (Err, bool)) {
	pub := p.publisher
	old := p.partitions
	p.id = pub.rng.producerID()
	p.resetPartitions()
	for _, pp := range old {
		if pp == nil {
			continue
		}
		assert(pp.inFlight == 0, "a topic's id changed under publishes in flight")
		pp.closed = true // it may still be in publisher.sendable or publisher.backingOff
		for i := pp.head; i != none; {
			m := pub.messages.at(i)
			next := m.next
			err, ended := outcome(m)
			if !ended && m.has(partitionGiven) && int(pp.number) >= len(p.partitions) {
				err, ended = errFewerPartitions, true
			}
			if ended {
				pp.reportFailure(m, err)
				pub.messages.remove(i)
			} else {
				m.clearSequence()
				m.flags &^= topicRefused
				partition := pp.number
				if !m.has(partitionGiven) {
					partition = p.choosePartition(m.key, m.name)
				}
				p.partition(partition).enqueue(i)
			}
			i = next
		}
		pp.head, pp.tail, pp.unsent = none, none, none
	}
}

var errFewerPartitions = Err{Reason: ReasonRefused, Op: wire.OpPub, Code: wire.CodeUnknownPartition,
	Message: "the topic was made anew with fewer partitions"}
