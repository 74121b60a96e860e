package segment

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/container"
)

// largeReads bounds the memory of reads that are larger than ReadChunkBytes. A
// record is verified as a whole, so the number of workers is no useful bound:
// each may need 16 MiB.
//
// Invariants:
//
//  1. The grants are at most a quarter of ReadCacheBytes together, or there is
//     only one. They are made in the order of the claims.
//  2. A worker with a grant waits for no worker that may need one.
type largeReads struct {
	set     *Set
	granted int64
	claims  container.FIFO[largeClaim]
	again   bool // a worker ended in Take: its events need a turn
}

type largeClaim struct {
	w     worker
	bytes int64
}

// mayRead reports whether w may have a buffer of size bytes, until endRead. If
// not, w loses the grant that it had, and is woken when it may.
func (l *largeReads) mayRead(w worker, size int) bool {
	b := w.base()
	if size <= l.set.options.ReadChunkBytes || int64(size) <= b.granted {
		return true
	}

	// With its old grant, w could block earlier claims (invariant 2).
	l.endRead(w)
	b.waiting++
	l.claims.Push(largeClaim{w, int64(classSize(classFor(size)))})
	return false
}

// endRead ends the grant of w, if it has one.
func (l *largeReads) endRead(w worker) {
	b := w.base()
	l.granted -= b.granted
	b.granted = 0
}

// grant wakes the workers whose claims fit.
func (l *largeReads) grant() {
	l.again = false
	for !l.claims.Empty() {
		// A single claim is always granted. Otherwise a record above the limit
		// could never be read.
		if l.granted > 0 && l.granted+l.claims.First().bytes > l.set.options.ReadCacheBytes/4 {
			return
		}

		c := l.claims.Pop()
		l.granted += c.bytes
		c.w.base().granted = c.bytes
		l.set.workers.wake(c.w, disk.OK)
		if c.w.base().granted == 0 {
			l.again = true
		}
	}
}
