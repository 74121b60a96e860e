package api

// The outcomes of a run.
const (
	RunRunning   = "running"       // it has not ended
	RunDone      = "done"          // its worker has acknowledged the job
	RunFailed    = "failed"        // its worker has failed the attempt
	RunRejected  = "rejected"      // its worker has made the job dead
	RunExpired   = "lease_expired" // its worker has not answered in time
	RunReleased  = "released"      // its worker has given the job back, without a failure
	RunSuspended = "suspended"     // its workflow has begun to wait
	RunHeld      = "held"          // it could not come back to its workflow's place
	RunCancelled = "cancelled"     // the job was cancelled meanwhile
)

// Run is one delivery of a job to a worker.
type Run struct {
	Attempt uint16 `json:"attempt"`
	Outcome string `json:"outcome"`
	Worker  string `json:"worker,omitempty"`
	Version string `json:"version,omitempty"` // of the worker's application
	Started string `json:"started,omitempty"`
	Ended   string `json:"ended,omitempty"`

	Error        string `json:"error,omitempty"`
	ErrorSummary string `json:"error_summary,omitempty"` // as in Job
	Log          string `json:"log,omitempty"`

	// OmittedBefore counts the runs before this one that the list leaves out.
	OmittedBefore uint64 `json:"omitted_before,omitempty"`
}

// Coverage is the time for which a queue has its history.
type Coverage struct {
	Queue string `json:"queue"`
	// Since is empty if the queue keeps no history.
	Since string `json:"since,omitempty"`
	// LacksRoom says that it keeps none only because the disk is short.
	LacksRoom bool `json:"lacks_room,omitempty"`
	// Gaps are later times of which something is missing.
	Gaps []Period `json:"gaps,omitempty"`
}

// Period is the time from Since to Until.
type Period struct {
	Since string `json:"since"`
	Until string `json:"until"`
}

// JobSearch is a page of a search for jobs. Unless Next is empty, it goes into
// the next request's after. A page may be empty and not be the last.
type JobSearch struct {
	Items []Job  `json:"items"`
	Next  string `json:"next,omitempty"`
	// Scanned counts the jobs that this request has looked at.
	Scanned uint64 `json:"scanned"`
	// Reached is the time back to which finished jobs have been searched.
	Reached string `json:"reached,omitempty"`
	// Covered has each queue of the search. Its gaps are those of this page.
	Covered []Coverage `json:"covered,omitempty"`
}

// TaskHistory has the figures of a queue's tasks over time.
type TaskHistory struct {
	Items  []TaskSeries `json:"items"` // by name
	StepMs int64        `json:"step_ms"`
	// Complete is false while the broker still reads the history. The figures
	// then go back to Reached, and the same request gets further.
	Complete bool     `json:"complete"`
	Reached  string   `json:"reached,omitempty"`
	Covered  Coverage `json:"covered"`
}

// TaskSeries has the figures of one task.
type TaskSeries struct {
	Task string `json:"task"` // as in Task
	TaskFigures
	Versions []TaskVersion `json:"versions"` // in the order of their first runs
	Points   []TaskPoint   `json:"points"`   // oldest first; a step without runs has none
}

// TaskVersion has the runs of a task by workers of one version.
type TaskVersion struct {
	Version string `json:"version"` // "" for workers that report none
	Period         // from the end of the first run to that of the last
	TaskFigures
}

// TaskPoint has the runs that have ended in the step that begins at Time.
type TaskPoint struct {
	Time string `json:"time"`
	TaskFigures
}

// TaskFigures sums up runs that have succeeded or failed.
type TaskFigures struct {
	Done       uint64 `json:"done"`
	Failed     uint64 `json:"failed"`
	WaitMeanMs int64  `json:"wait_mean_ms"` // from a job's due time to its start
	RunMeanMs  int64  `json:"run_mean_ms"`
	RunP95Ms   int64  `json:"run_p95_ms"` // an estimate
	RunMaxMs   int64  `json:"run_max_ms"`
}
