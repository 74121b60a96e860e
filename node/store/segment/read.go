package segment

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

const (
	// readersMax bounds the reads in flight. More reads wait in order.
	readersMax = 32
	// readPause is the pause of all reads after one found no file descriptor.
	readPause = 100 * clock.Millisecond
)

// Purpose says whom a read serves. That decides how many may be unfinished.
type Purpose uint8

const (
	// ForDelivery always begins a read. Its caller waits for it.
	ForDelivery Purpose = iota
	// ForQuestion and ForChange serve operators, and have OperatorReadsMax
	// reads each. Beyond that none begins: ask again when any read has ended.
	ForQuestion
	ForChange
	// ForMetric never begins a read.
	ForMetric
)

// OperatorReadsMax bounds the unfinished reads of ForQuestion, and those of
// ForChange. They outlive their requests, and consumers wait behind them.
const OperatorReadsMax = 64

// unfinishedRead is a read of a partition that waits or is in flight.
type unfinishedRead struct {
	seq     op.Sequence
	purpose Purpose
}

// wantedRead is a read that waits for a reader.
type wantedRead struct {
	p   *partition
	seq op.Sequence
}

// readQueue is the reads that wait, and the cache of what was read.
type readQueue struct {
	set         *Set
	wanted      fifo[wantedRead]
	readers     int
	unfinished  [ForMetric]int // by purpose
	idle        []*reader      // to be reused
	pausedUntil clock.Instant
}

// Read returns the record seq of a partition, from its tail in memory or from
// what was read before. Otherwise the status is Pending, and the record is read
// from its segment. A hit is borrowed until Take.
func (s *Set) Read(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, Status) {
	return s.ReadFor(ForDelivery, topic, part, seq)
}

// ReadFor is Read, but begins a read only if the purpose allows it.
func (s *Set) ReadFor(purpose Purpose, topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, Status) {
	p := s.find(topic, part)
	if p == nil || seq <= p.removed || seq > p.last {
		return format.Record{}, Missing
	}
	if c := p.tailChunkOf(seq); c != nil {
		return c.record(seq), Hit
	}
	if c := s.reads.cachedChunkOf(p, seq); c != nil {
		return c.record(seq), Hit
	}
	if rec, ok := s.readShared(p, seq); ok {
		return rec, Hit
	}
	if p.isUnreadable(seq) {
		return format.Record{}, Damaged
	}
	if !s.reads.mayBegin(purpose) {
		return format.Record{}, Pending
	}
	for _, r := range p.reading {
		if r.seq == seq {
			return format.Record{}, Pending
		}
	}
	assert(p.unchecked || p.segmentOf(seq) >= 0 || p.sharedTailOf(seq) != nil, "a record that is in no segment")
	p.reading = append(p.reading, unfinishedRead{seq, purpose})
	s.reads.unfinished[purpose]++
	s.reads.wanted.push(wantedRead{p, seq})
	return format.Record{}, Pending
}

func (q *readQueue) mayBegin(purpose Purpose) bool {
	return purpose == ForDelivery || purpose != ForMetric && q.unfinished[purpose] < OperatorReadsMax
}

// cachedChunkOf returns the cached chunk that holds seq, or nil. It makes the
// chunk the last used one.
func (q *readQueue) cachedChunkOf(p *partition, seq op.Sequence) *chunk {
	cache := &q.set.cache
	var before *chunk
	for c := p.cached; c != nil; before, c = c, c.next {
		if !c.has(seq) {
			continue
		}
		if before != nil {
			before.next = c.next
			c.next = p.cached
			p.cached = c
		}
		if cache.youngest != c {
			cache.remove(c)
			cache.push(c)
		}
		return c
	}
	return nil
}

// cachedChunkBefore returns a cached chunk of the segment base that ends right
// before seq, or nil. Its end is where seq lies.
func (p *partition) cachedChunkBefore(base, seq op.Sequence) *chunk {
	for c := p.cached; c != nil; c = c.next {
		if c.base == base && c.last+1 == seq {
			return c
		}
	}
	return nil
}

// addToCache adds c, which was read from disk and verified.
func (q *readQueue) addToCache(c *chunk) {
	c.next = c.p.cached
	c.p.cached = c
	q.set.cache.push(c)
}

// uncache frees a cached chunk.
func (q *readQueue) uncache(c *chunk) {
	at := &c.p.cached
	for *at != c {
		assert(*at != nil, "a cached chunk is not in its partition's list")
		at = &(*at).next
	}
	*at = c.next
	q.set.cache.remove(c)
	q.set.pool.put(c)
}

// startReaders starts readers for the reads at the front of the queue.
func (q *readQueue) startReaders() {
	for q.readers < readersMax && !q.wanted.empty() && q.set.now >= q.pausedUntil {
		want := q.wanted.pop()
		if want.p.dropped {
			q.reportReady(want.p, want.seq)
			continue
		}
		var r *reader
		if n := len(q.idle); n > 0 {
			r = q.idle[n-1]
			q.idle = q.idle[:n-1]
		} else {
			r = new(reader)
		}
		r.reset(want)
		r.p.workers++
		q.readers++
		q.set.addWorker(r)
		r.advance(q.set)
	}
}

// retry queues a read again, at the end.
func (q *readQueue) retry(p *partition, seq op.Sequence) { q.wanted.push(wantedRead{p, seq}) }

// pause delays all reads: no file descriptor was left.
func (q *readQueue) pause() { q.pausedUntil = q.set.now.Add(readPause) }

// reportReady reports that a read has ended, whatever its outcome.
func (q *readQueue) reportReady(p *partition, seq op.Sequence) {
	for i, r := range p.reading {
		if r.seq == seq {
			q.unfinished[r.purpose]--
			last := len(p.reading) - 1
			p.reading[i] = p.reading[last]
			p.reading = p.reading[:last]
			break
		}
	}
	q.set.emit(Event{Kind: EventReadReady, Topic: p.topic, Partition: p.part, Sequence: seq})
}
