package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// Effects are what a turn wants done. A driver uses one Effects for all turns.
// What is in it is valid until the next turn.
type Effects struct {
	// Requests go to the network, in order. Their Data is borrowed until the
	// next turn.
	Requests []net.Request
	// Published are the outcomes of publishes.
	Published []Published
	// Events are for the application, in order, and before Deliveries.
	Events []Event
	// Deliveries are for the application. It may keep their Key and Value.
	Deliveries []Delivery
	// Settled reports what became of settlements.
	Settled []Settled
	// Jobs are for the handlers of workers, after Events. Each takes a slot
	// until its InputSettle.
	Jobs []Job
	// Received are the outcomes of InputReceive.
	Received []Received
	// Answers are the outcomes of InputReceipt and InputExtend.
	Answers []Answer
	// Called are the outcomes of InputCall.
	Called []Called
	// Deadline is when Turn is to be called again if nothing happens before.
	Deadline clock.Instant
}

func (e *Effects) reset() {
	clear(e.Requests)
	clear(e.Deliveries)
	e.Requests, e.Published, e.Deliveries = e.Requests[:0], e.Published[:0], e.Deliveries[:0]
	e.Settled, e.Events = e.Settled[:0], e.Events[:0]
	clear(e.Jobs)
	clear(e.Received)
	e.Jobs, e.Received, e.Answers = e.Jobs[:0], e.Received[:0], e.Answers[:0]
	e.Called = nil
	e.Deadline = clock.Never
}

// Reason is why something failed.
type Reason uint8

const (
	// ReasonNone: it did not fail.
	ReasonNone Reason = iota
	// ReasonRefused: the broker refused it with Code, and it is not repeated.
	ReasonRefused
	// ReasonCanceled: InputCancel or one of its kin ended it. Code is that of
	// the last refusal, if there was one. All but a publish have its text, too.
	ReasonCanceled
	// ReasonClosed: the end of its producer, of its consumer or of the Core
	// ended it.
	ReasonClosed
	// ReasonReplaced: a publish was sent and not answered when its topic turned
	// out to be another one than before. The topic was deleted and created
	// again, or the broker's data were replaced. The publish is not repeated
	// there, so it is Unknown.
	ReasonReplaced
	// ReasonDisconnected: the connection of a plain publish ended before the
	// answer, or a connection ended or could not be made.
	ReasonDisconnected
)

// Err is how something failed. The zero value is success.
type Err struct {
	Reason  Reason
	Unknown bool      // it may have had its effect, or may yet have it
	Op      wire.Op   // what was asked
	Code    wire.Code // the broker's refusal; CodeOK where there was none
	Message string    // the refusal's text, or what happened instead of an answer

	need uint32 // of MESSAGE_EXCEEDS_CREDIT: the size of the message; 0 where the broker does not say it
}

// Failed reports whether e is a failure.
func (e *Err) Failed() bool { return e.Reason != ReasonNone }

// Published is the outcome of one publish.
type Published struct {
	Ref          uint64 // of its InputPublish
	Producer     Handle
	Partition    uint16
	Durability   wire.Durability
	Deduplicated bool   // an earlier sending had stored the message
	Sequence     uint64 // of the message in its partition
	LeaderEpoch  uint64
	CommitSeq    uint64 // the last committed sequence of the partition
	ProducerID   uint64 // as last sent; 0 if the message was never sent, or is a plain publish
	ProducerSeq  uint64
	JobTag       wire.JobTag // of its job id; 0 unless the topic has a shared group
	Err          Err
}

// Delivery is one message for the application.
type Delivery struct {
	Consumer       Handle
	Partition      uint16
	Attempt        uint16 // counts deliveries of the message to the group, from 1
	Redelivered    bool
	FromDLQ        bool // it is a dead letter, from a `.dlq` topic
	Suspect        bool // it may be what kills its consumers, so it is handled alone
	Priority       wire.Priority
	Sequence       uint64
	DeliveryID     uint64 // settles this delivery; each delivery of a message has another one
	OwnershipEpoch uint64
	ProducerID     uint64
	ProducerSeq    uint64
	Time           uint64 // when the broker wrote the message, in Unix ms; 0 if it does not say
	Key            []byte
	Value          []byte
	Headers        wire.Headers
}

func (d *Delivery) creditSize() int { return len(d.Value) + len(d.Headers) }

// Settled is what became of a settlement. The broker answered it with Code
// (CodeOK, or a refusal that is not repeated). Or Lost is set, and nothing is
// known: its membership or ownership ended before the answer, or the refusal
// followed an attempt with an unknown outcome.
type Settled struct {
	Consumer       Handle
	Partition      uint16
	Settle         Settle
	Lost           bool
	Code           wire.Code
	Sequence       uint64
	DeliveryID     uint64 // the delivery that was settled: the newest of the message
	Given          uint64 // the Delivery of the InputSettle that caused it; 0 where the Core settled by itself
	OwnershipEpoch uint64
}
