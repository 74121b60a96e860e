package wire

// WorkflowLevel says which workflows a worker can replay. The broker withholds
// a workflow from workers below the level that its saved calls need
// (workflows.md, "Older workers").
type WorkflowLevel uint8

// The levels. The numbers between them are those of the libraries up to 0.11.0,
// which get no jobs.
const (
	// LevelPlain replays plain steps, waits and children.
	LevelPlain WorkflowLevel = 0
	// LevelFinalFailures replays every workflow, checks a replay against the
	// saved calls and their facts, and makes each caught failure final. It is
	// the level of package task.
	LevelFinalFailures WorkflowLevel = 5
)

// TextOlderWorker is the error message for a receive whose level is between
// LevelPlain and LevelFinalFailures. The broker cannot tell which jobs are
// workflows until a step has had its effect, so it rejects the whole receive.
const TextOlderWorker = "this worker's library is older than 0.12.0, and cannot run workflows safely with this broker, so it gets no jobs: " +
	"upgrade the library, or implement workflow level 5 in a library of your own"

// Flags returns the flags by which a Receive announces l.
func (l WorkflowLevel) Flags() uint16 {
	if l >= LevelFinalFailures {
		return FlagsReceiveWorkflows
	}
	return 0
}

// WorkflowLevel returns the level that m announces.
func (m *Receive) WorkflowLevel() WorkflowLevel {
	if m.Flags&FlagsReceiveWorkflows == FlagsReceiveWorkflows {
		return LevelFinalFailures
	}
	return LevelPlain
}

// IsOfOlderWorker reports whether m announces a level that the broker rejects.
func (m *Receive) IsOfOlderWorker() bool {
	return m.Flags&FlagsReceiveWorkflows&^FlagReceiveLikeSQS != 0 && m.WorkflowLevel() == LevelPlain
}
