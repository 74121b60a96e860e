package node

import "github.com/mortarmq/mortarmq/node/work"

// Names of the steps of a turn that are no frame and no op.
const (
	stepDisk       = "disk completion"
	stepStore      = "deadline of the store"
	stepStop       = "stop"
	stepTick       = "deadline"
	stepEndTurn    = "end of turn"
	stepSnapshot   = "metadata snapshot"
	stepCheckpoint = "checkpoint"
	stepSweep      = "sweep"
)

// Work returns the meter with the work of the last turn. Its steps have the
// names of frames and ops, "query", and those above.
func (n *Node) Work() *work.Meter { return n.work }
