// Package workflow has the requests with which a worker changes the workflow of
// its job. Package task and the HTTP port hand them to package client.
package workflow

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// ErrSuspended tells a worker that its handler has suspended the job.
var ErrSuspended = errors.New("mortarmq: the job is suspended, and its receipt is void")

// MadeCallsKey is the key of a context's map[client.Receipt]bool. With that
// context, the acks of those receipts have wire.FlagAckMadeCalls.
type MadeCallsKey struct{}

// WaitKey is the key of a context's func(error), which marks a worker's own
// calls. All of them are safe to repeat, and are repeated through an outage,
// because leases are paused meanwhile. The function gets the refusals of a call
// that has waited for about a second.
type WaitKey struct{}

// Diverged is the error with which a handler has its job held. It needs
// client.Delivery.KeepsPlace.
type Diverged struct{ Err error }

func (d *Diverged) Error() string { return d.Err.Error() }

func (d *Diverged) Unwrap() error { return d.Err }

// Request is fenced by its receipt, and safe to repeat. Message is always
// client.Message, which this package cannot import.
type Request[Message any] struct {
	Action  wire.WorkflowAction
	Receipt string
	Name    string // of the step
	Value   []byte // of a save, a status or a patch, or the mark of a spawn
	Log     string // of the run that it may end; only if the queue keeps a history

	// A spawn numbers its children from First on.
	Queue    string
	First    uint32
	Children []Message
	Seal     bool

	// A wait has a Timeout or Until. One for a signal needs neither.
	Signal        string
	Timeout       *time.Duration
	Until         time.Time
	AllowFailures bool
	Hold          bool // it does not suspend the job

	// Until the run is this old, the broker may delay a wait for a set instead
	// of suspending the job. An older broker ignores it.
	Linger time.Duration

	// With Check a wait offers a signal. Its repeat with that Offer takes the
	// signal, or with SetAside asks for the next.
	Check, SetAside bool
	Offer           uint32

	// Steps are the sets of a wait for the first, or the steps of a suspension.
	Steps, Signals []string

	// A failure has the step's own Attempts, Backoff and BackoffMax, if any.
	Error   api.StepError
	Retries api.Options
	Last    bool // whatever attempts are left

	Revision uint32 // of the set whose failure is caught
	Version  uint32 // of a status
	Cost     uint64 // of the run so far

	// These need client.Delivery.KeepsPlace.
	Checked  bool          // the run checks its replay, and so must all later ones
	Duration time.Duration // of the function, for a save or a failure
	Waived   bool          // of a patch: no run needs to ask for it

	// So do these. A write numbers the chunks of its delivery from First on.
	Chunks       []api.Chunk
	Rerun        uint32 // of a write: a higher one begins its delivery anew, even without chunks
	SharesStream bool   // of a spawn: the children write to their parent's stream

	// These need format version 9.
	Facts    []byte // a JSON object, which comes back as api.Step.Facts
	Question bool   // the wait takes only a signal that arrives while it is open
}

// Outcome is the answer to a Request. Beside Order, at most one field is set,
// and none for a save that was the first.
type Outcome struct {
	Step      *api.Step  `json:"step,omitempty"`
	Suspended bool       `json:"suspended,omitempty"`
	Ready     []string   `json:"ready,omitempty"` // the steps of a suspension that can go on
	Patch     *api.Patch `json:"patch,omitempty"` // with the answer that was saved first
	Order     uint32     `json:"order,omitempty"` // of the request's call, once that has ended
	Err       error      `json:"-"`

	// Budget is what a metered step must wait for. Only a report of a cost, and
	// wire.WorkflowMeter with Hold, can have it.
	Budget *api.BudgetWait `json:"budget,omitempty"`
}
