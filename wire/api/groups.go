package api

// Explanation is an item of /v1/explain: one partition of one group. Holds is
// the reason why it is stalled, Why explains it, and Sequence is the lowest
// unsettled message.
type Explanation struct {
	Group          string `json:"group"`
	Topic          string `json:"topic"`
	Partition      uint16 `json:"partition"`
	Holds          string `json:"holds"`
	Why            string `json:"why"`
	Sequence       Uint64 `json:"sequence"`
	Floor          Uint64 `json:"floor"`
	LastSeq        Uint64 `json:"last_seq"`
	Lag            uint64 `json:"lag"`
	Delayed        uint64 `json:"delayed"` // of Lag, not due yet
	State          string `json:"state"`
	Owner          Uint64 `json:"owner"`
	OwnershipEpoch Uint64 `json:"ownership_epoch"`
	LastHeardMs    int64  `json:"last_heard_ms"`
	Pulling        bool   `json:"pulling"`
	Leases         uint32 `json:"leases"`
	LeaseEndsMs    int64  `json:"lease_ends_ms"`
	// OldestDeliveryMs is how long the owner has had the unsettled message that
	// it was sent first.
	OldestDeliveryMs int64  `json:"oldest_delivery_ms"`
	Waiting          int    `json:"waiting"`
	NextDue          string `json:"next_due"`
	Dead             uint32 `json:"dead"`
	CreditCount      uint32 `json:"credit_count"`
	CreditBytes      uint64 `json:"credit_bytes"`
	WindowCount      uint32 `json:"window_count"`
	WindowBytes      uint64 `json:"window_bytes"`
	// Damage says where the partition is damaged. It is empty if the partition
	// is not.
	Damage string `json:"damage"`

	// These are as in Group. Leases are the messages in flight.
	Kind      string `json:"kind,omitempty"`
	Ready     uint64 `json:"ready"`
	Blocked   uint64 `json:"blocked"`
	Receives  int    `json:"receives"`
	Retrying  uint64 `json:"retrying"`
	Suspended uint64 `json:"suspended,omitempty"`
	// BlockedBy is the job that holds up the oldest blocked one, or 0.
	BlockedBy Uint64 `json:"blocked_by"`
	// BlockingJob is the id of that job.
	BlockingJob string `json:"blocking_job,omitempty"`
	// Priorities is a pointer so that explanations can be compared.
	Priorities *[]PriorityCount `json:"priorities,omitempty"`
	// HeldJobs is as in Backlog.
	HeldJobs uint64 `json:"held_jobs,omitempty"`
	// InProgress is nil unless the group has max_started.
	InProgress *InProgress `json:"in_progress,omitempty"`
}

// InProgress describes the jobs that count towards max_started, in all
// partitions of a group.
type InProgress struct {
	_ struct{}
	// Limit is the value of max_started.
	Limit int `json:"limit"`
	// Count exceeds Limit if the limit was set or lowered after those jobs had
	// started.
	Count int `json:"count"`
	// Exempt is the number of further workflows that are in progress. They do
	// not count, because they could keep their children from starting.
	Exempt int `json:"exempt,omitempty"`
	// Jobs has up to 20 of the jobs that count, the held ones first.
	Jobs []JobInProgress `json:"jobs,omitempty"`
}

// JobInProgress is a job that counts towards max_started.
type JobInProgress struct {
	_   struct{}
	Job string `json:"job"`
	// State is as in a Job, but may also be JobSuspended or JobHeld.
	State string `json:"state"`
}

// Group is an item of /v1/groups. The body of /v1/groups/{name} is one with
// Items.
type Group struct {
	Group           string           `json:"group"`
	Topic           string           `json:"topic"`
	Lag             uint64           `json:"lag"`
	State           string           `json:"state"`
	Members         int              `json:"members"`
	MembershipEpoch uint32           `json:"membership_epoch"`
	AssignmentEpoch uint32           `json:"assignment_epoch"`
	Items           []GroupPartition `json:"items,omitempty"`

	Kind  string `json:"kind,omitempty"`
	Order string `json:"order,omitempty"`
	Backlog
	// GivenUp counts the messages that it has made dead letters of, also if
	// they are redriven or purged by now.
	GivenUp uint64 `json:"given_up"`
	// Receives is how many receives of a shared group wait for a message.
	Receives int `json:"receives"`
	// Runnable is how many jobs of a shared group are in flight, or could start
	// if it had more workers. Scale workers by it.
	Runnable uint64 `json:"runnable"`
	// Held is set while a pause or a limit keeps all its jobs from starting:
	// paused, running_limit, started_limit, rate_limit, key_running_limit,
	// key_rate_limit or key_limit.
	Held string `json:"held,omitempty"`
	// Priorities counts the waiting jobs, the highest priority first. It is
	// empty if all have the normal one, and in a list.
	Priorities []PriorityCount `json:"priorities,omitempty"`

	Settings []Setting `json:"settings,omitempty"` // not in a list of groups
	// SpareMembers own no partition. A list of groups does not have them.
	SpareMembers []Uint64 `json:"spare_members,omitempty"`
	// Done counts the messages that it has acknowledged. A list of groups does
	// not have it.
	Done uint64 `json:"done,omitempty"`
	// Lost counts the messages that retention_force or a purge has dropped
	// before the group had settled them.
	Lost uint64 `json:"lost,omitempty"`
}

// GroupSpec is the body of PUT /v1/topics/{name}/groups/{group}.
type GroupSpec struct {
	_ struct{}
	// Order is "" or OrderKey.
	Order string `json:"order,omitempty"`
	// Start is "earliest", which is the default, or "latest".
	Start string `json:"start,omitempty"`
	// Settings are written as in TopicSpec.
	Settings SettingValues `json:"settings,omitempty"`
}

// DeclaredGroup is the answer to a GroupSpec. Unless Created is set, the group
// existed and has kept its position, order and settings.
type DeclaredGroup struct {
	_       struct{}
	Created bool `json:"created"`
	Group
	// Ignored names what differs from the request: order, or settings.NAME.
	Ignored []string `json:"ignored,omitempty"`
}

// GroupPartition is one partition of a group. Member is 0 where it has no
// owner. OldestDeliveryMs is how long the owner has had the unsettled message
// that it was sent first.
type GroupPartition struct {
	Partition        uint16 `json:"partition"`
	Member           Uint64 `json:"member"`
	AssignmentEpoch  uint32 `json:"assignment_epoch"`
	OwnershipEpoch   Uint64 `json:"ownership_epoch"`
	Lag              uint64 `json:"lag"`
	Floor            Uint64 `json:"floor"`
	LastSeq          Uint64 `json:"last_seq"`
	OldestDeliveryMs int64  `json:"oldest_delivery_ms"`
	Backlog
	Lost uint64 `json:"lost,omitempty"` // as in Group
}

// GroupReset is the body of the answer to a reset: per partition the sequence
// that is delivered next.
type GroupReset struct {
	Group string         `json:"group"`
	Items []PartitionSeq `json:"items"`
	// Workflows counts the unfinished workflows that lose their saved steps.
	// Warning says what follows from that, or that retention has removed
	// messages that the reset asks for.
	Workflows int    `json:"workflows,omitempty"`
	Warning   string `json:"warning,omitempty"`
}

// PartitionSeq is a sequence in a partition.
type PartitionSeq struct {
	Partition uint16 `json:"partition"`
	Sequence  Uint64 `json:"sequence"`
	// Skipped is how many unsettled messages a reset has taken from the group.
	Skipped uint64 `json:"skipped"`
}

// Result is the body of the answer to a change that has no other results.
type Result struct {
	Result string `json:"result"`
}
