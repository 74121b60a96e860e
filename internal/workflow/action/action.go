// Package action is the table of what a worker can ask of its workflow. A row
// joins an action's names in the HTTP API, on the wire and in the log.
package action

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Row describes one action.
type Row struct {
	Op    op.WorkflowAction // of the request's last op; those of its children come before
	Since uint8             // the format version that it needs

	Name   string // the action of POST /step, or "" if it has no such form
	Kind   string // tells the waits apart, which share a name
	Fields string // that POST /step takes for it, beside receipt and checked
}

const waitFields = "name kind signal timeout until allow_failures sets signals hold check offer set_aside log facts question"

// Table has a row for each action of the wire.
var Table = [...]Row{
	wire.WorkflowSave:              {op.WorkflowSave, feature.Workflows, "", "", ""},
	wire.WorkflowSpawn:             {op.WorkflowMark, feature.Workflows, "", "", ""},
	wire.WorkflowWaitSet:           {op.WorkflowWaitSet, feature.Workflows, "wait", api.StepSet, waitFields},
	wire.WorkflowWaitTime:          {op.WorkflowWaitTime, feature.Workflows, "wait", api.StepWait, waitFields},
	wire.WorkflowWaitSignal:        {op.WorkflowWaitSignal, feature.Workflows, "wait", api.StepSignal, waitFields},
	wire.WorkflowWaitFirst:         {op.WorkflowWaitFirst, feature.WorkflowBranches, "wait", api.StepFirst, waitFields},
	wire.WorkflowFail:              {op.WorkflowFail, feature.WorkflowBranches, "fail", "", "name error attempts backoff backoff_max last duration_ms facts"},
	wire.WorkflowCatch:             {op.WorkflowCatch, feature.WorkflowBranches, "catch", "", "name revision"},
	wire.WorkflowGiveUp:            {op.WorkflowGiveUp, feature.WorkflowBranches, "give_up", "", "name"},
	wire.WorkflowCancel:            {op.WorkflowCancel, feature.WorkflowBranches, "cancel", "", "name"},
	wire.WorkflowStatus:            {op.WorkflowStatus, feature.WorkflowBranches, "status", "", "name value version"},
	wire.WorkflowSuspend:           {op.WorkflowSuspend, feature.WorkflowBranches, "suspend", "", "steps log"},
	wire.WorkflowRestart:           {op.WorkflowRestart, feature.WorkflowBranches, "", "", ""},
	wire.WorkflowRestartForSignals: {op.WorkflowRestartForSignals, feature.WorkflowBranches, "", "", ""},
	wire.WorkflowPatch:             {op.WorkflowPatch, feature.CheckedReplay, "patch", "", "name value waived"},
	wire.WorkflowWrite:             {op.WorkflowWrite, feature.Streams, "", "", ""},
	wire.WorkflowCost:              {0, feature.Costs, "cost", "", "cost"}, // its op is a Charge
	wire.WorkflowBeginStep:         {op.WorkflowBeginStep, feature.StepFacts, "begin", "", "name facts"},
	wire.WorkflowMeter:             {op.WorkflowMeter, feature.Budgets, "meter", "", "hold log"},
	wire.WorkflowRefund:            {0, feature.Budgets, "refund", "", ""}, // its op is a Charge
}

// Find returns the first action that has a name in POST /step, and a kind of
// wait if one is given.
func Find(name, kind string) (wire.WorkflowAction, bool) {
	i := slices.IndexFunc(Table[:], func(r Row) bool { return r.Name == name && (kind == "" || r.Kind == kind) })
	return wire.WorkflowAction(i), name != "" && i >= 0
}

// UsesFacts reports whether a change needs feature.StepFacts, and a worker that
// honours what it records.
func UsesFacts(c *op.WorkflowChange) bool {
	return len(c.Facts) > 0 || c.Question || c.Action == op.WorkflowBeginStep
}

// SetOpening makes a signal the answer to the question that has this record. It
// needs feature.QuestionIDs.
func SetOpening(c *op.WorkflowChange, record op.Sequence) {
	c.Question, c.Millis = true, uint64(record)
}

// Opening returns what SetOpening has set.
func Opening(c *op.WorkflowChange) op.Sequence { return op.Sequence(c.Millis) }
