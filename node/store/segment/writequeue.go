package segment

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/work"
)

// writersMax bounds the partitions that are written at a time.
const writersMax = 16

// writeQueue decides when a partition is written: when its unwritten tail is
// long, when a checkpoint needs it, or when memory does. Until then it waits in
// the list of those with a tail of about that length. One that could not be
// written is stalled for a while.
type writeQueue struct {
	set        *Set
	queue      fifo[*partition]
	waiting    [64]partitionList // by the number of bits in their dirtyBytes
	stalled    []*partition      // until Set.retryAt
	stalledDue int               // the first ones, whose pause is over
	writers    int
	idle       []*writer // to be reused
}

// partitionList is partitions in the order in which they came.
type partitionList struct{ oldest, newest *partition }

// enqueue has p written soon.
func (q *writeQueue) enqueue(p *partition) {
	if !p.queued && p.writer == nil && !p.stalled && !p.held {
		q.remove(p)
		p.queued = true
		q.queue.push(p)
	}
}

// place is called when p, which has something to write, was appended to, or
// when its writer has left.
func (q *writeQueue) place(p *partition) {
	switch at := uint8(bits.Len64(uint64(p.dirtyBytes))); {
	case p.queued || p.writer != nil || p.stalled || p.waiting == at:
	case p.dirtyBytes >= writeFactor*q.set.options.CarryBytes:
		q.enqueue(p)
	default:
		q.remove(p)
		list := &q.waiting[at]
		p.waiting, p.older, p.newer = at, list.newest, nil
		if list.newest != nil {
			list.newest.newer = p
		} else {
			list.oldest = p
		}
		list.newest = p
	}
}

// remove removes p from the list that it waits in, if there is one.
func (q *writeQueue) remove(p *partition) {
	if p.waiting == 0 {
		return
	}
	list := &q.waiting[p.waiting]
	if p.older != nil {
		p.older.newer = p.newer
	} else {
		list.oldest = p.newer
	}
	if p.newer != nil {
		p.newer.older = p.older
	} else {
		list.newest = p.older
	}
	p.waiting, p.older, p.newer = 0, nil, nil
}

// relieveMemory enqueues waiting partitions while the tails take too much
// memory, those with the most to write first. There are never many at a time.
// Short tails go to a shared segment.
func (q *writeQueue) relieveMemory() {
	s := q.set
	at, shared := len(q.waiting)-1, false
	for at > 0 && (s.dirtyBytes > s.options.TailBytesMax/2 || s.dirtyCap > s.options.TailBytesMax) {
		p := q.waiting[at].oldest
		switch {
		case p == nil:
			at--
		case s.canShare(p):
			if s.sharedFull() || !s.work.begin(work.Writes, "tail for a shared segment") {
				return
			}
			shared = true
			s.share(p)
		case q.writers+q.queue.len() < 2*writersMax:
			q.enqueue(p)
		default:
			return
		}
	}
	if shared && at == 0 {
		q.enqueue(s.find(format.SharedTopic, s.shared.newest)) // it has most of what is left
	}
}

// queueStalled enqueues the stalled partitions whose pause is over.
func (q *writeQueue) queueStalled() {
	for ; q.stalledDue > 0 && q.set.work.begin(work.Writes, "write that had failed"); q.stalledDue-- {
		p := q.stalled[0]
		q.stalled[0], q.stalled = nil, q.stalled[1:]
		p.stalled = false
		q.enqueue(p)
	}
}

// startWriters starts writers for the partitions at the front of the queue.
func (q *writeQueue) startWriters() {
	for q.writers < writersMax && !q.queue.empty() && !q.set.failed && q.set.work.begin(work.Writes, "write of a partition") {
		p := q.queue.pop()
		p.queued = false
		if p.dropped || p.held {
			continue
		}
		var w *writer
		if n := len(q.idle); n > 0 {
			w = q.idle[n-1]
			q.idle = q.idle[:n-1]
		} else {
			w = new(writer)
		}
		w.p, w.step = p, writeBegin
		p.writer = w
		p.workers++
		q.writers++
		q.set.addWorker(w)
		w.advance(q.set)
	}
}

// stall keeps p from being written until the next retry.
func (q *writeQueue) stall(p *partition, path string, err disk.Errno) {
	s := q.set
	p.stalled = true
	q.stalled = append(q.stalled, p)
	s.retryAt = min(s.retryAt, s.now.Add(retryAfter))
	if !p.stallReported {
		p.stallReported = true
		s.emit(Event{Kind: EventStalled, Err: err, Topic: p.topic, Partition: p.part, Path: path})
	}
}

// reportResumed reports the end of a stall, if there was one.
func (s *Set) reportResumed(p *partition) {
	if p.stallReported {
		p.stallReported = false
		s.emit(Event{Kind: EventResumed, Topic: p.topic, Partition: p.part})
	}
}
