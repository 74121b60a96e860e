package workflows

// This file has the row of a step, and what each kind keeps in it.

import (
	"iter"
	"math"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// StepKind says what a step of a workflow is.
type StepKind uint8

// The kinds. Their numbers are in checkpoints.
const (
	StepValue  StepKind = iota // a saved value, or the failures of its function
	StepSet                    // a set of children
	StepTime                   // a wait for a time
	StepWait                   // a wait for a signal
	StepSignal                 // a signal that has come; many may have one name
	StepFirst                  // a wait for the first of several sets and signals; since version 7
	StepStatus                 // a key of the status; since version 7
	StepPatch                  // the answer of a patch; since version 8
)

// StepState says how far a step is.
type StepState uint8

// The states. Their numbers are in checkpoints. Those from StepDone on are
// final.
const (
	StepSpawning StepState = iota // a set that is not sealed
	StepWaiting                   // also an untaken signal, a step with attempts left, and a set of which no handler was told
	StepFailed                    // a step that is out of attempts; or such a set with failed children, for which it is not stored
	StepDone
	StepTimedOut
	StepCaught // it has failed, and its handler has gone on; since version 7
)

// stepBegun is the first state of a StepValue whose start is recorded. It
// shares its number with the first state of a set. Since version 9.
const stepBegun = StepSpawning

// step is a row of tables.steps. Its name and value are in its record.
type step struct {
	name uint64 // HashName
	// wide and narrow are a union: each kind stores its own fields in them, so
	// that millions of rows stay small. Only the accessors below touch them.
	wide   uint64
	record op.Sequence
	// at is when it became final. Until then it is its deadline, the end of its
	// backoff, the arrival of a signal, or forever.
	at     Time
	narrow uint16
	size   uint16 // of its value and facts (see setBytes); 0 below version 7
	kind   StepKind
	state  StepState
	marks  stepMarks

	// These are of version 8.
	order          uint32 // of the call that ends it, or 0
	durationMillis uint32 // of the last attempt of a StepValue
}

// newStep returns a step without a deadline, which is not stored yet.
func newStep(kind StepKind, name uint64) step { return step{name: name, kind: kind, at: Forever} }

// newSignal returns an untaken signal. id is the sender's, or 0.
func newSignal(name, id uint64) step {
	return step{name: name, wide: id, kind: StepSignal, state: StepWaiting, at: Forever}
}

// as returns s for an accessor of one kind.
func (s *step) as(kind StepKind) *step {
	assert(s.kind == kind, "M33.10")
	return s
}

// A StepValue has its failed attempts, and the delivery that failed last.

func (s *step) failures() uint16              { return s.as(StepValue).narrow }
func (s *step) failedDelivery() op.DeliveryID { return op.DeliveryID(s.as(StepValue).wide) }
func (s *step) setFailures(n uint16, last op.DeliveryID) {
	s.as(StepValue).narrow, s.wide = n, uint64(last)
}

// A StepSet has the time at which its last child ended, and a revision that
// counts the redrives of its children.

func (s *step) childrenEndedAt() Time      { return Time(s.as(StepSet).wide) }
func (s *step) setChildrenEndedAt(at Time) { s.as(StepSet).wide = uint64(at) }
func (s *step) revision() uint32           { return uint32(s.as(StepSet).narrow) }
func (s *step) raiseRevision()             { s.as(StepSet).narrow++ }

// A StepWait has the HashName of its signal, and a StepFirst the nameBit of
// each rival. Once done, both have the number of the step that has ended them.

func (s *step) awaitedName() uint64           { return s.as(StepWait).wide }
func (s *step) setAwaitedName(name uint64)    { s.as(StepWait).wide = name }
func (s *step) mayHaveRival(name uint64) bool { return s.rivals()&nameBit(name) != 0 }
func (s *step) rivals() uint64                { return s.as(StepFirst).wide }
func (s *step) setRivals(bits uint64)         { s.as(StepFirst).wide = bits }
func (s *step) winner() (index uint16, ok bool) {
	return s.narrow, s.state == StepDone && s.awaitsOthers()
}
func (s *step) awaitsOthers() bool { return s.kind == StepWait || s.kind == StepFirst }

func (s *step) setWinner(index uint16) {
	assert(s.awaitsOthers(), "M33.10")
	s.narrow = index
}

// A StepSignal has its sender's id. A StepStatus has its version.

func (s *step) senderID() uint64    { return s.as(StepSignal).wide }
func (s *step) version() uint32     { return uint32(s.as(StepStatus).wide) }
func (s *step) setVersion(v uint32) { s.as(StepStatus).wide = uint64(v) }

// A StepSignal with stepAnswer also has the number of its question.

func (s *step) question() uint16 { return s.as(StepSignal).narrow }
func (s *step) setQuestion(index uint16) {
	s.as(StepSignal).narrow = index
	s.marks |= stepAnswer
}

// These units let the size of any value fit into two bytes of its row.
const (
	sizeUnit      = 16
	largeSizeUnit = 128

	_ uint16 = (wire.MaxWorkflowValue + wire.MaxStepFacts) / largeSizeUnit
)

// bytes returns what a row of version 7 adds to workflowRow.valueBytes.
func (s *step) bytes() uint32 {
	if s.has(stepLarge) {
		return uint32(s.size) * largeSizeUnit
	}
	return uint32(s.size) * sizeUnit
}

// setBytes rounds n up to the smallest unit in which it fits.
func (s *step) setBytes(n int) {
	unit := sizeUnit
	s.marks &^= stepLarge
	if n > math.MaxUint16*sizeUnit {
		unit = largeSizeUnit
		s.marks |= stepLarge
	}
	s.size = uint16((n + unit - 1) / unit)
}

func (s *step) has(mark stepMarks) bool { return s.marks&mark != 0 }

func (s *step) isUntakenSignal() bool { return s.kind == StepSignal && s.state == StepWaiting }

// isAvailableSignal reports whether s is a signal that any wait may still take.
func (s *step) isAvailableSignal() bool { return s.isUntakenSignal() && !s.has(stepUnasked|stepAnswer) }

// isUntakenAnswer reports whether s is a signal that only its question may
// still take.
func (s *step) isUntakenAnswer() bool {
	return s.isUntakenSignal() && s.has(stepAnswer) && !s.has(stepUnasked)
}

// hasOnlyBegun reports whether the start of a step's function is recorded, but
// no outcome.
func (s *step) hasOnlyBegun() bool { return s.kind == StepValue && s.state == stepBegun }

// isNamed reports whether a handler's call finds the row by its name.
func (s *step) isNamed() bool {
	return s.kind != StepSignal && s.kind != StepStatus && s.kind != StepPatch && !s.has(stepForgotten)
}

type stepMarks uint16

// The marks of a step, since version 7. Their numbers are in checkpoints.
const (
	stepChooses   stepMarks = 1 << iota // a wait that is decided by its own op, and not by an arrival
	stepNotified                        // such a wait, for which something has come since
	stepAwaited                         // one of the steps of the last WorkflowSuspend
	stepSetAside                        // a signal that a worker could not convert
	stepCancelled                       // a set whose child the parent has cancelled
	stepForgotten                       // by a WorkflowForget; the row stays, so that others keep their numbers
	stepPatched                         // a patch whose answer is true; this mark and the next are of version 8
	stepWaived                          // a patch for which a run need not ask
	stepQuestion                        // a wait that takes only a signal that arrives while it is open; this mark and the next two are of version 9
	stepUnasked                         // a signal that has missed its question, and that no wait takes
	stepLarge                           // its size is in largeSizeUnit
	stepAnswer                          // a signal for one opening of a question; since version 10
)

// stepsOf returns the steps of a workflow with their numbers. The caller does
// not change the table meanwhile.
func (t *tables) stepsOf(w *workflow) iter.Seq2[uint16, step] {
	return func(yield func(uint16, step) bool) {
		index := uint16(0)
		for _, s := range t.steps.From(w.id.key()) {
			if index == w.steps || !yield(index, s) {
				return
			}
			index++
		}
	}
}

// firstStep returns the first step of a workflow that matches.
func (t *tables) firstStep(w *workflow, matches func(step) bool) (index uint16, _ step, found bool) {
	for index, s := range t.stepsOf(w) {
		if matches(s) {
			return index, s, true
		}
	}
	return w.steps, step{}, false
}

// numberedStep is a copy of a row.
type numberedStep struct {
	index uint16
	step
}

// stepsWhere returns all steps that match, for a caller that changes them.
func (t *tables) stepsWhere(w *workflow, matches func(step) bool) (found []numberedStep) {
	for index, s := range t.stepsOf(w) {
		if matches(s) {
			found = append(found, numberedStep{index, s})
		}
	}
	t.work.Visit((int(w.steps) + len(found)) / entriesPerVisit)
	return found
}

func (t *tables) putStep(w *workflow, index uint16, s step) {
	assert(index <= w.steps, "M33.2")
	t.steps.Set(stepRef{w.id, index}.key(), s)
}

func (t *tables) stepNamed(w *workflow, name uint64) (uint16, step, bool) {
	return t.firstStep(w, func(s step) bool { return s.name == name && s.isNamed() })
}

// rowNamed finds a status or a patch. Each kind has its own names.
func (t *tables) rowNamed(w *workflow, kind StepKind, name uint64) (uint16, step, bool) {
	return t.firstStep(w, func(s step) bool { return s.name == name && s.kind == kind })
}
