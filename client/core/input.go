package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// Handle names a producer, consumer or worker of one Core. The driver chooses
// it, and never uses it again.
type Handle uint32

// InputKind is the kind of an Input.
type InputKind uint8

// The kinds of input, with the fields that they use and the effect that answers
// them.
const (
	InputInvalid InputKind = iota
	// InputNet is what happened to a connection. Fields: Net.
	InputNet
	// InputDeclare creates a topic, or finds it. Count 0 is the broker's
	// default. Queue makes it a queue, and ByKey one with order=key. Fields:
	// Ref, Topic, Count, Queue, ByKey. Answer: EventDeclared.
	InputDeclare
	// InputDelete removes a topic. Fields: Ref, Topic. Answer: EventDeclared.
	InputDelete
	// InputCancelDeclare ends an InputDeclare or InputDelete in the same turn,
	// if it has not ended yet. Fields: Ref. Answer: EventDeclared.
	InputCancelDeclare
	// InputProducer creates a producer. Fields: Handle, Topic, Producer.
	// Answer: EventProducerReady or EventProducerFailed.
	InputProducer
	// InputPublish publishes a message with a producer that is ready. Key and
	// Value are borrowed until the outcome. Fields: Handle, Ref, Partition,
	// Key, Value, Headers, Delay, At, ID, RetryID, Priority, Batch. Answer:
	// Effects.Published.
	InputPublish
	// InputCancel ends a publish in the same turn, if it has not ended yet.
	// With a Batch it ends all of that. Fields: Handle, Ref or Batch. Answer:
	// Effects.Published.
	InputCancel
	// InputCloseProducer ends a producer. What it has not published fails.
	// Fields: Handle. Answer: Effects.Published for each of its messages.
	InputCloseProducer
	// InputConsumer creates a consumer, which joins its group. Fields: Handle,
	// Topic, Group, Consumer. Answer: EventJoined or EventConsumerFailed.
	InputConsumer
	// InputSettle settles a delivery. Delay counts for SettleRetry and
	// SettleRelease. Value is the text of a NACK; the core keeps it. Fields:
	// Handle, Partition, Delivery, Settle, HasDelay, Delay, Value.
	// Answer: Effects.Settled.
	InputSettle
	// InputProgress renews the lease of a delivery. Fields: Handle, Partition,
	// Delivery. For a worker, a Value is the job's progress instead, of at most
	// wire.MaxJobProgress bytes. The core keeps it, and sends it with renewals.
	InputProgress
	// InputConfirmRevoke answers EventRevoked: the application is done with the
	// partition. Ref is the event's Epoch. Fields: Handle, Partition, Ref.
	InputConfirmRevoke
	// InputPause stops pulling and handing out. Fields: Handle.
	InputPause
	// InputResume ends a pause. Fields: Handle.
	InputResume
	// InputStopConsumer hands out nothing more, waits until what was handed out
	// is settled, and leaves the group. Fields: Handle. Answer: EventStopped.
	InputStopConsumer
	// InputClose ends everything at once. Publishes that were sent and not
	// answered are Unknown. Answer: EventClosed.
	InputClose
	// InputReceive asks a shared group for messages, once. The Group "" is the
	// topic's default group. Fields: Ref, Topic, Group, Receive. Answer:
	// Effects.Received.
	InputReceive
	// InputCancelReceive ends an InputReceive in the same turn, if it has not
	// ended yet. What it gets later is released unseen. Fields: Ref. Answer:
	// Effects.Received.
	InputCancelReceive
	// InputReceipt settles the delivery of a receipt, as InputSettle does.
	// SettleDrop releases it unseen. Fields: Ref, Receipt, Settle, HasDelay,
	// Delay, Value, UnlessRepeated, Decline. Answer: Effects.Answers, unless
	// Ref is 0.
	InputReceipt
	// InputExtend sets the deadline of a receipt to now plus Delay, which is a
	// lease as in ReceiveOptions. Value is as for InputProgress. Fields: Ref,
	// Receipt, Delay, Value. Answer: Effects.Answers, unless Ref is 0.
	InputExtend
	// InputCancelReceipt ends an InputReceipt or InputExtend in the same turn,
	// if it has not ended yet. Fields: Ref. Answer: Effects.Answers.
	InputCancelReceipt
	// InputWorker creates a worker of a shared group. Its jobs come in
	// Effects.Jobs. It takes InputSettle, InputProgress, InputPause,
	// InputResume and InputStopConsumer, and reports as a consumer does:
	// Effects.Settled, EventConsumerTrouble, and at its end EventStopped or
	// EventConsumerFailed. Fields: Handle, Topic, Group, Worker. Answer:
	// EventJoined or EventConsumerFailed.
	InputWorker
	// InputCall sends a request of the admin API, once. Ref is its id, and not
	// 0. The bytes of Call are borrowed until the outcome. Fields: Ref, Call.
	// Answer: Effects.Called.
	InputCall
	// InputCancelCall ends an InputCall in the same turn, if it has not ended
	// yet. Fields: Ref. Answer: Effects.Called.
	InputCancelCall
)

// AnyPartition as the Partition of an InputPublish chooses the partition by the
// key, or round-robin if there is no key.
const AnyPartition = 0xFFFF

// Settle is how a delivery ends.
type Settle uint8

// The ways to settle a delivery.
const (
	SettleAck     Settle = iota // it was handled: ACK
	SettleRetry                 // it failed: the attempt counts, and it is due again after the broker's backoff or after Delay
	SettleReject                // it can never succeed: it becomes a dead letter at once
	SettleRelease               // it goes back: no attempt counts, and it is due again at once or after Delay
	SettleDrop                  // the application did not begin with it, because the partition was revoked or lost
)

// String returns the name of the way to settle.
func (s Settle) String() string {
	switch s {
	case SettleAck:
		return "ack"
	case SettleRetry:
		return "retry"
	case SettleReject:
		return "reject"
	case SettleRelease:
		return "release"
	case SettleDrop:
		return "drop"
	}
	return "settle?"
}

// Input is one thing that has happened, or that the application wants. Kind
// says which fields count.
type Input struct {
	Kind           InputKind
	Settle         Settle
	HasDelay       bool
	UnlessRepeated bool // SettleDrop leaves a delivery alone whose receive was repeated
	Decline        bool // SettleDrop of a job: with wire.FlagNackDecline
	Diverged       bool // with Decline: with wire.FlagNackDiverged
	StepBegan      bool // any nack of a job: with wire.FlagNackStepBegan
	MadeCalls      bool // the run has changed its workflow or its stream: see wire.FlagAckMadeCalls

	Log       string // an ack, a nack or an extend of a job: the log of its run so far
	HasResult bool   // SettleAck of a job: Value is its result
	HasTask   bool   // with HasResult: a result that is too large rejects the job
	Queue     bool
	ByKey     bool
	RetryID   bool // ID only guards against retries
	Replace   bool // the job cancels the unstarted one that has its Name
	Priority  wire.Priority
	Partition uint16
	Count     uint16 // partitions of a topic
	Handle    Handle
	Ref       uint64 // the driver's name for a request; it comes back with the outcome
	Delivery  uint64 // Delivery.DeliveryID
	Delay     clock.Duration
	At        clock.WallMillis // of a publish; Delay is then for a broker without FeatureAt
	Key       []byte
	Value     []byte
	Headers   []byte // as wire.Headers; borrowed like Value
	ID        []byte // of a message; borrowed like Value
	Name      []byte // of a job; borrowed like Value
	Topic     string
	Group     string
	Producer  *ProducerOptions // nil for the defaults; read during the turn only
	Consumer  *ConsumerOptions // nil for the defaults; read during the turn only
	Worker    *WorkerOptions   // nil for the defaults; read during the turn only
	Receive   *ReceiveOptions  // nil for the defaults; read during the turn only
	Receipt   *wire.Receipt    // read during the turn only
	Call      *wire.Call
	Batch     *Batch
	Net       net.Event
}
