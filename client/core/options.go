package core

import (
	"errors"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// Options configure a Core. A zero field stands for its default.
type Options struct {
	// Addrs are the client addresses of the brokers as HOST:PORT. They are
	// tried round-robin. There must be at least one.
	Addrs []string
	// Token authenticates every connection. It has at most 65 535 bytes, and is
	// empty where the broker has no tokens.
	Token []byte
	// Seed determines backoffs and producer ids. Two clients with the same seed
	// would deduplicate each other's publishes, so a production driver draws it
	// at random.
	Seed uint64
	// FirstConn is the ConnID of the first connection. Later ones count up from
	// it. Default 1.
	FirstConn net.ConnID

	// ConnectTimeout bounds dialing and CONNECT together. Default 5 s.
	ConnectTimeout clock.Duration
	// ResponseTimeout is how long no byte may move in either direction while a
	// request is unanswered. After that the connection is given up. Default 20
	// s. If the oldest unanswered request is a PUB, it gets 1 s more for each
	// 64 KiB, up to 45 s in all.
	ResponseTimeout clock.Duration
	// LookoutAfter is the delay of leader discovery: how long an answer may be
	// overdue before the other Addrs are asked who leads, on a second
	// connection. Default 0: never.
	LookoutAfter clock.Duration
	// Keepalive is the idle time after which a PING is sent. It must be below
	// 45 s, after which the broker closes the connection. Default 30 s.
	Keepalive clock.Duration
	// BackoffBase is the pause before the first repeat of a request or a
	// connection. The pause doubles with each repeat. Default 20 ms.
	BackoffBase clock.Duration
	// BackoffMax is the longest such pause. Default 2 s, and at least
	// BackoffBase.
	BackoffMax clock.Duration

	// MaxInFlight bounds unanswered publishes, in messages. Default 896, at
	// most 960, so that other requests find room within the protocol's 1024.
	MaxInFlight int
	// MaxInFlightBytes bounds their bytes. One message may always be in flight.
	// Default 24 MiB, at most 32 MiB.
	MaxInFlightBytes int
	// MaxRequests bounds unanswered requests, except those that keep leases and
	// memberships. Default 1000, which is also the most. The simulator lowers
	// it, so that short runs reach it.
	MaxRequests int
}

const (
	// requestsMax is the number of unanswered requests from which on only
	// renewals are sent. The broker stops reading at
	// wire.MaxUnansweredRequests.
	requestsMax = 1000
	// renewalsMax is how many unanswered renewals go before other requests.
	// Without a bound they could keep out the acks that would end them.
	renewalsMax = requestsMax / 2
	// inFlightMax bounds unanswered publishes.
	inFlightMax = 960
)

// The protocol's limits hold (C6). A negative constant does not compile.
const (
	_ uint = wire.MaxUnansweredRequests - requestsMax
	_ uint = requestsMax - inFlightMax - 2*wire.MaxWaitingPulls
	_ uint = wire.DedupWindow - inFlightMax
)

// Validate returns an error that says what is wrong with o, or nil if New takes
// it.
func (o *Options) Validate() error {
	if len(o.Addrs) == 0 {
		return errors.New("no address given: name at least one broker as HOST:PORT")
	}
	for _, a := range o.Addrs {
		if a == "" {
			return errors.New("an address is empty: name brokers as HOST:PORT")
		}
	}
	switch {
	case len(o.Token) > wire.MaxTokenLen:
		return errors.New("the token is longer than 65535 bytes")
	case o.MaxInFlight < 0 || o.MaxInFlight > inFlightMax:
		return errors.New("the option MaxInFlight must be from 1 to 960")
	case o.MaxInFlightBytes < 0 || o.MaxInFlightBytes > wire.MaxUnansweredBytes:
		return errors.New("the option MaxInFlightBytes must be from 1 to 32 MiB")
	case o.MaxRequests < 0 || o.MaxRequests > requestsMax:
		return errors.New("the option MaxRequests must be from 1 to 1000")
	case o.ConnectTimeout < 0 || o.ResponseTimeout < 0 || o.LookoutAfter < 0 || o.Keepalive < 0 || o.BackoffBase < 0 || o.BackoffMax < 0:
		return errors.New("a duration is negative")
	case o.Keepalive >= clock.Duration(wire.KeepaliveTimeoutMillis)*clock.Millisecond:
		return errors.New("the option Keepalive must be below the 45 s after which the broker closes")
	}
	return nil
}

func (o Options) withDefaults() Options {
	setDefault(&o.FirstConn, 1)
	setDefault(&o.ConnectTimeout, 5*clock.Second)
	setDefault(&o.ResponseTimeout, 20*clock.Second)
	setDefault(&o.Keepalive, clock.Duration(wire.KeepaliveMillis)*clock.Millisecond)
	setDefault(&o.BackoffBase, 20*clock.Millisecond)
	setDefault(&o.BackoffMax, 2*clock.Second)
	o.BackoffMax = max(o.BackoffMax, o.BackoffBase)
	setDefault(&o.MaxRequests, requestsMax)
	setDefault(&o.MaxInFlight, 896)
	setDefault(&o.MaxInFlightBytes, 24<<20)
	return o
}

// setDefault sets a field that is zero.
func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// ProducerOptions configure a producer. The zero value works.
type ProducerOptions struct {
	// Plain publishes without a producer_id. Nothing is deduplicated then, so a
	// publish whose connection ends before the answer is reported as Unknown
	// and not repeated. The broker sees no gap behind a message that it has
	// refused, so later ones may be stored before its repeat.
	Plain bool
	// MustExist fails with UNKNOWN_TOPIC where the topic does not exist. The
	// default creates it with the broker's default number of partitions.
	MustExist bool
	// ID is the first producer_id. Default 0: it is drawn from Options.Seed.
	ID uint64
	// KeepID gives the nth message of a partition the producer_seq n under ID,
	// whatever becomes of those before it. If one is not committed, all later
	// ones fail.
	KeepID bool
	// Queue makes the topic a queue, unless MustExist is set.
	Queue bool
}

// ConsumerOptions configure a consumer. A zero field stands for its default.
type ConsumerOptions struct {
	// MustExist fails with UNKNOWN_TOPIC where the topic does not exist. The
	// default creates it with the broker's default number of partitions.
	MustExist bool
	// GroupMustExist fails with UNKNOWN_GROUP where the group does not exist.
	// The default creates it.
	GroupMustExist bool
	// Latest makes a group that this consumer creates begin after the newest
	// message. The default is the oldest one.
	Latest bool

	// CreditCount bounds what is delivered and not settled, in messages.
	// Default: what the broker says in SERVER_INFO, else 256. Of a topic with
	// several partitions it is twice that, because one of them gets at most
	// half. It is less where leases are so short that renewing that many would
	// be a burden.
	CreditCount uint16
	// CreditBytes bounds the same in bytes of values. A message that is larger
	// is taken alone. Default: what the broker says in SERVER_INFO, else 2 MiB.
	CreditBytes uint32

	// HandOut is how many deliveries of one partition are with the application
	// at a time. It is at least Handlers. Default 1.
	HandOut int
	// Handlers is how many of these the application works on at the same time,
	// oldest first. Further ones are handed out only if a handler will start on
	// them within a few milliseconds. Default 1.
	Handlers int
	// StrictOrder holds a partition back while one of its messages is
	// unsettled. HandOut and Handlers are 1 then, the next delivery waits until
	// the broker has answered the ACK, and after a NACK it waits for the
	// redelivery.
	StrictOrder bool
	// ConfirmRevoke makes a revoke wait for InputConfirmRevoke after its
	// deliveries are settled.
	ConfirmRevoke bool
	// Paused begins with a pause, which InputResume ends.
	Paused bool
	// FinishBeforeMove makes a partition that is to move wait while a lease in
	// it is renewed, up to the group's revoke_max_ms. The default is 10 s.
	FinishBeforeMove bool
	// ResumeWithin is how long the consumer tries to resume a membership that
	// it has lost, while its handlers go on. Default 0: it does not try.
	ResumeWithin clock.Duration

	// NoRenew does not renew the lease of a delivery that a handler works on.
	// The application may do so with InputProgress. Each lease that runs out
	// counts as a failed attempt, so the message may become a dead letter while
	// it is handled. Leases of deliveries that wait for a handler are renewed
	// all the same.
	NoRenew bool
	// HandlerMax is how long a handler may work before its lease is no longer
	// renewed, with the same consequence. Default 0: without end.
	HandlerMax clock.Duration

	// PullWait is how long a PULL may wait at the broker. Default 2.5 s, at
	// most what the broker says in SERVER_INFO. A waiting PULL also keeps the
	// membership.
	PullWait clock.Duration
	// Heartbeat is the time without a request of the membership after which a
	// HEARTBEAT is sent. Default 3 s, at most a third of the member timeout in
	// SERVER_INFO.
	Heartbeat clock.Duration

	// Lease is the delivery_lease_ms of a broker without SERVER_INFO. Default
	// 30 s.
	Lease clock.Duration
	// MaxAttempts is the delivery_max_attempts of a broker without SERVER_INFO.
	// StrictOrder does not wait for a redelivery after so many failures.
	// Default 5.
	MaxAttempts int
	// RetryBackoffMax is the broker's retry_backoff_max_ms, which SERVER_INFO
	// does not have. StrictOrder waits for a redelivery for little longer.
	// Default 30 s.
	RetryBackoffMax clock.Duration
}

func (o ConsumerOptions) withDefaults() ConsumerOptions {
	setDefault(&o.HandOut, 1)
	setDefault(&o.Handlers, 1)
	o.HandOut = max(o.HandOut, o.Handlers)
	if o.StrictOrder {
		o.HandOut, o.Handlers = 1, 1
	}
	setDefault(&o.PullWait, 2500*clock.Millisecond)
	setDefault(&o.Heartbeat, 3*clock.Second)
	setDefault(&o.Lease, 30*clock.Second)
	setDefault(&o.MaxAttempts, 5)
	setDefault(&o.RetryBackoffMax, 30*clock.Second)
	return o
}
