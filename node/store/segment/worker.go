package segment

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// retryAfter is the pause before a write is repeated that failed for lack of
// space, and before anything is repeated that failed for lack of a file
// descriptor.
const retryAfter = clock.Second

// worker is a procedure that waits for the disk, or for other workers: a file
// that opens, a partition's writer, a read. Each kind is a phase machine in a
// file of its own.
type worker interface {
	base() *workerBase
	// onCompletion sees each completion of the worker's requests.
	onCompletion(s *Set, c *disk.Completion)
	// advance continues when nothing is left that the worker waits for.
	advance(s *Set)
}

// workerBase is what every worker has.
type workerBase struct {
	slot    uint32     // which the tags of its requests name
	waiting int        // the requests and workers that it waits for
	err     disk.Errno // the first failure since takeErr; a failed sync takes precedence
	granted int64      // bytes for a large read (largeread.go)
}

func (b *workerBase) base() *workerBase { return b }

// takeErr returns err and clears it.
func (b *workerBase) takeErr() disk.Errno {
	e := b.err
	b.err = disk.OK
	return e
}

// slot holds a worker. The generation tells stale completions from present
// ones.
type slot struct {
	generation uint32
	w          worker
}

// addWorker gives w a slot.
func (s *Set) addWorker(w worker) {
	b := w.base()
	if n := len(s.freeSlots); n > 0 {
		b.slot = s.freeSlots[n-1]
		s.freeSlots = s.freeSlots[:n-1]
	} else {
		b.slot = uint32(len(s.slots))
		s.slots = append(s.slots, slot{})
	}
	s.slots[b.slot].w = w
}

// removeWorker frees the slot of w.
func (s *Set) removeWorker(w worker) {
	b := w.base()
	assert(b.waiting == 0, "a worker ends while it waits")
	sl := &s.slots[b.slot]
	assert(sl.w == w, "a worker ends twice")
	s.endRead(w)
	sl.generation++
	sl.w = nil
	s.freeSlots = append(s.freeSlots, b.slot)
}

// submit queues a request of w.
func (s *Set) submit(w worker, r disk.Request) {
	b := w.base()
	r.Tag = disk.Tag{Owner: s.options.Owner, Slot: b.slot, Gen: s.slots[b.slot].generation}
	b.waiting++
	s.inFlight++
	s.work.Visit(1)
	s.requests = append(s.requests, r)
}

// retryLater lets w continue after a pause: no file descriptor was left.
func (s *Set) retryLater(w worker) {
	w.base().waiting++
	s.waiting = append(s.waiting, w)
	s.retryAt = min(s.retryAt, s.now.Add(retryAfter))
}

// wake tells w that something that it waited for has ended with e.
func (s *Set) wake(w worker, e disk.Errno) {
	b := w.base()
	b.waiting--
	if b.err == disk.OK {
		b.err = e
	}
	if b.waiting == 0 {
		w.advance(s)
	}
}

// Complete takes the completion of a request of this set. Stale completions are
// ignored.
func (s *Set) Complete(c *disk.Completion) {
	if c.Kind != disk.KindRead {
		s.complete(c)
		return
	}
	s.work.reads.push(*c)
	s.continueReads()
}

func (s *Set) complete(c *disk.Completion) {
	if c.Tag.Owner != s.options.Owner || int(c.Tag.Slot) >= len(s.slots) {
		return
	}
	sl := &s.slots[c.Tag.Slot]
	if sl.w == nil || sl.generation != c.Tag.Gen {
		return
	}
	s.inFlight--
	w := sl.w
	if inflight.IsFailedSync(c.Kind, c.Err) {
		w.base().err = c.Err
	}
	w.onCompletion(s, c)
	s.wake(w, c.Err)
}
