package wire

import (
	"bytes"
	"cmp"
	"iter"
	"unicode"
	"unicode/utf8"
)

// MethodWorkflow is the method of a Call whose body is a WorkflowRequest. It
// needs FeatureWorkflows.
const MethodWorkflow = "WORKFLOW"

// WorkflowAction is what a WorkflowRequest does.
type WorkflowAction uint8

// The actions.
const (
	WorkflowSave WorkflowAction = iota
	WorkflowSpawn
	WorkflowWaitSet
	WorkflowWaitTime
	WorkflowWaitSignal

	// The following actions need format version 7.

	// WorkflowFail counts a failed attempt of a step. Value is its error, and
	// Millis has its own attempts and backoffs.
	WorkflowFail
	// WorkflowCatch makes a failure final. First is the revision of a set.
	WorkflowCatch
	// WorkflowGiveUp says that a final failure has left the handler.
	WorkflowGiveUp
	// WorkflowCancel cancels the only child of a set.
	WorkflowCancel
	// WorkflowStatus stores Value under the key Name. First is its version.
	WorkflowStatus
	// WorkflowWaitFirst waits for one of the sets and signals that Value names.
	WorkflowWaitFirst
	// WorkflowSuspend waits until one of the steps that Value names can go on.
	WorkflowSuspend
	// WorkflowRestart begins the workflow anew, with Value as its arguments.
	WorkflowRestart
	// WorkflowRestartForSignals lets an ack restart the job if signals wait.
	WorkflowRestartForSignals

	// WorkflowPatch saves Value, which is "true" or "false", unless the patch
	// Name has an answer. First is 0 or PatchWaived. It needs format version 8.
	WorkflowPatch
	// WorkflowWrite adds the chunks in Value to the job's stream: see
	// ChunksByStep. First counts the chunks that the run has written before,
	// and Millis the earlier runs of its delivery. It needs format version 8.
	WorkflowWrite
	// WorkflowCost reports that the run has cost Millis so far, up to MaxCost.
	// It is for any job of a shared group, and needs format version 8.
	WorkflowCost

	// WorkflowBeginStep records that the function of a step is about to run. It
	// needs format version 9.
	WorkflowBeginStep
	// WorkflowMeter asks whether a metered step may run. If the job's key or
	// queue is in debt, it suspends the job, unless it has FlagWorkflowHold. It
	// needs format version 9.
	WorkflowMeter
	// WorkflowRefund returns the run's estimate to its key's bucket, except for
	// 1. It is for any job of a shared group, and needs format version 9.
	WorkflowRefund

	workflowActionEnd
)

func (a WorkflowAction) namesStep() bool {
	switch a {
	case WorkflowSuspend, WorkflowRestart, WorkflowRestartForSignals, WorkflowWrite, WorkflowCost, WorkflowMeter, WorkflowRefund:
		return false
	default:
		return true
	}
}

// Flags of a WorkflowRequest.
const (
	FlagWorkflowSeal          uint8 = 1 << iota // the set gets no more children
	FlagWorkflowAllowFailures                   // failed children are outcomes like others
	FlagWorkflowTimeout                         // Millis is the length of the wait
	FlagWorkflowUntil                           // Millis is its end, in Unix ms
	FlagWorkflowHold                            // the wait does not suspend the job; this flag and the next need format version 7
	FlagWorkflowCheck                           // the wait offers a signal, and takes it when First names that offer
	FlagWorkflowSetAside                        // the offer that First names does not fit
	workflowFlagsEnd
)

// PatchWaived is the First of a WorkflowPatch for which no run needs to ask.
const PatchWaived = 1

// MaxSpawn bounds the children in one WorkflowRequest.
const MaxSpawn = 1000

const workflowFixed = 44

// flagWorkflowLog is in the encoding alone. It needs FeatureHistory.
const flagWorkflowLog uint8 = 1 << 7

// workflowIsLong is set in the action of a request that has the fields of
// format version 8.
const (
	workflowIsLong   uint8 = 1 << 7
	workflowLongSize       = 5
)

// The flags in the first byte of those fields.
const (
	longChecked uint8 = 1 << iota
	longSharesStream
	longQuestion
)

// workflowHasFacts is set in the action of a request that has the fields of
// format version 9. So an older broker rejects it as an unknown action.
const workflowHasFacts uint8 = 1 << 6

var errWorkflowShort = malformed("the request of a workflow ends before its last field")

// WorkflowRequest saves a step, spawns children or waits (protocol.md,
// "Workflows"). It is fenced by its receipt, and safe to repeat.
//
//	offset  size  field
//	0       1     action; bit 7: LONG, bit 6: FACTS
//	1       1     flags
//	2       30    receipt: cluster, topic, group, partition, sequence, delivery
//	32      8     millis
//	40      4     first
//	44      1+4   with LONG: bit0 CHECKED, bit1 SHARES_STREAM and bit2 QUESTION, duration_ms
//	        4+N   each with its length: name, signal, queue, value
//	        4+F   with FACTS: the facts, with their length
//	        rest  a PUB frame for each child
//	        L+2   with bit 7 of the flags: log, log_len
type WorkflowRequest struct {
	Action  WorkflowAction
	Flags   uint8
	Receipt Receipt
	Millis  uint64 // a time, or what the action says, such as a cost
	First   uint32 // the number of the first child, or what the action says

	// These need format version 8, of which FlagMsgKeepsPlace tells.
	Checked        bool   // only a receive with FlagReceiveChecks gets the job from now on
	SharesStream   bool   // the children of this spawn write to their parent's stream
	DurationMillis uint32 // of the step's function, in a save or a failure

	// These are borrowed from the payload.
	Name     []byte // of the step
	Signal   []byte // that it waits for; empty stands for Name
	Queue    []byte // of the children
	Value    []byte // of a save, or the mark of a spawn
	Children []Pub  // their topics and partitions are ignored
	Log      []byte // of the run that this request may end

	// These need format version 9. After either one, only a receive with
	// FlagReceiveFacts gets the job.
	Facts    []byte // JSON that is stored with the step, and not interpreted; it is borrowed too
	Question bool   // the wait takes only a signal that arrives while it is open
}

// CheckStepName returns why a step or a signal cannot have a name, or nil.
func CheckStepName(name []byte) error {
	if len(name) == 0 || len(name) > MaxStepName || !utf8.Valid(name) || bytes.ContainsFunc(name, unicode.IsControl) {
		return malformed("the name of a step or a signal is 1 to 255 bytes of UTF-8 without control characters")
	}
	return nil
}

// StepNames returns the names in the Value of a WorkflowWaitFirst or a
// WorkflowSuspend, and for each whether it is that of a signal. Each name is a
// line, and a signal's begins with a tab.
func StepNames(list []byte) iter.Seq2[[]byte, bool] {
	return func(yield func([]byte, bool) bool) {
		for line := range bytes.Lines(list) {
			if !yield(bytes.CutPrefix(bytes.TrimSuffix(line, []byte("\n")), []byte("\t"))) {
				return
			}
		}
	}
}

// Check returns why a broker refuses m as malformed, or nil.
func (m *WorkflowRequest) Check() error {
	const both = FlagWorkflowTimeout | FlagWorkflowUntil
	switch deadline := m.Flags & both; {
	case m.Action >= workflowActionEnd || m.Flags >= workflowFlagsEnd:
		return malformed("the request of a workflow has an unknown action or flag")
	case deadline == both, deadline == 0 && m.Action == WorkflowWaitTime:
		return malformed("a wait has either a timeout or a time until which it waits")
	case m.Action == WorkflowSpawn && len(m.Value) > MaxSetMark:
		return malformed("the mark of a spawn has at most 4096 bytes")
	case len(m.Children) > MaxSpawn || m.First > MaxWorkflowChildren && m.Action != WorkflowWrite:
		return malformed("a spawn has at most 1000 children, and begins at 10000000 at most")
	case m.Action != WorkflowSpawn && len(m.Children) > 0, WorkflowWaitSet <= m.Action && m.Action <= WorkflowWaitSignal && len(m.Value) > 0:
		return malformed("only a spawn has children, and a wait has no value")
	}
	if err := cmp.Or(m.checkValue(), m.checkFacts()); err != nil {
		return err
	}
	if !m.Action.namesStep() && len(m.Name)+len(m.Signal) == 0 {
		return nil
	}
	if err := CheckStepName(m.Name); err != nil || len(m.Signal) == 0 {
		return err
	}
	return CheckStepName(m.Signal)
}

// checkValue checks the Value of the actions from format version 7 on.
func (m *WorkflowRequest) checkValue() error {
	switch m.Action {
	case WorkflowCatch, WorkflowGiveUp, WorkflowCancel, WorkflowRestartForSignals, WorkflowBeginStep, WorkflowMeter, WorkflowRefund:
		if len(m.Value) > 0 {
			return malformed("this request of a workflow has no value")
		}
	case WorkflowWaitFirst:
		return checkNames(m.Value, MaxWaitFirst, "a wait for the first names 1 to 64 sets and signals")
	case WorkflowSuspend:
		return checkNames(m.Value, MaxWorkflowSteps, "a suspension names 1 to 1024 steps")
	case WorkflowWrite:
		return checkChunks(m.Value)
	case WorkflowCost:
		if m.Millis > MaxCost || len(m.Value) > 0 || m.Flags != 0 {
			return malformed("the cost of a run is a whole number from 0 to 1000000000, and comes without a value or flags")
		}
	case WorkflowPatch:
		if string(m.Value) != "true" && string(m.Value) != "false" {
			return malformed("the value of a patch is true or false")
		}
		if m.First > PatchWaived {
			return malformed("first is 1 for a patch that is waived, and otherwise 0")
		}
	default:
	}
	return nil
}

// checkFacts checks the fields of format version 9.
func (m *WorkflowRequest) checkFacts() error {
	if m.Question && m.Action != WorkflowWaitSignal {
		return malformed("only a wait for a signal can be a question")
	}
	switch m.Action {
	case WorkflowSave, WorkflowFail, WorkflowBeginStep, WorkflowSpawn, WorkflowWaitTime, WorkflowWaitSignal, WorkflowWaitFirst:
	default:
		if len(m.Facts) > 0 {
			return malformed("only a request that can create a step has facts")
		}
	}
	return nil
}

func checkNames(list []byte, most int, rule string) error {
	n := 0
	for name := range StepNames(list) {
		n++
		if n > most {
			return malformed(rule)
		}
		if err := CheckStepName(name); err != nil {
			return err
		}
	}
	if n == 0 {
		return malformed(rule)
	}
	return nil
}

// Decode reads the body of a call, and checks it. After an error m is
// undefined.
func (m *WorkflowRequest) Decode(p []byte) error {
	if len(p) < workflowFixed {
		return errWorkflowShort
	}
	*m = WorkflowRequest{Action: WorkflowAction(p[0]), Flags: p[1], Millis: be.Uint64(p[32:]), First: be.Uint32(p[40:])}
	m.Receipt = Receipt{be.Uint64(p[2:]), be.Uint16(p[10:]), be.Uint16(p[12:]), be.Uint16(p[14:]), be.Uint64(p[16:]), be.Uint64(p[24:])}
	hasFacts := p[0]&workflowHasFacts != 0
	m.Action &^= WorkflowAction(workflowHasFacts)
	p = p[workflowFixed:]
	if uint8(m.Action)&workflowIsLong != 0 {
		if len(p) < workflowLongSize {
			return errWorkflowShort
		}
		m.Action &^= WorkflowAction(workflowIsLong)
		m.Checked, m.SharesStream = p[0]&longChecked != 0, p[0]&longSharesStream != 0
		m.Question = hasFacts && p[0]&longQuestion != 0
		m.DurationMillis = be.Uint32(p[1:])
		p = p[workflowLongSize:]
	}
	if m.Flags&flagWorkflowLog != 0 {
		m.Flags &^= flagWorkflowLog
		var err error
		p, m.Log, err = cutLog(p)
		if err != nil {
			return err
		}
	}
	for _, field := range [...]*[]byte{&m.Name, &m.Signal, &m.Queue, &m.Value} {
		*field, p = cutSized(p)
		if *field == nil {
			return errWorkflowShort
		}
	}
	if hasFacts {
		m.Facts, p = cutSized(p)
		if m.Facts == nil {
			return errWorkflowShort
		}
	}
	for len(p) > 0 && len(m.Children) <= MaxSpawn {
		frame, rest := cutSized(p)
		if len(frame) == 0 || Op(frame[0]) != OpPub {
			return malformed("a child is no whole PUB frame")
		}
		var child Pub
		if err := child.Decode(frame[1:]); err != nil {
			return err
		}
		m.Children, p = append(m.Children, child), rest
	}
	return m.Check()
}

// cutSized takes a field that follows its length. It is nil if p is too short.
func cutSized(p []byte) (field, rest []byte) {
	if len(p) < 4 || uint64(be.Uint32(p)) > uint64(len(p)-4) {
		return nil, nil
	}
	end := 4 + int(be.Uint32(p))
	return p[4:end:end], p[end:]
}

// Append appends the body of the call.
func (m *WorkflowRequest) Append(b []byte) []byte {
	r, start := &m.Receipt, len(b)
	b = be.AppendUint64(append(b, byte(m.Action), m.Flags), r.Cluster)
	b = be.AppendUint16(be.AppendUint16(be.AppendUint16(b, r.TopicID), r.GroupID), r.Partition)
	b = be.AppendUint64(be.AppendUint64(b, r.Sequence), r.DeliveryID)
	b = be.AppendUint32(be.AppendUint64(b, m.Millis), m.First)
	if m.Checked || m.SharesStream || m.Question || m.DurationMillis != 0 {
		b[start] |= workflowIsLong
		var flags uint8
		if m.Checked {
			flags |= longChecked
		}
		if m.SharesStream {
			flags |= longSharesStream
		}
		if m.Question {
			flags |= longQuestion
		}
		b = be.AppendUint32(append(b, flags), m.DurationMillis)
	}
	for _, field := range [...][]byte{m.Name, m.Signal, m.Queue, m.Value} {
		b = append(be.AppendUint32(b, uint32(len(field))), field...)
	}
	if len(m.Facts) > 0 || m.Question {
		b[start] |= workflowHasFacts
		b = append(be.AppendUint32(b, uint32(len(m.Facts))), m.Facts...)
	}
	for i := range m.Children {
		b = m.Children[i].Append(b)
	}
	if len(m.Log) > 0 {
		b[start+1] |= flagWorkflowLog
		b = appendLog(b, m.Log)
	}
	return b
}
