//go:build linux || darwin

package driver

import (
	"iter"

	"github.com/mortarmq/mortarmq/disk"
)

// inlineWriter makes journal writes on its caller's thread, but lets the caller
// go if the disk stalls. The caller may be the handler of an HTTP request,
// which must still time out, or move on to a new leader.
//
// The writer is a coroutine of iter.Pull, so a switch to it wakes no thread, as
// a channel would. It yields true after each write. While the disk blocks it,
// another goroutine yields false in its place, and the caller continues on that
// goroutine's thread.
//
// Invariant 1: each write has one yield. The watchdog decides whose it is.
type inlineWriter struct {
	reqs        []disk.Request
	completions []disk.Completion // of the last write that did not stall

	next     func() (completed, ok bool)
	stop     func() // ends the coroutine, and waits for it
	yield    func(completed bool) bool
	released chan struct{} // closed when the yield of releaseCaller has returned
}

func newInlineWriter(files storage, watch *watchdog) *inlineWriter {
	w := &inlineWriter{released: make(chan struct{})}
	w.next, w.stop = iter.Pull(func(yield func(bool) bool) {
		w.yield = yield
		w.run(files, watch)
	})
	return w
}

// write returns false if the disk has stalled. The completions will then come
// from the disk's Poll, and the writer may only be stopped.
func (w *inlineWriter) write(reqs []disk.Request) bool {
	// After a stall, the next turn reuses the memory of reqs.
	w.reqs = append(w.reqs[:0], reqs...)
	completed, _ := w.next()
	return completed
}

// run is the coroutine.
func (w *inlineWriter) run(files storage, watch *watchdog) {
	var seq uint64
	keep := func() bool { return watch.end(seq) }
	for {
		seq = watch.begin()
		completions, kept := files.RunInline(w.reqs, w.completions[:0], keep)
		if !kept {
			<-w.released // an iterator must not return during a yield
			return
		}
		w.completions = completions
		if !w.yield(true) {
			return
		}
	}
}

// releaseCaller makes write return false. It blocks until stop is called.
func (w *inlineWriter) releaseCaller() {
	w.yield(false)
	close(w.released)
}
