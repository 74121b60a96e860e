package core

import "github.com/mortarmq/mortarmq/wire"

// takeAnswered takes a message out of flight, because its PUB is answered or
// never will be.
func (pub *publisher) takeAnswered(i int32) (*producerPartition, *message) {
	m := pub.messages.at(i)
	pp := m.partition
	assert(m.has(inFlight), "an answer to a publish that is not in flight")
	m.flags &^= inFlight
	pp.inFlight--
	pub.inFlight--
	pub.inFlightBytes -= int(m.bytes)
	return pp, m
}

// publishOK handles the OK of a PUB.
func (pub *publisher) publishOK(i int32, res *wire.PubResult) {
	pp, m := pub.takeAnswered(i)
	pp.failures, pp.waitsFor = 0, wire.CodeOK
	pp.inFlightLimit = min(2*pp.inFlightLimit, inFlightMax)
	partition := pp.number
	if res.HasPartition {
		partition = res.Partition
	}
	if !m.has(abandoned) {
		pub.out.Published = append(pub.out.Published, Published{Ref: m.ref, Producer: pp.producer.handle, Partition: partition,
			Durability: res.Durability, Deduplicated: res.ResultFlags&wire.ResultDeduplicated != 0, Sequence: res.Sequence,
			LeaderEpoch: res.LeaderEpoch, CommitSeq: res.CommitSeq, ProducerID: m.producerID, ProducerSeq: m.producerSeq, JobTag: res.JobTag})
	}
	pp.remove(i)
	pp.afterAnswer()
}

// publishRefused handles the ERR of a PUB. The message is repeated, or the
// refusal is its outcome. A message behind a refused one is refused too,
// because a sequence before it is missing. Such a refusal says nothing about
// the message itself.
func (pub *publisher) publishRefused(i int32, err Err) {
	pp, m := pub.takeAnswered(i)
	info, known := err.Code.Info()
	repeat := known && (info.Retry == wire.RetryBackoff || info.Retry == wire.RetryLeader)
	needsFormat := len(m.id) > 0 || len(m.name) > 0 || m.delayMillis > 0 || m.priority != wire.PriorityNormal || wire.Headers(m.headers).HasOptions()
	if needsFormat && formatStaysOld(&err, pp.failures) {
		repeat = false
	}
	unclear := !known || info.Outcome == wire.OutcomeUnknown
	m.lastCode = err.Code
	switch {
	case pp.closed:
		pp.remove(i)
	case m.has(uncommittable) && (repeat || sequenceMissing(err.Code)):
		m.clearSequence()
		pp.restarting = true
	case pp.refusedForEarlier(m, err.Code):
		if m.producerID != pp.producerID {
			m.clearSequence()
		}
		pp.restarting = true
	case repeat && !(unclear && pp.producer.plain):
		if unclear {
			m.flags |= uncertain
		}
		pp.restart()
		pp.reportWait(err)
	default:
		err.Unknown = (unclear || m.has(uncertain)) && !m.has(uncommittable)
		if pp.producer.keepID && err.Code == wire.CodeSeqExpired { // an earlier run may have stored it
			err.Unknown, pp.failures, pp.inFlightLimit = true, 0, min(2*pp.inFlightLimit, inFlightMax)
		}
		pp.reportFailure(m, err)
		pp.skipSequence(i, !err.Unknown)
		pp.remove(i)
	}
	pp.afterAnswer()
}

// quietFailures is how many failures in a row pass without EventProducerWaits.
const quietFailures = 5

// reportWait tells the application of a refusal that lasts.
func (pp *producerPartition) reportWait(err Err) {
	if pp.failures > quietFailures && pp.waitsFor != err.Code {
		pp.waitsFor = err.Code
		pp.publisher.event(Event{Kind: EventProducerWaits, Handle: pp.producer.handle, Partition: pp.number, Err: err})
	}
}

// sequenceMissing reports whether a code may mean that a sequence before the
// refused one is missing. That is SEQ_GAP, but SEQ_EXPIRED if the missing one
// is the first of its producer (broker.md, "Producers").
func sequenceMissing(code wire.Code) bool {
	return code == wire.CodeSeqGap || code == wire.CodeSeqExpired
}

// refusedForEarlier reports whether a message was refused only because an
// earlier one is missing.
func (pp *producerPartition) refusedForEarlier(m *message, code wire.Code) bool {
	if pp.producer.plain {
		return false
	}
	switch code {
	case wire.CodeSeqGap:
		// An uncertain message under an old producer_id may still be committed:
		// a copy on an old connection may follow the missing message there.
		return m.producerID == pp.producerID && pp.restarting || m.producerID != pp.producerID && !m.has(uncertain)
	case wire.CodeSeqExpired:
		return pp.restarting && (!m.has(uncertain) || pp.producer.keepID)
	}
	return false
}

// publishLost handles a PUB whose connection ended before the answer.
func (pub *publisher) publishLost(i int32) {
	pp, m := pub.takeAnswered(i)
	switch {
	case pp.closed:
		pp.remove(i)
	case m.has(uncommittable):
		m.clearSequence()
		pp.restarting = true
	case pp.producer.plain:
		pp.reportFailure(m, Err{Reason: ReasonDisconnected, Unknown: true, Op: wire.OpPub, Code: m.lastCode})
		pp.remove(i)
	default:
		m.flags |= uncertain
		pp.restarting = true
	}
	pp.afterAnswer()
}

// topicUnknown handles the UNKNOWN_TOPIC of a PUB, which had no effect. The
// look-up of the topic decides what becomes of the message.
func (pub *publisher) topicUnknown(i int32) {
	pp, m := pub.takeAnswered(i)
	m.lastCode = wire.CodeUnknownTopic
	if pp.closed {
		pp.remove(i)
		pp.afterAnswer()
		return
	}
	m.flags |= topicRefused
	pp.restarting = true
	pub.directory.lookUp(pp.producer.topic)
	pp.afterAnswer()
}

func (pp *producerPartition) afterAnswer() {
	pp.restartIfIdle()
	pp.wake()
}
