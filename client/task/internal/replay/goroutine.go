package replay

import (
	"context"
	"fmt"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
)

// Main calls f, the function of a workflow, and leaves a frame on the stack by
// which InBranch recognizes the handler's own goroutine. Any other goroutine is
// a branch.
//
//go:noinline
func Main(f func()) { f() }

// mainFrame is the return address inside Main, which is on the stack while
// Main's argument runs.
var mainFrame = func() uintptr {
	var caller [1]uintptr
	Main(func() { runtime.Callers(2, caller[:]) })
	return caller[0]
}()

// InBranch reports whether the caller runs in a goroutine other than the
// handler's own, by looking for Main on its stack. A context could not show
// that, because goroutines share their contexts.
func InBranch() bool {
	var frames [16]uintptr
	for skip := 2; ; skip += len(frames) {
		n := runtime.Callers(skip, frames[:])
		if slices.Contains(frames[:n], mainFrame) {
			return false
		}
		if n < len(frames) {
			return true
		}
	}
}

// The profiler label of the goroutines that work for a task's function, and not
// for one of its calls. Labels are the only state that a goroutine inherits.
const labelKey, labelValue = "mortarmq", "function"

// EnterFunction marks the caller's goroutine, and those that it then starts, as
// running outside workflow calls. It keeps the profiler labels of ctx.
func EnterFunction(ctx context.Context) {
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels(labelKey, labelValue)))
}

// LeaveFunction removes the mark of EnterFunction from the caller's goroutine.
func LeaveFunction(ctx context.Context) { pprof.SetGoroutineLabels(ctx) }

// InFunction reports whether the caller has the mark of EnterFunction. Only the
// first line of a stack trace shows it, so the result is false if the program
// has replaced its labels, or has set GODEBUG=tracebacklabels=0.
func InFunction() bool {
	var trace [1024]byte
	header, _, _ := strings.Cut(string(trace[:runtime.Stack(trace[:], false)]), "\n")
	return strings.Contains(header, labelKey+": "+labelValue)
}

// goroutineID returns the number of the caller's goroutine. It is too slow for
// every run.
func goroutineID() string {
	var trace [40]byte
	return idIn(string(trace[:runtime.Stack(trace[:], false)]))
}

// runningGoroutines returns the numbers of all goroutines of the process. They
// are not given out in ascending order, so only a list shows which are new.
func runningGoroutines() map[string]bool {
	for size := 1 << 20; ; size *= 4 {
		traces := make([]byte, size)
		if n := runtime.Stack(traces, true); n < size {
			ids := map[string]bool{}
			for trace := range strings.SplitSeq(string(traces[:n]), "\n\n") {
				ids[idIn(trace)] = true
			}
			return ids
		}
	}
}

// idIn returns the number in a stack trace, which begins like "goroutine 7 [".
func idIn(trace string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(trace, "goroutine "), " ")
	return strings.Clone(id)
}

// callStack returns a text that is equal for goroutines that have come here
// through the same lines of code.
func callStack() string {
	var frames [256]uintptr
	return fmt.Sprint(frames[:runtime.Callers(2, frames[:])])
}
