package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// receive is a client's demand for messages of a shared group, from its SUB to
// the NOTICE that ends it:
//
//	arrived -> waiting -> dealt -> sending -> ended
//	   |        |   ^       |
//	   |        v   +-------+ none of its steps had an effect
//	   |        held          while its connection takes no output
//	   +------> dealt         it repeats one that has deliveries
type receive struct {
	conn   *clientConn // nil once it has ended
	queue  *queue
	topic  op.TopicID
	serial uint64 // of the topic

	inState     container.Link[receive] // in the list that its state names
	inConn      container.Link[receive]
	inImpatient container.Link[receive] // while it is waiting, and may not wait

	id       op.ReceiveID
	lease    uint32 // ms, or wire.LeaseOfGroup
	maxBytes uint32
	maxMsgs  uint16
	state    receiveState
	waits    bool // it has WAIT, and was not cancelled
	isPoll   bool // it came without WAIT
	keyRuns  bool
	replaced bool // a later receive has its id
	patient  bool // without WAIT, it has waited for leases that were expiring

	got   []dealtMessage // by the round under way, or not sent yet
	bytes int            // of got, while the round is planned
}

type receiveState uint8

const (
	receiveArrived receiveState = iota // in queue.arrived: it may be a repeat
	receiveWaiting                     // in queue.waiting
	receiveDealt                       // in queue.dealt: its Deal is in the log's queue
	receiveHeld                        // in receiver.outbox, without messages
	receiveSending                     // in receiver.outbox
)

// dealtMessage is a delivery that a round has planned for a receive.
type dealtMessage struct {
	part     op.PartitionID
	seq      op.Sequence
	delivery op.DeliveryID
}

// hasRoomFor reports whether the receive may get one more message. The first
// one always fits, or a large one would stay for ever.
func (r *receive) hasRoomFor(size int) bool {
	return len(r.got) == 0 || len(r.got) < int(r.maxMsgs) && r.bytes+size <= int(r.maxBytes)
}

// unlist takes the receive out of the list of its state.
func (r *receive) unlist() {
	switch r.state {
	case receiveArrived:
		r.queue.arrived.Remove(&r.inState)
	case receiveWaiting:
		r.queue.waiting.Remove(&r.inState)
		if r.inImpatient.Linked() {
			r.queue.impatient.Remove(&r.inImpatient)
		}
	case receiveDealt:
		r.queue.dealt.Remove(&r.inState)
	case receiveHeld, receiveSending:
		r.conn.receiver.outbox.Remove(&r.inState)
	}
}

// moveTo gives the receive another state, as the last of its list. One that was
// dealt nothing after all keeps its place: it becomes the first that waits.
func (r *receive) moveTo(state receiveState) {
	before := r.state
	r.unlist()
	r.state = state
	switch {
	case state == receiveWaiting && before == receiveDealt:
		r.queue.waiting.PushFront(&r.inState, r)
	case state == receiveWaiting:
		r.queue.waiting.PushBack(&r.inState, r)
	case state == receiveDealt:
		r.queue.dealt.PushBack(&r.inState, r)
	default:
		r.conn.receiver.outbox.PushBack(&r.inState, r)
	}
	if state == receiveWaiting && !r.waits {
		r.queue.impatient.PushBack(&r.inImpatient, r)
	}
}

// receiver is the receives of one connection.
type receiver struct {
	all     container.List[receive]
	outbox  container.List[receive]
	polls   int           // of all, those that came without WAIT
	joining *receive      // its SUB waits for the Share that makes its group
	retryAt clock.Instant // when to try the outbox again, or clock.Never
	stalled bool          // the last try found no room in the output
	listed  bool          // the connection is in receives.toSend or receives.reading
}

// receivesPerVisit is how many receives take as long to end as an entry.
const receivesPerVisit = 2

// endReceivesOfEpoch ends the receives of a leader epoch that is over. Their
// queues are forgotten already.
func (c *clientConn) endReceivesOfEpoch() {
	rr := c.receiver
	if rr == nil {
		return
	}
	c.receiver = nil
	c.conns.work.Visit(rr.all.Len() / receivesPerVisit)
	code, text := c.conns.notServing()
	for r := rr.all.Front(); r != nil; r = r.inConn.Next() {
		c.SendReceiveEnd(&wire.ReceiveEnd{ID: uint64(r.id), Code: code, Message: []byte(text)})
	}
}

// notServing returns what a client is told that has to repeat a receive with
// the next leader.
func (e *env) notServing() (wire.Code, string) {
	if e.cfg.Quorum {
		return wire.CodeStaleLeaderEpoch, notLeading
	}
	return wire.CodeMetadataReadOnly, "the broker stops or begins its next leader epoch: try again in a moment"
}

// retryOutbox is called when the connection's output may have room again.
func (c *clientConn) retryOutbox() {
	if c.receiver != nil {
		c.receiver.retryAt = clock.Never
		c.conns.queues.sendLater(c)
	}
}
