package api

// Counts are the numbers of a group, or their sums for a topic or a broker. A
// message counts once for each group that has not settled it.
type Counts struct {
	// Ready messages wait for a consumer. Those that wait for a backoff are
	// Ready in a partitioned group, and Delayed in a shared one.
	Ready    uint64 `json:"ready"`
	InFlight uint64 `json:"in_flight"`
	Delayed  uint64 `json:"delayed"`
	Blocked  uint64 `json:"blocked"` // behind their key
	// Dead counts the live dead letters of a topic. It is 0 for a group.
	Dead uint64 `json:"dead"`
	// The rates are of published and of settled messages, over some seconds.
	InPerSecond  float32 `json:"in_per_second"`
	OutPerSecond float32 `json:"out_per_second"`
}

// Overview is the body of /v1/overview. Its sums are of all topics that the
// caller may see. Matched counts those of them that the search has found.
type Overview struct {
	Counts
	Topics  int             `json:"topics"`
	Groups  int             `json:"groups"`
	Still   int             `json:"still"` // groups that stand still
	Matched int             `json:"matched"`
	Items   []TopicOverview `json:"items"`
}

// TopicOverview is a topic in /v1/overview.
type TopicOverview struct {
	Topic      string `json:"topic"`
	Kind       string `json:"kind"`
	Partitions int    `json:"partitions"`
	Published  uint64 `json:"published"` // since it was created
	Damaged    bool   `json:"damaged"`
	Counts
	OldestMs uint64 `json:"oldest_ms"` // age of the oldest unsettled message
	Groups   int    `json:"groups"`
	Still    int    `json:"still"`
	// Items are its groups: first those that stand still, then by backlog.
	Items []GroupOverview `json:"items"`
}

// GroupOverview is a group in /v1/overview.
type GroupOverview struct {
	Group    string `json:"group"`
	State    string `json:"state"`
	Members  int    `json:"members"`
	Kind     string `json:"kind"`
	Receives int    `json:"receives"` // that wait, of a shared group
	Counts
	OldestMs uint64 `json:"oldest_ms"`
	Held     string `json:"held,omitempty"` // as in Group
	// Still is set if the group is stalled: it has work and makes no progress.
	// Then Holds and Why are those of /v1/explain for Partition.
	Still     bool   `json:"still"`
	Partition uint16 `json:"partition,omitempty"`
	Holds     string `json:"holds,omitempty"`
	Why       string `json:"why,omitempty"`
}

// History is the body of /v1/history: what one node has seen in the last hour.
// It has items only for the time in which the node led.
type History struct {
	NodeID     uint16 `json:"node_id"`
	FreeBytes  int64  `json:"free_bytes"`
	TotalBytes int64  `json:"total_bytes"`
	// SyncUs is the mean time of the journal's syncs in the last minute that
	// had some, or 0.
	SyncUs uint64   `json:"sync_us"`
	StepMs int64    `json:"step_ms"`
	Items  []Sample `json:"items"`
}

// Sample is an item of /v1/history.
type Sample struct {
	UnixMs int64 `json:"unix_ms"`
	Counts
}

// Identity is the body of /v1/whoami.
type Identity struct {
	// Login is what the broker has: "none", "tokens" or "users".
	Login string `json:"login"`
	User  string `json:"user,omitempty"`
	// May has what the caller may do with the topic of the request, or else
	// with all topics: "watch" their numbers, "read" messages, "operate", and
	// "publish" through the admin port.
	May []string `json:"may"`
}
