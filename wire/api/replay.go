package api

// The calls of a handler that can be a place. A set has three.
const (
	CallStep   = "step"   // a step, whether it is saved or has failed
	CallStart  = "start"  // the start of a set's children
	CallResult = "result" // the wait for a set
	CallCancel = "cancel" // the cancel of a set's child
	CallWait   = "wait"   // a wait for a time, a signal, or the first of several things
)

// ReplayPlace is where the last run of a workflow stopped: the call that it
// recorded last, or all waits of its suspension. A run is replaying until it
// has come back there. Without calls there is nothing to replay.
type ReplayPlace struct {
	_     struct{}
	Calls []ReplayCall `json:"calls"`
}

// ReplayCall names one call of a handler.
type ReplayCall struct {
	_    struct{}
	Name string `json:"name"` // of its step
	Call string `json:"call"` // CallStep or one of its kin
}

// Patch is the saved answer to the question whether a run takes the new path
// of a change to its code.
type Patch struct {
	_     struct{}
	Name  string `json:"name"`
	Value bool   `json:"value"`
	// Waived says that a run need not ask for it: the code that saved it had
	// retired the patch, or an operator has since let the job proceed.
	Waived bool `json:"waived,omitempty"`
}

// Hold says why a job is held: a run could not come back to its place. It stays
// while the job is offered again, until a run records something, is suspended,
// fails or ends.
type Hold struct {
	_ struct{}
	// Error and Version are those of the worker that diverged last.
	Error   string `json:"error,omitempty"`
	Version string `json:"version,omitempty"`
	Since   string `json:"since"`
	// Count says how often in a row a run has diverged.
	Count uint32 `json:"count"`
}
