package wire

// The limits of one workflow. Apply depends on them, so they never change.
const (
	// MaxWorkflowSteps bounds its steps, child sets, waits and waiting signals.
	MaxWorkflowSteps = 1024
	// MaxStepName bounds the name of a step or a signal, in bytes.
	MaxStepName = 255
	// MaxStepValue bounds the value of a step or a signal, in bytes.
	MaxStepValue = 64 << 10
	// MaxWorkflowBytes bounds all those values together.
	MaxWorkflowBytes = 4 << 20
	// MaxSetMark bounds a parent's note on how far it has spawned, in bytes.
	MaxSetMark = 4096
	// MaxWorkflowChildren bounds the children in all its sets.
	MaxWorkflowChildren = 10_000_000
	// MaxWorkflowDepth bounds the ancestors of a child.
	MaxWorkflowDepth = 16
)

// The limits from format version 7 on.
const (
	// MaxLargeValue replaces MaxJobResult, and MaxStepValue for a saved value.
	MaxLargeValue = 512 << 10
	// MaxLargeWorkflowBytes replaces MaxWorkflowBytes. Waiting signals count
	// apart, against MaxWorkflowSteps and MaxWorkflowBytes.
	MaxLargeWorkflowBytes = 8 << 20
	// MaxWaitFirst bounds the sets and signals of one WorkflowWaitFirst.
	MaxWaitFirst = 64
	// MaxStatusKeys bounds the keys of a workflow's status. Each value may have
	// MaxStepValue bytes.
	MaxStatusKeys = 256
)

// MaxPatches bounds the patches that a workflow has saved since its last
// restart. Since format version 8.
const MaxPatches = 256

// MaxStepFacts bounds the facts of one step, in bytes. They count towards
// MaxWorkflowTotal. Since format version 9.
const MaxStepFacts = 256 << 10

// The limits from format version 9 on, in bytes.
const (
	// MaxWorkflowValue bounds the value of a step or a signal, the arguments of
	// a restart, and the result of any job.
	MaxWorkflowValue = 4 << 20
	// MaxWorkflowTotal replaces MaxLargeWorkflowBytes.
	MaxWorkflowTotal = 32 << 20
	// MaxLargeSignalsBytes bounds a workflow's waiting signals of more than
	// MaxStepValue bytes. Smaller ones have MaxWorkflowBytes to themselves.
	MaxLargeSignalsBytes = 16 << 20
)
