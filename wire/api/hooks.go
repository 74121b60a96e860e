package api

// Hook is the on_dead or on_cancel of an ended job, until the hook has ended.
type Hook struct {
	On string `json:"on"` // dead or cancel
	// State is children while children of the cancelled job run, waiting while
	// the hook's queue is missing or the disk is full, and then stored.
	State string `json:"state"`
	// Queue and Job name the job of a stored hook.
	Queue string `json:"queue,omitempty"`
	Job   string `json:"job,omitempty"`
}
