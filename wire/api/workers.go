package api

// Workers are the workers of a shared group, as its leader knows them. A new
// leader begins without any.
type Workers struct {
	// Items has up to 2000: those on probation first, and then by name.
	Items []Worker `json:"items"`
	Total int      `json:"total"`
}

// Worker is a worker of a shared group.
type Worker struct {
	// Name is "" for all callers of HTTP and SQS that have none.
	Name string `json:"name"`
	// Probation says that it gets few jobs, the next one in NextJobMs.
	Probation bool  `json:"probation"`
	NextJobMs int64 `json:"next_job_ms"`
	// Running counts its jobs in flight, and Receives those that have not
	// ended.
	Running         int   `json:"running"`
	OldestRunningMs int64 `json:"oldest_running_ms"`
	Receives        int   `json:"receives"`
	// LastReceiveMs is how long ago its last receive began.
	LastReceiveMs int64  `json:"last_receive_ms"`
	Successes     uint64 `json:"successes"`
	Failures      uint64 `json:"failures"`
	// Version is that of its application, if it reports one.
	Version string `json:"version,omitempty"`
	// Gone says that it has had neither a receive nor a job for five seconds.
	Gone bool `json:"gone,omitempty"`
}

// AllWorkers is the body of /v1/workers. Groups with a worker on probation come
// first, and then those that are failing.
type AllWorkers struct {
	Items []GroupWorker `json:"items"`
	Total int           `json:"total"`
}

// GroupWorker is a worker with its group, which is "" in a queue.
type GroupWorker struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
	Worker
}
