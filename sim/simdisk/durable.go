package simdisk

import (
	"cmp"

	"github.com/mortarmq/mortarmq/sim/prng"
)

// sync makes durable what was dirty at version upTo. The contract leaves open
// whether a sync covers later writes, so that is drawn.
func (s *pageStore) sync(c *content, upTo uint64) {
	kept := c.dirty[:0]
	for _, i := range c.dirty {
		if int(i) >= len(c.pages) {
			continue
		}
		p := &c.pages[i]
		if p.firstVersion > upTo && s.rand.Bool(500) {
			kept = append(kept, i)
			continue
		}
		s.clean(p)
	}
	c.dirty = kept
	if c.sizeDirty && c.sizeVersion > upTo && s.rand.Bool(500) {
		return
	}
	if c.sizeStale && c.rewrittenTo < c.size {
		c.durableSize = max(c.durableSize, c.rewrittenTo)
		c.minSize = c.durableSize
		return
	}
	c.sizeDirty, c.sizeStale = false, false
	c.durableSize, c.minSize = c.size, c.size
	c.trim(len(kept) > 0)
}

// clean makes a page's dirty sectors durable.
func (s *pageStore) clean(p *page) {
	s.release(p.intermediate)
	p.intermediate, p.hasIntermediate, p.dirty = nil, 0, 0
	if p.stale == 0 {
		s.release(p.durable)
		p.durable = nil
	}
}

// trim shortens the page table to the file's size, unless there may be dirty
// pages beyond it.
func (c *content) trim(dirty bool) {
	need := int((c.size + pageSize - 1) / pageSize)
	if dirty || need >= len(c.pages) {
		return
	}
	clear(c.pages[need:])
	c.pages = c.pages[:need]
}

// failSync makes the dirty sectors stale (invariant 5 of the package).
func (s *pageStore) failSync(c *content) {
	for _, i := range c.dirty {
		if int(i) >= len(c.pages) || c.pages[i].dirty == 0 {
			continue
		}
		p := &c.pages[i]
		if p.stale == 0 {
			c.stale = append(c.stale, i)
		}
		s.release(p.intermediate)
		p.intermediate, p.hasIntermediate = nil, 0
		p.stale |= p.dirty
		p.dirty = 0
	}
	c.dirty = c.dirty[:0]
	if c.sizeDirty && c.size > c.durableSize && c.minSize >= c.durableSize {
		c.sizeStale, c.rewrittenTo = true, 0
	}
}

// readPages copies a range of the file into b: the cached version of each
// sector, or the durable one.
func readPages(c *content, offset int64, b []byte, size int64, durable bool) int {
	if offset >= size {
		return 0
	}
	n := int(min(int64(len(b)), size-offset))
	for done := 0; done < n; {
		at := offset + int64(done)
		from, to, source := int(at%pageSize), pageSize, (*block)(nil)
		if i := int(at / pageSize); i < len(c.pages) {
			p := &c.pages[i]
			source = p.cache
			if j := from / sectorSize; durable && p.dirty|p.stale != 0 {
				to = (j + 1) * sectorSize
				if (p.dirty|p.stale)>>j&1 != 0 {
					source = p.durable
				}
			}
		}
		done += copy(b[done:n], cmp.Or(source, zeroBlock).data[from:to])
	}
	return n
}

// certainSize returns the least size that a power loss can leave.
func (c *content) certainSize() int64 {
	if !c.sizeDirty {
		return c.size
	}
	return min(c.durableSize, c.minSize, c.size)
}

// readDurable reads the durable version of the file. For a dirty sector a power
// loss can also leave another version (see certain).
func (c *content) readDurable(offset int64, b []byte) int {
	return readPages(c, offset, b, c.certainSize(), true)
}

// certain reports whether every power loss leaves the range as the cache has
// it.
func (c *content) certain(from, to int64) bool {
	if to > c.certainSize() {
		return false
	}
	for at := from; at < to; {
		end := min(to, (at/pageSize+1)*pageSize)
		if i := int(at / pageSize); i < len(c.pages) {
			p := &c.pages[i]
			if (p.dirty|p.stale)&sectorMask(int(at%pageSize), int(end-1)%pageSize+1) != 0 {
				return false
			}
		}
		at = end
	}
	return true
}

// How a power loss treats a file's dirty sectors.
const (
	lossNone = iota
	lossAll
	lossPages
	lossSectors
)

// powerLoss decides at random what remains of a file.
func (s *pageStore) powerLoss(c *content, r *prng.Rand) {
	mode := r.Weighted(2, 3, 2, 3)
	if s.torn {
		mode = lossSectors
	}
	cut := c.sizeDirty && c.minSize < c.durableSize && mode != lossAll && (mode == lossNone || r.Bool(500))
	size := c.sizeAfterLoss(mode, cut, r)
	for _, list := range [2][]int32{c.dirty, c.stale} {
		for _, i := range list {
			if int(i) < len(c.pages) && c.pages[i].dirty|c.pages[i].stale != 0 {
				s.losePage(c, int(i), mode, cut, r)
			}
		}
	}
	s.endAt(c, size)
}

// endAt gives a file the size that a power loss has left. All of it is durable.
func (s *pageStore) endAt(c *content, size int64) {
	c.dirty, c.stale = c.dirty[:0], c.stale[:0]
	c.size, c.durableSize, c.minSize, c.sizeDirty, c.sizeStale = size, size, size, false, false
	c.trim(false)
	if from, i := int(size%pageSize), int(size/pageSize); from != 0 && i < len(c.pages) {
		if p := &c.pages[i]; p.cache != nil && p.cache != zeroBlock {
			p.cache = s.writable(p.cache)
			clear(p.cache.data[from:])
		}
	}
	c.allocated = 0
	for i := range c.pages {
		if c.pages[i].cache != nil {
			c.allocated++
		}
	}
}

// sizeAfterLoss draws the size of a file: the durable one, the last one, or one
// between. With cut, a truncation that was not durable has happened.
func (c *content) sizeAfterLoss(mode int, cut bool, r *prng.Rand) int64 {
	if !c.sizeDirty {
		return c.size
	}
	low, high := c.sizeRange(cut)
	switch {
	case mode == lossNone:
		return c.size
	case mode == lossAll:
		return c.durableSize
	case r.Bool(300):
		return low
	case r.Bool(500):
		return high
	}
	return r.Range(low, high)
}

// sizeRange bounds the size of a file after a power loss.
func (c *content) sizeRange(cut bool) (low, high int64) {
	if cut {
		return c.minSize, c.size
	}
	return c.durableSize, max(c.durableSize, c.size)
}

// losePage draws a version for each sector of a page that is not durable.
func (s *pageStore) losePage(c *content, i int, mode int, cut bool, r *prng.Rand) {
	p := &c.pages[i]
	keepPage := mode == lossNone || mode == lossPages && r.Bool(500)
	var cache *block
	for j := range sectorsPerPage {
		bit := uint8(1) << j
		if (p.dirty|p.stale)&bit == 0 {
			continue
		}
		keep := keepPage || mode == lossSectors && r.Bool(500)
		if p.stale&bit != 0 {
			keep = r.Bool(200)
		}
		if keep {
			continue
		}
		if cache == nil {
			cache = s.writable(p.cache)
			p.cache = cache
		}
		dst := sector(cache, j)
		if p.hasIntermediate&bit != 0 && r.Bool(500) {
			copy(dst, sector(p.intermediate, j))
			continue
		}
		copy(dst, sector(p.durable, j))
		if beyond := c.minSize - (int64(i)*pageSize + int64(j)*sectorSize); cut && beyond < sectorSize {
			clear(dst[max(0, beyond):])
		}
	}
	s.forgetVersions(p)
}

// forgetVersions makes the cached version of a page its only one.
func (s *pageStore) forgetVersions(p *page) {
	s.release(p.intermediate)
	s.release(p.durable)
	p.durable, p.intermediate, p.dirty, p.stale, p.hasIntermediate = nil, nil, 0, 0, 0
}
