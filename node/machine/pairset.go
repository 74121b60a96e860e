package machine

import (
	"iter"
	"math/bits"
	"slices"
)

// keyValue is a pair. Pairs are ordered by key, and then by value.
type keyValue struct{ key, value uint64 }

func (a keyValue) less(b keyValue) bool { return a.key < b.key || a.key == b.key && a.value < b.value }

// lessBit is less as 1 or 0: the borrow of a subtraction.
func (a keyValue) lessBit(b keyValue) int {
	_, borrow := bits.Sub64(a.value, b.value, 0)
	_, borrow = bits.Sub64(a.key, b.key, borrow)
	return int(borrow)
}

// blockMax is the most pairs of a block.
const blockMax = 256

// frontMax is how many pairs a search reads from the front: a cache line.
const frontMax = 4

// pairSet is an ordered set: a B-tree of two levels. A change moves a part of
// one block, and now and then the list of blocks. The blocks have no pointers,
// and a set is freed by forgetting it. The zero value is empty.
//
// Invariants:
//
//  1. No block is empty, and the pairs rise through all blocks.
//  2. A block that is frozen is copied before it changes.
type pairSet struct {
	blocks []pairBlock
	count  int
}

type pairBlock struct {
	pairs  []keyValue
	frozen bool
}

func (b *pairBlock) last() keyValue { return b.pairs[len(b.pairs)-1] }

// search returns the place of the first pair that is not less than p. If there
// is none, block is the number of blocks.
func (s *pairSet) search(p keyValue) (block, at int) {
	// Most sets are used as queues, so look at both ends first.
	last := len(s.blocks) - 1
	if last < 0 {
		return 0, 0
	}
	for at, front := range s.blocks[0].pairs[:min(frontMax, len(s.blocks[0].pairs))] {
		if !front.less(p) {
			return 0, at
		}
	}
	if s.blocks[last].last().less(p) {
		return last + 1, 0
	}
	if s.blocks[0].last().less(p) {
		for high := last; block < high; {
			if middle := (block + high) / 2; s.blocks[middle].last().less(p) {
				block = middle + 1
			} else {
				high = middle
			}
		}
	}

	// This has no branch for the processor to guess wrongly.
	pairs := s.blocks[block].pairs
	for n := len(pairs); n > 1; n -= n / 2 {
		at += n / 2 & -pairs[at+n/2-1].lessBit(p)
	}
	return block, at
}

// first returns the least pair of a set that is not empty.
func (s *pairSet) first() keyValue { return s.blocks[0].pairs[0] }

// ceiling returns the first pair that is not less than p.
func (s *pairSet) ceiling(p keyValue) (keyValue, bool) {
	block, at := s.search(p)
	if block == len(s.blocks) {
		return keyValue{}, false
	}
	return s.blocks[block].pairs[at], true
}

// below returns the last pair that is less than p.
func (s *pairSet) below(p keyValue) (keyValue, bool) {
	switch block, at := s.search(p); {
	case at > 0:
		return s.blocks[block].pairs[at-1], true
	case block > 0:
		return s.blocks[block-1].last(), true
	}
	return keyValue{}, false
}

// has reports whether a pair is in the set.
func (s *pairSet) has(p keyValue) bool {
	found, ok := s.ceiling(p)
	return ok && found == p
}

// from returns the pairs from a key on. The set must not change meanwhile.
func (s *pairSet) from(key uint64) iter.Seq[keyValue] {
	return func(yield func(keyValue) bool) {
		for block, at := s.search(keyValue{key: key}); block < len(s.blocks); block, at = block+1, 0 {
			for _, p := range s.blocks[block].pairs[at:] {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// countFrom returns how many pairs there are from a key on. It visits blocks,
// and no pairs.
func (s *pairSet) countFrom(key uint64) int {
	block, below := s.search(keyValue{key: key})
	for i := range block {
		below += len(s.blocks[i].pairs)
	}
	return s.count - below
}

// gap returns the lowest key from key on that no pair has. No key may be in the
// set twice. It visits blocks, and the pairs of one.
func (s *pairSet) gap(key uint64) uint64 {
	for block, at := s.search(keyValue{key: key}); block < len(s.blocks); block, at = block+1, 0 {
		rest := s.blocks[block].pairs[at:]
		if s.blocks[block].last().key-key >= uint64(len(rest)) {
			for ; rest[0].key == key; rest = rest[1:] {
				key++
			}
			break
		}
		key += uint64(len(rest))
	}
	return key
}

// change returns a block that is about to change.
func (s *pairSet) change(block int) *pairBlock {
	b := &s.blocks[block]
	if b.frozen {
		*b = pairBlock{pairs: slices.Clone(b.pairs)}
	}
	return b
}

// add adds a pair that is not in the set.
func (s *pairSet) add(p keyValue) {
	block, at := s.search(p)
	switch {
	case at == 0 && block > 0 && len(s.blocks[block-1].pairs) < blockMax:
		block, at = block-1, len(s.blocks[block-1].pairs)
	case len(s.blocks) == 0:
		s.blocks = append(s.blocks, pairBlock{})
	case block == len(s.blocks): // so pairs that come in order fill their blocks
		s.blocks = append(s.blocks, pairBlock{pairs: make([]keyValue, 0, blockMax)})
	case len(s.blocks[block].pairs) == blockMax:
		b := &s.blocks[block]
		upper := pairBlock{pairs: slices.Clone(b.pairs[blockMax/2:])}
		b.pairs = b.pairs[:blockMax/2]
		s.blocks = slices.Insert(s.blocks, block+1, upper)
		if at > blockMax/2 {
			block, at = block+1, at-blockMax/2
		}
	}
	b := s.change(block)
	b.pairs = slices.Insert(b.pairs, at, p)
	s.count++
}

// remove removes a pair, if it is in the set.
func (s *pairSet) remove(p keyValue) {
	block, at := s.search(p)
	if block == len(s.blocks) || s.blocks[block].pairs[at] != p {
		return
	}
	b := s.change(block)
	if at == 0 && block+1 < len(s.blocks) { // no pair is appended to it, so it needs no room
		b.pairs = b.pairs[1:]
	} else {
		b.pairs = slices.Delete(b.pairs, at, at+1)
	}
	s.count--
	switch {
	case len(b.pairs) == 0:
		s.removeBlock(block)
	case s.merge(block-1) || s.merge(block):
	case block > 0 && len(b.pairs) < cap(b.pairs)/3, len(b.pairs) < cap(b.pairs)/8: // the first one is often emptied soon
		b.pairs = slices.Clone(b.pairs)
	}
}

// cutTo removes the pairs up to a key, and returns them. It visits their
// blocks, and no pairs.
func (s *pairSet) cutTo(key uint64) []pairBlock {
	block, at := s.search(keyValue{key: key + 1})
	cut := slices.Clone(s.blocks[:block])
	clear(s.blocks[:block])
	s.blocks = s.blocks[block:]
	if at > 0 {
		b := &s.blocks[0]
		cut, b.pairs = append(cut, pairBlock{pairs: b.pairs[:at]}), b.pairs[at:]
	}
	for _, b := range cut {
		s.count -= len(b.pairs)
	}
	return cut
}

// replace replaces a pair of the set by one that has the same place in it.
func (s *pairSet) replace(old, p keyValue) {
	block, at := s.search(old)
	s.change(block).pairs[at] = p
}

// merge makes one block of a block and the next, if they are small. So the
// list of blocks shrinks with the set.
func (s *pairSet) merge(block int) bool {
	if block < 0 || block+1 == len(s.blocks) || len(s.blocks[block].pairs)+len(s.blocks[block+1].pairs) > blockMax/2 {
		return false
	}
	s.blocks[block] = pairBlock{pairs: slices.Concat(s.blocks[block].pairs, s.blocks[block+1].pairs)}
	s.removeBlock(block + 1)
	return true
}

func (s *pairSet) removeBlock(block int) {
	if s.blocks = slices.Delete(s.blocks, block, block+1); len(s.blocks) < cap(s.blocks)/4 {
		s.blocks = slices.Clone(s.blocks)
	}
}

// freeze returns the blocks as they are now. Later changes leave them alone.
func (s *pairSet) freeze() []pairBlock {
	for i := range s.blocks {
		s.blocks[i].frozen = true
	}
	return slices.Clone(s.blocks)
}
