package simdisk

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/disk"
)

// Chooser answers one question about a power loss with 0 to n-1. The answer 0
// keeps what the cache has, and n-1 what is durable. Later questions depend on
// earlier answers: none is asked about a file whose name is lost.
type Chooser func(n int) int

// LosePowerAs is Crash with a PowerLoss in which nothing is random. No request
// under way is executed, and choose decides about all that is not durable.
func (d *Disk) LosePowerAs(choose Chooser) {
	d.queues = [disk.LaneRead]orderedQueue{}
	d.endProcess()
	if t := d.tree; !t.rootDurable && choose(2) == 1 {
		d.loseRoot()
	} else {
		t.rootDurable = true
		t.commit(func(int) bool { return choose(2) == 0 })
		d.remountRoot(func(c *content) { d.pages.loseAs(c, choose) })
	}
	d.observe(Effect{What: "power loss"})
}

// loseAs chooses the size of a file, and a version of each sector below it.
func (s *pageStore) loseAs(c *content, choose Chooser) {
	cut := c.sizeDirty && c.minSize < c.durableSize && choose(2) == 0
	sizes := c.sizesAfterLoss(cut)
	size := sizes[choose(len(sizes))]
	for i := range c.pages {
		p := &c.pages[i]
		for j := range sectorsPerPage {
			at := int64(i)*pageSize + int64(j)*sectorSize
			if (p.dirty|p.stale)>>j&1 == 0 || at >= size {
				continue
			}
			durable := slices.Clone(sector(p.durable, j))
			if cut {
				clear(durable[min(max(0, c.minSize-at), sectorSize):])
			}
			versions := [][]byte{sector(p.cache, j), durable}
			if p.hasIntermediate>>j&1 != 0 {
				versions = slices.Insert(versions, 1, sector(p.intermediate, j))
			}
			versions = slices.CompactFunc(versions, bytes.Equal)
			if v := choose(len(versions)); v > 0 {
				p.cache = s.writable(p.cache)
				copy(sector(p.cache, j), versions[v])
			}
		}
		s.forgetVersions(p)
	}
	s.endAt(c, size)
}

// sizesAfterLoss returns the sizes to choose from, the largest first: the last
// one, the durable one, and the ends of the sectors between. In a page that was
// only zeroed, only the last sector is a candidate for the file's end.
func (c *content) sizesAfterLoss(cut bool) []int64 {
	if !c.sizeDirty {
		return []int64{c.size}
	}
	low, high := c.sizeRange(cut)
	sizes := []int64{high}
	for at := (high - 1) / sectorSize * sectorSize; at > low; at -= sectorSize {
		if i := int(at / pageSize); at%pageSize == 0 || i < len(c.pages) && c.pages[i].cache != zeroBlock {
			sizes = append(sizes, at)
		}
	}
	return slices.Compact(append(sizes, low))
}
