package segment

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Bounds of removals.
const (
	removeBatch = 64 // requests that a removal has in flight
	removalsMax = 8  // topics that are removed at a time
)

// removals are the topics that were dropped and whose files are still there.
type removals struct {
	topics  fifo[*topic]
	wanted  int  // how many of them Unlink has asked for
	active  int  // that are being removed
	pending bool // EventUnlinked is to come
}

// DropTopic stops serving all partitions of topic. Their files stay until
// Unlink.
func (s *Set) DropTopic(id op.TopicID) {
	if int(id) >= len(s.topics) || s.topics[id] == nil {
		return // it has no record
	}
	t := s.topics[id]
	s.topics[id] = nil
	s.dropTopic(t)
}

func (s *Set) dropTopic(t *topic) {
	s.work.Visit(len(t.partitions))
	for _, p := range t.partitions {
		if p == nil {
			continue
		}
		p.parent, p.dropped = t, true
		s.heldBytes -= p.heldBytes
		if p.workers > 0 {
			t.busy++
		}
		s.checkpoint.drop(p)
		s.forgetShared(p, 0)
		s.dropPartition(p)
	}
	s.checkpoint.endIfDone()
	s.removals.topics.push(t)
}

// dropPartition frees what memory holds of p. What a writer has in flight is
// freed when the writer has left.
func (s *Set) dropPartition(p *partition) {
	s.writes.remove(p)
	for p.cached != nil {
		s.reads.uncache(p.cached)
	}
	if p.writer == nil {
		s.dropTail(p)
	}
	s.files.releaseUnsynced(p)
	s.files.closeIdle(p)
}

// workerLeft records that a worker on p's files has ended.
func (s *Set) workerLeft(p *partition) {
	p.workers--
	assert(p.workers >= 0, "more workers left a partition than came")
	if p.dropped && p.workers == 0 {
		p.parent.busy--
		s.dropPartition(p)
		s.startRemovals()
	}
}

// AwaitsDrop reports whether a topic is not dropped yet whose records were gone
// in the checkpoint. No checkpoint could say where its partitions end.
func (s *Set) AwaitsDrop() bool {
	for len(s.gone) > 0 && s.topics[s.gone[0]] == nil {
		s.gone = s.gone[1:]
	}
	return len(s.gone) > 0
}

// Dropped returns how many topics were dropped and wait for Unlink.
func (s *Set) Dropped() int { return s.removals.topics.len() }

// Unlink removes the files of the first n of these topics. EventUnlinked
// follows.
func (s *Set) Unlink(n int) {
	s.removals.wanted, s.removals.pending = n, true
	s.startRemovals()
}

// startRemovals starts the next removals, a few at a time. It waits for a topic
// that has workers: they end soon.
func (s *Set) startRemovals() {
	r := &s.removals
	for r.wanted > 0 && r.active < removalsMax && r.topics.peek().busy == 0 {
		t := r.topics.pop()
		r.wanted--
		if t.hasFiles {
			r.active++
			s.startRemover(&remover{topic: t}, t.dir())
		}
	}
	if r.pending && r.wanted == 0 && r.active == 0 {
		r.pending = false
		s.emit(Event{Kind: EventUnlinked})
	}
}

// dir returns the directory that has all files of a dropped topic, or of a
// shared segment.
func (t *topic) dir() string {
	if t.id == format.SharedTopic {
		return t.partitions[0].dir()
	}
	return topicDir(t.id)
}

// topicDir returns the directory of a topic's partitions.
func topicDir(id op.TopicID) string { return format.TopicsDir + "/" + itoa(uint64(id)) }

// remover removes a directory with all that is in it. Nothing is synced: if the
// power fails, the next start removes the topic again, as an unknown one.
type remover struct {
	workerBase
	stack   []removeItem // the last one is removed first
	listing string       // the directory that is being listed
	failed  bool
	waiter  worker // nil: a dropped topic is removed
	topic   *topic // that Unlink removes, or nil
}

type removeItem struct {
	path string
	dir  bool // it is listed first
}

// remove starts the removal of dir, for a worker that waits for it, or because
// its topic was dropped.
func (s *Set) remove(dir string, waiter worker) {
	if waiter != nil {
		waiter.base().waiting++
	}
	s.startRemover(&remover{waiter: waiter}, dir)
}

func (s *Set) startRemover(r *remover, dir string) {
	r.stack = []removeItem{{dir, true}}
	s.addWorker(r)
	r.advance(s)
}

func (r *remover) onCompletion(s *Set, c *disk.Completion) {
	if c.Err == disk.ErrTooManyFiles {
		if c.Kind == disk.KindList {
			r.stack = append(r.stack, removeItem{r.listing, true})
		}
		s.retryLater(r)
		return
	}
	switch c.Kind {
	case disk.KindList:
		r.stack = append(r.stack, removeItem{path: r.listing})
		for _, e := range c.Entries {
			r.stack = append(r.stack, removeItem{r.listing + "/" + e.Name, e.Dir})
		}
	case disk.KindRemove:
		r.failed = r.failed || c.Err != disk.OK && c.Err != disk.ErrNotExist
	}
}

// advance continues the removal. A failure ends it: the next start removes what
// is left.
func (r *remover) advance(s *Set) {
	for r.waiting == 0 {
		r.takeErr()
		if !r.failed && len(r.stack) > 0 {
			r.removeNext(s)
			continue
		}
		s.removeWorker(r)
		if r.waiter != nil {
			s.wake(r.waiter, disk.OK)
			return
		}
		if t := r.topic; t != nil && t.id == format.SharedTopic && !r.failed {
			delete(s.shared.unremoved, t.partitions[0].part)
		}
		s.removals.active--
		s.startRemovals()
		return
	}
}

// removeNext takes the next items from the stack: one directory to be listed,
// or a batch to be removed in order.
func (r *remover) removeNext(s *Set) {
	for range removeBatch {
		n := len(r.stack) - 1
		if n < 0 || r.stack[n].dir && r.waiting > 0 {
			return
		}
		top := r.stack[n]
		r.stack = r.stack[:n]
		if top.dir {
			r.listing = top.path
			s.submit(r, disk.Request{Kind: disk.KindList, Lane: disk.LaneRead, Path: top.path})
			return
		}
		s.submit(r, disk.Request{Kind: disk.KindRemove, Lane: disk.LaneBackground, Path: top.path})
	}
}
