package main

import (
	"runtime"
	"syscall"
)

// useHugePages asks for huge pages below the heap, which the Go runtime does
// not do. Runs touch fresh memory all the time, and are faster with fewer
// misses of the TLB. The advice outlasts the slice, and the runtime reuses its
// addresses. Pages that are never touched take no memory.
func useHugePages() {
	_ = syscall.Madvise(make([]byte, 512<<20), syscall.MADV_HUGEPAGE) // a kernel may lack them
	runtime.GC()
}
