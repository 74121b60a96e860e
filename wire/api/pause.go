package api

// StatePaused is the state of a shared group that starts no job because it or
// its topic is paused, and of a queue whose default group is.
const StatePaused = "paused"

// Pause is the body of the answer to a pause or a resume.
type Pause struct {
	// Paused says whether the group, or the queue, is paused now. A topic and
	// each of its groups are paused and resumed separately, so it may be true
	// after a resume.
	Paused bool `json:"paused"`
	// Note says, after a resume, what is still paused.
	Note string `json:"note,omitempty"`
}
