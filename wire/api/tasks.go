package api

// Tasks is what the leader has counted for the tasks of a queue. A new leader
// begins without any.
type Tasks struct {
	Items []Task `json:"items"` // by name
	// BucketsMs has the upper bounds of Task.RunCounts, except for the last.
	BucketsMs []int64 `json:"buckets_ms"`
}

// Task counts the attempts at one task that have succeeded or failed.
type Task struct {
	// Task is "" for jobs without one, and "other" for all beyond the limits.
	Task      string `json:"task"`
	Successes uint64 `json:"successes"`
	Failures  uint64 `json:"failures"`
	// PerMinute estimates how many of them have ended in the last minute.
	PerMinute uint64 `json:"per_minute"`

	// RunCounts is the histogram of their run times. It is not cumulative.
	RunCounts []uint64 `json:"run_counts"`
	RunMeanMs int64    `json:"run_mean_ms"`
	RunP95Ms  int64    `json:"run_p95_ms"` // estimated from RunCounts
	RunMaxMs  int64    `json:"run_max_ms"`
}

// FinishedJobs are the last jobs of a queue that have run and ended, the newest
// first. A new leader begins without any.
type FinishedJobs struct {
	Items []FinishedJob `json:"items"`
}

// FinishedJob is a job that has run and ended.
type FinishedJob struct {
	ID       string `json:"job"`
	State    string `json:"state"`             // done, dead or cancelled
	Task     string `json:"task,omitempty"`    // as in Task
	Preview  string `json:"preview,omitempty"` // as in Job
	Worker   string `json:"worker,omitempty"`
	Attempts uint16 `json:"attempts"`
	Ended    string `json:"ended"`
	WaitMs   int64  `json:"wait_ms"` // from its due time to its first start
	RunMs    int64  `json:"run_ms"`  // of its last attempt

	ReportedCost *uint64 `json:"reported_cost,omitempty"` // as in Job
}
