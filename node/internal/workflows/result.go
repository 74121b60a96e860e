package workflows

import "github.com/mortarmq/mortarmq/wire"

// Result is the outcome of an op. The machine adds the records that the op has
// appended through the Host, and makes its own Result of both.
type Result struct {
	Code    wire.Code // CodeOK, or the refusal: then the state is as before
	Message string

	Deduplicated bool
	Cancelled    bool   // the job of the receipt is cancelled
	Count        uint64 // the rows of a sweep, or the sets that were skipped
	Workflow     WorkflowResult
}

func (r *Result) refuse(c wire.Code, message string) { *r = Result{Code: c, Message: message} }

// WorkflowResult is the outcome of a WorkflowChange.
type WorkflowResult struct {
	Step      int // the number of the op's step
	State     StepState
	Suspended bool // the delivery has ended; with Result.Cancelled the job has too
	Refusal   WorkflowRefusal
	Offer     uint32 // the number of the step that is an offered signal, plus 1
	Order     uint32 // of the op's call, once that has ended; since version 8
}

// WorkflowRefusal tells apart the refusals that share a code.
type WorkflowRefusal uint8

// The refusals. 0 is any other.
const (
	WorkflowAtLimit   WorkflowRefusal = iota + 1 // a limit of this workflow: a repeat cannot succeed
	WorkflowLacksRoom                            // op.WorkflowNoRoom
	WorkflowHasEnded
	WorkflowUnknownJob
)

// Refusals of a receipt. Plain jobs get them too.
const (
	TextReceiptSettled   = "the message of this receipt is settled, or was dropped: there is nothing left to do"
	TextReceiptStale     = "the message was delivered again, and has a newer receipt: drop this delivery"
	TextReceiptEnded     = "the delivery of this receipt has ended, and its lease cannot be extended: stop working on it"
	TextReceiptSuspended = "the job was suspended, which has made this receipt void: stop working on it"
)
