package checker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/wire"
)

// The properties of shared groups, as findings have them.
const (
	PropertyLeaseOverlap = "lease-overlap"
	PropertyReceipts     = "receipts"
	PropertyKeyOrder     = "key-order"
	PropertyOneRecord    = "one-record-per-id"
	PropertyJobEnds      = "job-ends"
	PropertyInnocent     = "innocent-job-lives"
	PropertyLookup       = "lookup"
	PropertyMovedOnce    = "moved-once"
)

// JobHistory is the input of CheckJobs: what the clients of shared groups have
// asked, and what they were told. A driver needs nothing but a client's view to
// fill it, over any protocol. Its slices are in the order of the calls.
//
// A request that a client repeats is in the history once for each time, or once
// with an interval that covers all of them. In the second case a refusal of a
// repeat is an unknown outcome, because an earlier try may have had its effect.
type JobHistory struct {
	Groups   []JobGroup
	Enqueues []Enqueue
	Receives []Receive
	Leases   []Lease // in the order of their arrival
	Calls    []ReceiptCall
	Purges   []JobPurge
	Lookups  []JobLookup // in the order of their answers
	Cancels  []JobCancel
	// Dead are the jobs that became dead letters. It is complete if Drained is
	// set.
	Dead []Job
	// Moved are the jobs that a redrive has taken out of a dead-letter queue.
	// It is complete if Drained is set.
	Moved []Job
	// Retried are the jobs whose backoff or delay an operator has ended. They
	// may come again at any time.
	Retried []Job
	// Undelayed are the jobs whose delay has ended because a group gave them
	// up and no other one waited for them. Their Group is empty.
	Undelayed []Job
	// Poisons are the payloads that kill the worker that runs them.
	Poisons []uint64
	// Drained is set if faults ended and then every group was served until it
	// had no job left.
	Drained bool

	// ClockPermille is the speed of the fastest clock of a broker, compared to
	// the clock of the history. 0 stands for 1000.
	ClockPermille int64
	// ClockSteps is the sum of the steps ahead that a broker's wall clock made
	// while it was down. Delays and dedup windows may end that much earlier.
	ClockSteps Time
}

// JobGroup describes a shared group that begins at its topic's first message.
type JobGroup struct {
	Topic    string
	Name     string // "" for the default group
	ByKey    bool
	Attempts uint16 // 0: without end
	// OnlyPoisonDies is set if all its workers run a suspect alone, and nothing
	// but poison makes them fail or lose a lease.
	OnlyPoisonDies bool
	// KeepsRuns is set if its log always had format 5 or later. There a job
	// that fails does not end the leases of the later jobs of its key.
	KeepsRuns bool
	// LimitsRunning is set if it may have had max_running or
	// max_running_per_key. These can refuse to extend a lease that has expired.
	LimitsRunning bool
	// WasReset is set if an operator has reset it. Its jobs may then come
	// again, so only their contents are checked.
	WasReset bool
}

// IsUndelayed reports whether Undelayed has a job, in whatever group.
func (h *JobHistory) IsUndelayed(j Job) bool {
	j.Group = ""
	return slices.Contains(h.Undelayed, j)
}

// Job is a message as a shared group sees it.
type Job struct {
	Topic, Group string
	Partition    uint16
	Sequence     uint64
}

func (j Job) String() string {
	return fmt.Sprintf("job %d of partition %d of %s, group %q", j.Sequence, j.Partition, j.Topic, j.Group)
}

// Enqueue is a publish to a topic with shared groups.
type Enqueue struct {
	Topic   string
	Payload uint64 // identity of the message, the same for its repeats
	Key     string
	Delay   Time
	ID      string // by which the broker must deduplicate it, or ""
	Window  Time   // for how long it must
	Call    Time
	Return  Time // Forever if the outcome is unknown
	Outcome Outcome
	// Partition, Sequence and Deduplicated are set if Outcome is OK.
	Partition    uint16
	Sequence     uint64
	Deduplicated bool
	// Copy is set if the broker has appended it, as a dead letter or in a
	// redrive. It is no repeat of an earlier one with its payload, and has
	// Partition and Sequence even if its outcome is unknown.
	Copy bool
	// Name is that of the job, or "". The answer may be an earlier job with it.
	Name string
}

// Receive is a request for jobs. A receive that returned no job may be left out
// of the history, unless another one has the same ID.
type Receive struct {
	Topic, Group string
	Worker       string // that has sent it; "" if that is not known
	ID           uint64 // the same for a receive and its repeats; 0: it has none
	Lease        Time   // that it asks for, or else the group's
	Call         Time
	Return       Time // Forever if it never ended
}

// Lease is a job that a receive has returned.
type Lease struct {
	Receive int          // index in Receives
	Receipt wire.Receipt // see wire.ParseReceipt
	Payload uint64
	Key     string
	Attempt uint16
	At      Time
}

// ReceiptKind is what a client does with a receipt.
type ReceiptKind uint8

// The kinds of ReceiptCall.
const (
	ReceiptAck  ReceiptKind = iota
	ReceiptNack             // a retry or a release
	ReceiptReject
	ReceiptExtend
)

func (k ReceiptKind) String() string { return [...]string{"ack", "nack", "reject", "extend"}[k] }

// ReceiptCall is an ack, nack or extend with its answer. The receipt may be one
// that no receive has returned.
type ReceiptCall struct {
	Kind    ReceiptKind
	Receipt wire.Receipt
	Length  Time // the lease of an extend, or the delay of a nack
	Call    Time
	Return  Time // Forever if the outcome is unknown
	Outcome Outcome
	Code    wire.Code // of a refusal
}

// JobPurge says that a group may have lost what it had not settled, to a purge
// or to forced retention.
type JobPurge struct {
	Topic, Group string
	Call         Time
	Return       Time // Forever if the outcome is unknown
}

// CheckJobs checks all properties of shared groups.
func CheckJobs(h *JobHistory, o Options) Verdict {
	x := newJobIndex(h)
	var v Verdict
	add := func(found []Finding) {
		v.Findings = append(v.Findings, found[:min(len(found), findingsPerCheckMax)]...)
	}
	for _, check := range []func(*jobIndex) []Finding{
		jobContents, oneRecordPerID, leaseOverlaps, jobDelays, forgedReceipts, keyOrder, jobsEnd, cancelledJobsStart, innocentJobsLive,
	} {
		add(check(x))
	}
	search := func(property string, orders func(*jobIndex, int) ([]Finding, []Job)) {
		found, undecided := orders(x, cmp.Or(o.Steps, defaultSteps))
		add(found)
		for _, j := range undecided {
			v.Inconclusive = append(v.Inconclusive, fmt.Sprintf("%s of %v: the steps were not enough", property, j))
		}
	}
	search(PropertyReceipts, receiptOrders)
	search(PropertyLookup, lookupOrders)
	slices.SortStableFunc(v.Findings, func(a, b Finding) int { return cmp.Compare(a.At, b.At) })
	return v
}
