package core

import "github.com/mortarmq/mortarmq/internal/reason"

// Batch joins publishes of one producer that a caller waits for. They do not
// wait in their queues for room in a limit, where they would hold up all later
// messages. Such a refusal is their outcome, and the caller repeats them.
//
// It is also the outcome of all publishes of the Batch that have no sequence by
// then, so none overtakes the refused one. The zero value is ready. The Core
// uses it until each publish has its outcome. A producer with KeepID ignores
// it.
type Batch struct {
	refusal Err
}

// lacksRoom reports whether a refusal comes from a limit that only some
// messages count against.
func lacksRoom(err *Err) bool { return reason.IsRoom(reason.Of(err.Code, err.Message)) }

// givesWay reports whether a message leaves its queue after a refusal that had
// no effect.
func (m *message) givesWay(err *Err) bool {
	if m.maybeCommitted() {
		// Only a repeat in its place can tell what became of it. That is not
		// worth the wait of the others once its caller has gone.
		return m.has(withdrawn) && lacksRoom(err)
	}
	return m.has(withdrawn) || m.batch != nil && lacksRoom(err)
}

// giveWay ends a refused message for which givesWay holds.
func (pp *producerPartition) giveWay(i int32, err Err) {
	m := pp.publisher.messages.at(i)
	if m.batch != nil && !m.batch.refusal.Failed() {
		m.batch.refusal = err
	}
	pp.reportFailure(m, err)

	isReusable := m.producerID == pp.producerID && !pp.hasUncertainFrom(i)
	pp.skipSequence(i, !m.maybeCommitted())
	if isReusable {
		pp.reusable = sequence{m.producerID, m.producerSeq}
	}
	pp.remove(i)
}

func (pp *producerPartition) hasUncertainFrom(i int32) bool {
	messages := &pp.publisher.messages
	for ; i != none && messages.at(i).producerSeq != 0; i = messages.at(i).next {
		if messages.at(i).has(uncertain) {
			return true
		}
	}
	return false
}

// dropUnsent ends the next message if its Batch was refused or its caller has
// gone. It reports whether it has.
func (pp *producerPartition) dropUnsent() bool {
	m := pp.publisher.messages.at(pp.unsent)
	isRefused := m.batch != nil && m.batch.refusal.Failed()
	if m.producerSeq != 0 || !isRefused && !m.has(withdrawn) {
		return false
	}
	if isRefused {
		pp.reportFailure(m, m.batch.refusal)
	}
	pp.remove(pp.unsent)
	return true
}
