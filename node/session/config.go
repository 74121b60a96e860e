package session

import (
	"errors"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Config is what sessions need of the node's configuration. The zero value
// stands for the defaults that the fields name.
type Config struct {
	// NodeID is the number of this node, for CONNECT's OK. Default 1.
	NodeID uint16
	// AdvertisedAddr is HOST:PORT of this node's client listener, for CONNECT's
	// OK.
	AdvertisedAddr string
	// TokenDigests are the SHA-256 digests of the tokens that are accepted.
	// Without any, every token is.
	TokenDigests [][32]byte
	// Users, if set, are used instead of TokenDigests. OnUsers replaces them.
	Users *access.Users
	// AuditsReadsOf, if set, reports whether a user's deliveries and reads of
	// streams are audited. The user is nil if there are none.
	AuditsReadsOf func(*access.User) bool
	// MaxConnections bounds the connections. Default 10 000.
	MaxConnections int
	// StrangersMin is how many unauthenticated connections (those before
	// CONNECT) are allowed even if fewer of MaxConnections are free. Default
	// 64.
	StrangersMin int
	// StrangerBytes bounds the memory of all unauthenticated connections
	// together. A connection that needs more is closed with BACKPRESSURE.
	// Default 32 MiB, which costs the process 64 MiB together with what the
	// garbage collector has not freed yet.
	StrangerBytes int
	// InputBytes bounds the large frames of all authenticated connections
	// together. The same limit applies separately to the rest of their input.
	// Default 128 MiB.
	InputBytes int
	// OutputBytes limits the unwritten output of all connections together.
	// Beyond it, PULLs get only a little at a time. Default 128 MiB.
	OutputBytes int
	// AnswerBytes bounds the unread answers and NOTICEs of all connections
	// together. Default 64 MiB.
	AnswerBytes int
	// DeadLetterBytes bounds the dead letters of all groups that are proposed
	// and not applied. Beyond it, the next one waits. Each group makes its own
	// copy of a message, and publishers wait behind these. Default 8 MiB.
	DeadLetterBytes int
	// MaxPartitions bounds the partitions of all topics. Default 200 000.
	MaxPartitions int
	// GroupsMaxBytes bounds the memory of all groups (quota.go). Default 1 GiB.
	GroupsMaxBytes uint64
	// WorkflowsMaxBytes bounds the memory of all workflows. Default 1 GiB.
	WorkflowsMaxBytes uint64
	// MaxDelayed bounds how many due times of delayed messages are kept
	// (delay.go). Default 5 000 000.
	MaxDelayed int
	// MaxMessageIDs bounds the message ids that are kept (topic_publish.go).
	// Default 2 000 000.
	MaxMessageIDs int
	// MaxReceives is how many receives all connections may have before each
	// gets only 16. Default 262 144. The simulator lowers it.
	MaxReceives int
	// PublishRateLimit bounds the PUBs of a connection per second. 0: no bound.
	PublishRateLimit int
	// PollMaxWait bounds wait_ms of a PULL. Default 5 s; below 0 no PULL waits.
	PollMaxWait clock.Duration
	// DeliveryLease is how long a delivery may stay unanswered. Default 30 s.
	DeliveryLease clock.Duration
	// CreditCount and CreditBytes are the credit window of a SUB with (0, 0).
	// Default 256 messages and 2 MiB.
	CreditCount uint16
	CreditBytes uint32
	// Quorum says that records are committed by a majority of several nodes.
	Quorum bool
	// Calls says that the driver serves calls (conn_calls.go).
	Calls bool
	// MaxCalls bounds the open calls of all connections together. Default
	// 16 384, which leaves room beside the waits for jobs.
	MaxCalls int
	// DeliveryMaxAttempts is told in SERVER_INFO; the machine has its own.
	// Default: that of op.SettingAttempts.
	DeliveryMaxAttempts uint16
	// Defaults has the broker's values of the settings without a field here.
	// Default: those of the table of settings.
	Defaults op.Overrides
	// FirstEpochIDs is how many member ids and delivery ids there are in the
	// first epoch that this process leads. Tests use it to run out of ids.
	// Default 2^40 - 1, as in all other epochs.
	FirstEpochIDs uint64
	// Version is the program's, told in SERVER_INFO; at most 255 bytes.
	Version string
	// Joins says that an empty node waits until a cluster takes it.
	Joins bool
}

// Fixed times (protocol.md, broker.md).
const (
	memberTimeout  = 10 * clock.Second
	revokeTimeout  = 10 * clock.Second
	oversizedDelay = 5 * clock.Second        // until MESSAGE_EXCEEDS_CREDIT, while other messages are served
	shortDelay     = 100 * clock.Millisecond // the same with SHARE_CREDIT, for a message that fits the window but not the balance
	gapMax         = 1 * clock.Second        // between turns; a longer gap counts as a pause of the node
	retryPause     = 100 * clock.Millisecond
)

// pullMessagesMax is how many messages one PULL is sent at most.
const pullMessagesMax = 1024

// Validate returns an error if a value is out of range.
func (c *Config) Validate() error {
	switch {
	case c.MaxConnections < 0:
		return errors.New("session: max_connections is below 0: use 0 for the default of 10000")
	case c.StrangersMin < 0:
		return errors.New("session: StrangersMin is below 0: use 0 for the default of 64")
	case c.StrangerBytes < 0:
		return errors.New("session: StrangerBytes is below 0: use 0 for the default of 32 MiB")
	case c.InputBytes < 0 || c.OutputBytes < 0:
		return errors.New("session: InputBytes or OutputBytes is below 0: use 0 for the default of 128 MiB")
	case c.MaxCalls < 0:
		return errors.New("session: MaxCalls is below 0: use 0 for the default of 16384")
	case c.AnswerBytes < 0:
		return errors.New("session: AnswerBytes is below 0: use 0 for the default of 64 MiB")
	case c.DeadLetterBytes < 0:
		return errors.New("session: DeadLetterBytes is below 0: use 0 for the default of 8 MiB")
	case c.MaxPartitions < 0:
		return errors.New("session: max_partitions is below 0: use 0 for the default of 200000")
	case c.FirstEpochIDs > idsMax:
		return errors.New("session: FirstEpochIDs is above 2^40 - 1: use 0 for all")
	case c.MaxDelayed < 0:
		return errors.New("session: max_delayed is below 0: use 0 for the default of 5000000")
	case c.MaxMessageIDs < 0:
		return errors.New("session: max_message_ids is below 0: use 0 for the default of 2000000")
	case c.MaxReceives < 0:
		return errors.New("session: MaxReceives is below 0: use 0 for the default of 262144")
	case c.PublishRateLimit < 0 || c.PublishRateLimit > 1_000_000_000:
		return errors.New("session: publish_rate_limit is not between 0 (off) and 1000000000")
	case c.DeliveryLease < 0:
		return errors.New("session: delivery_lease is below 0: use 0 for the default of 30 s")
	case len(c.AdvertisedAddr) > 1<<16-1:
		return errors.New("session: advertised address is longer than 65535 bytes")
	case len(c.Version) > 1<<8-1:
		return errors.New("session: version is longer than 255 bytes")
	}
	return nil
}

func (c Config) withDefaults() Config {
	if c.NodeID == 0 {
		c.NodeID = 1
	}
	if c.MaxConnections == 0 {
		c.MaxConnections = 10_000
	}
	if c.StrangersMin == 0 {
		c.StrangersMin = 64
	}
	if c.StrangerBytes == 0 {
		c.StrangerBytes = 32 << 20
	}
	if c.InputBytes == 0 {
		c.InputBytes = 128 << 20
	}
	if c.OutputBytes == 0 {
		c.OutputBytes = 128 << 20
	}
	if c.MaxCalls == 0 {
		c.MaxCalls = 16_384
	}
	if c.AnswerBytes == 0 {
		c.AnswerBytes = 64 << 20
	}
	if c.DeadLetterBytes == 0 {
		c.DeadLetterBytes = 8 << 20
	}
	if c.MaxPartitions == 0 {
		c.MaxPartitions = 200_000
	}
	if c.MaxDelayed == 0 {
		c.MaxDelayed = 5_000_000
	}
	if c.MaxReceives == 0 {
		c.MaxReceives = 1 << 18
	}
	if c.MaxMessageIDs == 0 {
		c.MaxMessageIDs = 2_000_000
	}
	if c.WorkflowsMaxBytes == 0 {
		c.WorkflowsMaxBytes = 1 << 30
	}
	if c.GroupsMaxBytes == 0 {
		c.GroupsMaxBytes = 1 << 30
	}
	switch {
	case c.PollMaxWait == 0:
		c.PollMaxWait = 5 * clock.Second
	case c.PollMaxWait < 0:
		c.PollMaxWait = 0
	}
	if c.DeliveryLease == 0 {
		c.DeliveryLease = clock.Duration(op.SettingLease.Info().Default) * clock.Millisecond
	}
	if c.CreditCount == 0 {
		c.CreditCount = wire.DefaultCreditCount
	}
	if c.CreditBytes == 0 {
		c.CreditBytes = wire.DefaultCreditBytes
	}
	if c.DeliveryMaxAttempts == 0 {
		c.DeliveryMaxAttempts = uint16(op.SettingAttempts.Info().Default)
	}
	return c
}
