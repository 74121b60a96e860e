package replay

import (
	"runtime"
	"slices"
)

// Main calls the function of a workflow. Calls from any other goroutine are
// those of a branch.
//
//go:noinline
func Main(f func()) { f() }

// mainFrame is the address to which the function of Main returns.
var mainFrame = func() uintptr {
	var caller [1]uintptr
	Main(func() { runtime.Callers(2, caller[:]) })
	return caller[0]
}()

// InBranch reports whether Main is missing from the caller's stack. A context
// could not tell, because goroutines share theirs.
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
