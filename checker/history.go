package checker

import "github.com/mortarmq/mortarmq/wire"

// Time is an instant in nanoseconds. All times of a history are from one clock.
type Time int64

// Forever is later than every other time. It is the return time of a call that
// never returned.
const Forever Time = 1<<63 - 1

// Outcome is what a client knows about a request.
type Outcome uint8

// The outcomes. Refused means that the request certainly had no effect.
const (
	Unknown Outcome = iota
	OK
	Refused
)

func (o Outcome) String() string { return [...]string{"unknown", "ok", "refused"}[o] }

// Partition is a partition of a topic.
type Partition struct {
	Topic     uint16
	Partition uint16
}

// Publish is one publish as its client saw it. If the client itself repeats a
// message under the same producer sequence, the repeat is another Publish.
type Publish struct {
	Client      int
	Partition   Partition
	ProducerID  uint64 // 0, as ProducerSeq, for a plain publish
	ProducerSeq uint64
	Payload     uint64 // identity of the message, the same for its repeats
	Delay       Time   // before which it must not be delivered, from Call on
	Call        Time
	Return      Time // Forever if the outcome is unknown
	Outcome     Outcome
	Code        wire.Code // of a refusal
	// Sequence, Commit and Deduplicated are set if Outcome is OK.
	Sequence     uint64
	Commit       uint64
	Deduplicated bool
	// LeaderEpoch is that of the OK (History.Detailed).
	LeaderEpoch uint64
	// Key is set if the key of the message was to choose its partition.
	Key string
	// Once is set if the publish was sent exactly once. Deduplicated and the
	// code of a refusal then refer to this very request.
	Once bool
}

// Delivery is one MSG as it reached a member of a group.
type Delivery struct {
	Client     int
	Group      string
	Member     uint64
	Partition  Partition
	Sequence   uint64
	DeliveryID uint64
	Ownership  uint64
	Attempt    uint16
	Payload    uint64
	At         Time
	// Timestamp is the record's time in the MSG, in Unix ms, or 0 if the MSG
	// had none.
	Timestamp uint64
	// Spared is set if the delivery is known to have cost no attempt although
	// it was not released: its member vanished and another of its deliveries
	// counted as the failed attempt.
	Spared bool
	// As in the MSG (History.Detailed).
	ProducerID, ProducerSeq uint64
	Flags                   uint16
	// PulledAt is when the oldest PULL without an answer was sent, or 0 if that
	// is not known. The MSG answers that PULL or a later one.
	PulledAt Time
}

// Subscribe is a SUB.
type Subscribe struct {
	Group  string
	Latest bool
	Call   Time
	Return Time // Forever without an OK
}

// SettleKind is the way in which a client ended a delivery.
type SettleKind uint8

// The kinds of settle.
const (
	Ack SettleKind = iota
	Retry
	Reject
	Release
)

func (k SettleKind) String() string { return [...]string{"ack", "retry", "reject", "release"}[k] }

// Settle is an ACK or a NACK with its answer.
type Settle struct {
	Client     int
	Group      string
	Kind       SettleKind
	Partition  Partition
	Sequence   uint64
	DeliveryID uint64
	Ownership  uint64
	Call       Time
	Return     Time
	Outcome    Outcome
	Code       wire.Code
}

// Source identifies the message that became a dead letter, and the group that
// gave it up.
type Source struct {
	Partition Partition
	Sequence  uint64
	Group     string
}

// Record is a record of a final log.
type Record struct {
	ProducerID  uint64
	ProducerSeq uint64
	Payload     uint64
	Timestamp   uint64 // Unix ms
	LeaderEpoch uint64 // History.Detailed
	DeadLetter  bool
	Source      Source // Source, Attempts and Rejected are those of a dead letter
	Attempts    uint32 // number of deliveries
	MaxAttempts uint32 // of its group when it died; 0: History.MaxAttempts
	Rejected    bool   // a consumer rejected it; otherwise its attempts were used up
	OnlyGroup   string // it was redriven for this group alone; "": every group gets it
	InGap       bool   // retention has removed it, but kept an earlier record
}

// Log is the final content of a partition. Records[i] has sequence i+1.
type Log struct {
	Partition Partition
	Twin      bool
	Records   []Record
	// Trimmed is how many of the records retention has removed. The driver kept
	// copies.
	Trimmed uint64
}

// Counters are a sample of the broker's counters for one partition of a group.
type Counters struct {
	At          Time
	Group       string
	Partition   Partition
	LastSeq     uint64
	Start       int64
	Floor       uint64
	NextFirst   uint64
	Unsettled   uint64
	Delivered   uint64
	Dropped     uint64
	DLQ         uint64
	Quarantined uint64
	Expired     uint64 // as the driver has counted them
	Ownership   uint64
}

// Break is an operator's change that makes a group deliver messages again: a
// reset or a deletion. It is also recorded if its outcome is not known.
type Break struct {
	Group     string
	Partition Partition
	// Ownership is the first ownership epoch after the change.
	Ownership uint64
	// From and To enclose the time of the change.
	From, To Time
	// Fresh is set if the group was deleted. Its counters then restart.
	Fresh bool
	// Next is the sequence that was delivered next, or 0 if that is not known.
	Next uint64
	// Since is the time, in Unix ms, that a reset to a time asked for, and 0
	// for other changes. Last was the partition's last sequence at that moment.
	Since, Last uint64
}

// Redrive is one request to publish the dead letters of a dead-letter topic
// back to their source.
type Redrive struct {
	Topic  uint16 // the dead-letter topic
	Call   Time
	Return Time
	// Done is set if the redrive was completed: every dead letter up to
	// Until[partition] was redriven or purged.
	Done     bool
	Until    []uint64
	Redriven uint64 // number of dead letters that the answer says were redriven

	// The selection, where it is not zero.
	Group       string
	First, Last uint64 // sequences in the dead-letter topic
	To          uint16 // the topic that gets them instead of their source
}

// Purge is a request to discard dead letters, so that they are not redriven.
type Purge struct {
	Topic  uint16 // the dead-letter topic
	Call   Time
	Return Time
}

// Expiry says that forced retention has removed a group's unsettled messages,
// up to a sequence.
type Expiry struct {
	Group     string
	Partition Partition
	To        uint64
}

// FalseDowntime is a step of a node's wall clock between its last entry and its
// next start, At. The node takes it for downtime, which counts for delays.
type FalseDowntime struct{ At, Length Time }

// Shrink says that the broker has dropped the sequences up to To from the dedup
// window of a producer.
type Shrink struct {
	Partition  Partition
	ProducerID uint64
	To         uint64
}

// History is the input of Check. Its slices are in the order of the calls, and
// deliveries in the order of their arrival.
type History struct {
	Publishes  []Publish
	Deliveries []Delivery
	Settles    []Settle
	Subscribes []Subscribe // all of a group, or none
	Logs       []Log
	Counters   []Counters // in order of time
	Breaks     []Break
	Redrives   []Redrive
	Purges     []Purge
	Expiries   []Expiry
	Skips      []Skips

	FalseDowntimes []FalseDowntime
	Shrinks        []Shrink
	// UndelayedTo has the sequence up to which a group has given up the
	// messages of a partition, while no other one waited for them. They have no
	// delay any more.
	UndelayedTo map[Partition]uint64
	// Poisons are the payloads that kill every consumer that handles them. In
	// the groups of PoisonGroups every consumer marks its work as our client
	// does, and nothing but poison costs attempts.
	Poisons      []uint64
	PoisonGroups []string
	// MaxAttempts is the number of failed attempts at which a message becomes a
	// dead letter, or 0 if it is not known.
	MaxAttempts uint32
	// Drained is set if faults ended and then every group was served until it
	// had no message left. Counters then ends with one sample of each.
	Drained bool
	// Detailed is set if the driver knows leader epochs, producers and flags.
	Detailed bool

	// Books are checked if Counters is empty.
	//
	// Deprecated: Use Counters.
	Books []Counters
}

// Shrunk reports whether the sequence of a publish has left its dedup window
// because that has shrunk.
func (h *History) Shrunk(p *Publish) bool {
	for _, s := range h.Shrinks {
		if s.Partition == p.Partition && s.ProducerID == p.ProducerID && p.ProducerSeq <= s.To {
			return true
		}
	}
	return false
}

// Generation returns how many breaks a partition of a group had had when it was
// under an ownership epoch. Deliveries of different generations are treated
// like those of different groups.
func (h *History) Generation(group string, p Partition, ownership uint64) int {
	n := 0
	for i := range h.Breaks {
		if b := &h.Breaks[i]; b.Group == group && b.Partition == p && b.Ownership <= ownership {
			n++
		}
	}
	return n
}
