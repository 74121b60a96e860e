package action

// The fields Index and ID of an op.WorkflowChange have another meaning in some
// actions. These functions name those meanings.

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// SetRetries gives a WorkflowFail the retry policy of its step.
func SetRetries(c *op.WorkflowChange, own joboption.Retries) { c.ID = uint64(own) }

// Retries returns what SetRetries has set.
func Retries(c *op.WorkflowChange) joboption.Retries { return joboption.Retries(c.ID) }

// NewHook returns a WorkflowHook for a job that has ended in a state.
func NewHook(ended op.Origin, on wire.JobState) op.WorkflowChange {
	return op.WorkflowChange{Action: op.WorkflowHook, Job: ended, Index: uint32(on)}
}

// HookEnd returns the state that NewHook was given.
func HookEnd(c *op.WorkflowChange) wire.JobState { return wire.JobState(c.Index) }

// SetHookQueue gives a WorkflowHook the serial of the topic that gets its job.
// Apply can then tell if that topic was deleted meanwhile.
func SetHookQueue(c *op.WorkflowChange, serial uint64) { c.ID = serial }

// HookQueue returns what SetHookQueue has set.
func HookQueue(c *op.WorkflowChange) uint64 { return c.ID }

// SetRerun tells a WorkflowWrite how often its delivery was run before.
func SetRerun(c *op.WorkflowChange, n uint32) { c.ID = uint64(n) }

// Rerun returns what SetRerun has set.
func Rerun(c *op.WorkflowChange) uint32 { return uint32(c.ID) }
