package core

import "github.com/mortarmq/mortarmq/wire"

// EventKind is the kind of an Event.
type EventKind uint8

// The kinds of event, with the fields that they set.
const (
	EventInvalid EventKind = iota
	// EventConnected: there is a connection to a node that leads. Text is its
	// address. Fields: Text.
	EventConnected
	// EventDisconnected: the connection has ended, or could not be made.
	// Another attempt follows. Fields: Text, Err.
	EventDisconnected
	// EventFailed: the broker refuses this client for good (AUTH_FAILED,
	// UNSUPPORTED_VERSION). Everything that was asked for fails. Fields: Err.
	EventFailed
	// EventDeclared ends InputDeclare and InputDelete. Fields: Ref, TopicID,
	// Partitions, Declared, Err.
	EventDeclared
	// EventProducerReady answers InputProducer: the producer takes publishes.
	// Fields: Handle, TopicID, Partitions.
	EventProducerReady
	// EventProducerFailed answers InputProducer: there is no such producer.
	// Fields: Handle, Err.
	EventProducerFailed
	// EventProducerMoved: the topic of a producer is another one than before,
	// of the same name. Fields: Handle, TopicID, Partitions.
	EventProducerMoved
	// EventProducerWaits: the broker keeps refusing the publishes to a
	// partition, and they are repeated. The event comes again after an OK, or
	// with another code. Fields: Handle, Partition, Err.
	EventProducerWaits
	// EventJoined: a consumer is a member of its group, for the first time or
	// again. Fields: Handle, Member.
	EventJoined
	// EventAssigned: the consumer owns a partition. Fields: Handle, Partition,
	// Epoch.
	EventAssigned
	// EventRevoking: a partition moves to another member. The application
	// finishes the deliveries that it works on, and settles the others with
	// SettleDrop. Fields: Handle, Partition, Epoch.
	EventRevoking
	// EventRevoked: a partition is being revoked, or given back by a stop, and
	// all its deliveries are settled. With ConsumerOptions.ConfirmRevoke the
	// core now waits for InputConfirmRevoke. Fields: Handle, Partition, Epoch.
	EventRevoked
	// EventLost: the consumer does not own a partition any more, and there was
	// no time to revoke it. Deliveries of it that are settled later are not
	// reported to the broker. Fields: Handle, Partition, Epoch.
	EventLost
	// EventConsumerTrouble: the broker cannot read what the consumer owns
	// (INTERNAL). The consumer continues, with pauses. The event comes once for
	// each text, until messages come again. Fields: Handle, Err.
	EventConsumerTrouble
	// EventConsumerFailed: a consumer has ended because of a refusal. Fields:
	// Handle, Err.
	EventConsumerFailed
	// EventStopped ends InputStopConsumer, after EventRevoked for what was
	// owned. Fields: Handle.
	EventStopped
	// EventClosed ends InputClose. Nothing follows it.
	EventClosed
	// EventJobLost: the receipt of a job that a worker has handed out is dead.
	// Its handler should give up. The slot stays taken until InputSettle. Ref
	// is the job's DeliveryID. Fields: Handle, Partition, Ref, Err.
	EventJobLost
	// EventIdle: a worker with ReportIdle holds no job, and the broker has just
	// had none that is ready or held back by a limit, and no pause. It comes
	// again after the next job. Fields: Handle.
	EventIdle
	// EventSuspended: the membership is lost, and the consumer tries to resume
	// its ownership of a partition. The application finishes the deliveries
	// that it works on, and settles the others with SettleDrop. EventLost
	// follows if the attempt fails. Fields: Handle, Partition, Epoch.
	EventSuspended
	// EventJobCancelled: a job that a worker has handed out is cancelled. Its
	// handler should give up. The receipt stays valid. Ref is the job's
	// DeliveryID. Fields: Handle, Partition, Ref.
	EventJobCancelled
)

// Event is something for the application to know. Kind says which fields are
// set.
type Event struct {
	Kind       EventKind
	Declared   wire.DeclareOutcome
	TopicID    uint16
	Partitions uint16 // of the topic
	Partition  uint16
	Handle     Handle
	Ref        uint64 // of the input that it ends
	Member     uint64 // member_id
	Epoch      uint64 // ownership epoch
	Text       string // address
	Err        Err
}
