package wire

import "slices"

// JobState is what a job of a shared group is doing, or how it has ended.
type JobState uint8

// The states. Their numbers are on disk.
const (
	JobAny       JobState = iota // in a selection: every job that has not ended
	JobDelayed                   // it has not started, and its delay has not ended
	JobReady                     // it waits for a worker, or for a limit
	JobBlocked                   // it waits for an earlier job of its key or its name, or for its dead letter
	JobRunning                   // a worker has its lease
	JobRetrying                  // it was given back, and is not due again yet
	JobDone                      // it was acknowledged
	JobDead                      // it has become a dead letter
	JobCancelled                 // by an operator, a purge, forced retention or its expiry
	JobForgotten                 // it has ended, and it is no longer known how
	JobSuspended                 // a workflow that waits for its children, a signal or a time
	JobHeld                      // only in a selection: a workflow whose last run has diverged, in whatever state
)

var jobStateNames = [...]string{"", "delayed", "ready", "blocked", "running", "retrying", "done", "dead", "cancelled", "forgotten", "suspended", "held"}

// String returns the name of a state, and "" for JobAny.
func (s JobState) String() string {
	if int(s) >= len(jobStateNames) {
		return "unknown"
	}
	return jobStateNames[s]
}

// ParseJobState reads what JobState.String returns, and "diverged" as another
// name for JobHeld.
func ParseJobState(name string) (JobState, bool) {
	if name == "diverged" {
		return JobHeld, true
	}
	i := slices.Index(jobStateNames[:], name)
	return JobState(max(i, 0)), i >= 0
}

// Ended reports whether the state is an end.
func (s JobState) Ended() bool { return s >= JobDone && s != JobSuspended && s != JobHeld }

// Selects reports whether a selection by s has the jobs in a state. No state
// tells whether JobHeld does.
func (s JobState) Selects(state JobState) bool { return s == state || s == JobAny && !state.Ended() }

// JobReason says why a job has an end other than JobDone.
type JobReason uint8

// The reasons. Their numbers are on disk.
const (
	JobReasonUnknown      JobReason = iota // it is forgotten, or was not recorded
	JobReasonRejected                      // dead: a worker has rejected it
	JobReasonFailed                        // dead: a worker has failed its last attempt
	JobReasonLeaseExpired                  // dead: the lease of its last attempt has expired
	JobReasonCancelled                     // cancelled: by a request for that
	JobReasonReplaced                      // cancelled: by a publish with its name
	JobReasonPurged                        // cancelled: by a purge
	JobReasonRetention                     // cancelled: by forced retention
	JobReasonTooLate                       // cancelled: it has not started within its option expires
)

var jobReasonNames = [...]string{"unknown", "rejected", "failed", "lease_expired", "cancelled", "replaced", "purged", "retention", "too_late"}

// String returns the name of a reason.
func (r JobReason) String() string {
	if int(r) >= len(jobReasonNames) {
		r = JobReasonUnknown
	}
	return jobReasonNames[r]
}
