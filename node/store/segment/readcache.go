package segment

import "github.com/mortarmq/mortarmq/node/op"

// readCache keeps the chunks that were read from disk. It evicts the one that
// was unused for the longest time.
type readCache struct {
	set    *Set
	chunks chunkList
}

// chunkOf returns the cached chunk of p that holds seq, or nil. It makes the
// chunk the last used one.
func (h *readCache) chunkOf(p *partition, seq op.Sequence) *chunk {
	cached := &p.reads.cached
	for c := cached.Front(); c != nil; c = c.link.Next() {
		if !c.has(seq) {
			continue
		}
		// The consumer asks for the next record soon, and finds it in front.
		if cached.Front() != c {
			cached.Remove(&c.link)
			cached.PushFront(&c.link, c)
		}
		h.chunks.touch(c)
		return c
	}
	return nil
}

// add adds c, which was read from disk and verified.
func (h *readCache) add(c *chunk) {
	c.p.reads.cached.PushFront(&c.link, c)
	h.chunks.push(c)
}

// remove frees a cached chunk.
func (h *readCache) remove(c *chunk) {
	c.p.reads.cached.Remove(&c.link)
	h.chunks.remove(c)
	h.set.pool.put(c)
}

// drop frees the cached chunks of p.
func (h *readCache) drop(p *partition) {
	for p.reads.cached.Len() > 0 {
		h.remove(p.reads.cached.Front())
	}
}

// dropSegment frees the cached chunks of one segment of p.
func (h *readCache) dropSegment(p *partition, base op.Sequence) {
	for c := p.reads.cached.Front(); c != nil; {
		next := c.link.Next()
		if c.base == base {
			h.remove(c)
		}
		c = next
	}
}

// evict keeps the cache within ReadCacheBytes.
func (h *readCache) evict() {
	o := &h.set.options
	for h.chunks.oldest() != nil && h.chunks.bytes > o.ReadCacheBytes {
		h.remove(h.chunks.oldest())
		o.Coverage.Reach("read.evicted")
	}
}
