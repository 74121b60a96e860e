package segment

import (
	"fmt"

	"github.com/mortarmq/mortarmq/disk"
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
	granted int64
	claims  fifo[largeClaim]
	again   bool // a worker ended in Take: its events need a turn
}

type largeClaim struct {
	w     worker
	bytes int64
}

// mayRead reports whether w may have a buffer of size bytes, until endRead. If
// not, w loses the grant that it had, and is woken when it may.
func (s *Set) mayRead(w worker, size int) bool {
	b := w.base()
	if size <= s.options.ReadChunkBytes || int64(size) <= b.granted {
		return true
	}
	s.endRead(w)
	b.waiting++
	s.large.claims.push(largeClaim{w, int64(classSize(classFor(size)))})
	return false
}

// endRead ends the grant of w, if it has one.
func (s *Set) endRead(w worker) {
	b := w.base()
	s.large.granted -= b.granted
	b.granted = 0
}

// grantReads wakes the workers whose claims fit.
func (s *Set) grantReads() {
	s.large.again = false
	for l := &s.large; !l.claims.empty(); {
		c := l.claims.peek()
		if l.granted > 0 && l.granted+c.bytes > s.options.ReadCacheBytes/4 {
			return
		}
		l.claims.pop()
		l.granted += c.bytes
		c.w.base().granted = c.bytes
		s.wake(c.w, disk.OK)
		l.again = l.again || c.w.base().granted == 0
	}
}

// ReadBounds returns an error if large reads, or those of operators, are beyond
// their limits. It is for the simulator and for tests.
func (s *Set) ReadBounds() error {
	grants, bytes := 0, int64(0)
	for i := range s.slots {
		if w := s.slots[i].w; w != nil && w.base().granted > 0 {
			grants, bytes = grants+1, bytes+w.base().granted
		}
	}
	if most := s.options.ReadCacheBytes / 4; bytes != s.large.granted || grants > 1 && bytes > most {
		return fmt.Errorf("segment: %d large reads take %d bytes, %d were counted, %d at most", grants, bytes, s.large.granted, most)
	}
	u, reads := s.reads.unfinished, s.reads.wanted.len()+s.reads.readers
	if u[ForDelivery]+u[ForQuestion]+u[ForChange] != reads || max(u[ForQuestion], u[ForChange]) > OperatorReadsMax {
		return fmt.Errorf("segment: %d reads are unfinished, counted by purpose as %v", reads, u)
	}
	return nil
}
