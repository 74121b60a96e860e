package container

import (
	"iter"
	"math/bits"
	"slices"
)

// Pair is an element of a PairSet. Pairs are ordered by key, and then by value.
// It is an unnamed struct, so that go vet accepts Pair{k, v} in other packages.
type Pair = struct{ Key, Value uint64 }

func less(a, b Pair) bool { return a.Key < b.Key || a.Key == b.Key && a.Value < b.Value }

// lessBit is less as 1 or 0: the borrow of a subtraction.
func lessBit(a, b Pair) int {
	_, borrow := bits.Sub64(a.Value, b.Value, 0)
	_, borrow = bits.Sub64(a.Key, b.Key, borrow)
	return int(borrow)
}

// BlockMax is the most pairs of a block.
const BlockMax = 256

// frontMax is how many pairs a search reads from the front: a cache line.
const frontMax = 4

// PairSet is an ordered set: a B-tree of two levels. A change moves a part of
// one block, and now and then the list of blocks. The blocks have no pointers,
// and a set is freed by forgetting it. The zero value is empty.
//
// Invariants:
//
//  1. No block is empty, and the pairs rise through all blocks.
//  2. A block that is frozen is copied before it changes.
type PairSet struct {
	blocks []PairBlock
	count  int
}

// PairBlock is consecutive pairs of a set.
type PairBlock struct {
	Pairs  []Pair
	frozen bool
}

// Last returns the greatest pair of a block.
func (b *PairBlock) Last() Pair { return b.Pairs[len(b.Pairs)-1] }

// Len returns the number of pairs.
func (s *PairSet) Len() int { return s.count }

// Blocks returns the blocks, borrowed until the set changes.
func (s *PairSet) Blocks() []PairBlock { return s.blocks }

// search returns the place of the first pair that is not less than p. If there
// is none, block is the number of blocks.
func (s *PairSet) search(p Pair) (block, at int) {
	// Most sets are used as queues, so look at both ends first.
	last := len(s.blocks) - 1
	if last < 0 {
		return 0, 0
	}
	for at, front := range s.blocks[0].Pairs[:min(frontMax, len(s.blocks[0].Pairs))] {
		if !less(front, p) {
			return 0, at
		}
	}
	if less(s.blocks[last].Last(), p) {
		return last + 1, 0
	}
	if less(s.blocks[0].Last(), p) {
		for high := last; block < high; {
			if middle := (block + high) / 2; less(s.blocks[middle].Last(), p) {
				block = middle + 1
			} else {
				high = middle
			}
		}
	}

	// This has no branch for the processor to guess wrongly.
	pairs := s.blocks[block].Pairs
	for n := len(pairs); n > 1; n -= n / 2 {
		at += n / 2 & -lessBit(pairs[at+n/2-1], p)
	}
	return block, at
}

// First returns the least pair of a set that is not empty.
func (s *PairSet) First() Pair { return s.blocks[0].Pairs[0] }

// Ceiling returns the first pair that is not less than p.
func (s *PairSet) Ceiling(p Pair) (Pair, bool) {
	block, at := s.search(p)
	if block == len(s.blocks) {
		return Pair{}, false
	}
	return s.blocks[block].Pairs[at], true
}

// Below returns the last pair that is less than p.
func (s *PairSet) Below(p Pair) (Pair, bool) {
	switch block, at := s.search(p); {
	case at > 0:
		return s.blocks[block].Pairs[at-1], true
	case block > 0:
		return s.blocks[block-1].Last(), true
	}
	return Pair{}, false
}

// Has reports whether a pair is in the set.
func (s *PairSet) Has(p Pair) bool {
	found, ok := s.Ceiling(p)
	return ok && found == p
}

// From returns the pairs from a key on. The set must not change meanwhile.
func (s *PairSet) From(key uint64) iter.Seq[Pair] {
	return func(yield func(Pair) bool) {
		for block, at := s.search(Pair{Key: key}); block < len(s.blocks); block, at = block+1, 0 {
			for _, p := range s.blocks[block].Pairs[at:] {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// CountFrom returns how many pairs there are from a key on. It visits blocks,
// and no pairs.
func (s *PairSet) CountFrom(key uint64) int {
	block, below := s.search(Pair{Key: key})
	for i := range block {
		below += len(s.blocks[i].Pairs)
	}
	return s.count - below
}

// Gap returns the lowest key from key on that no pair has. No key may be in the
// set twice. It visits blocks, and the pairs of one.
func (s *PairSet) Gap(key uint64) uint64 {
	for block, at := s.search(Pair{Key: key}); block < len(s.blocks); block, at = block+1, 0 {
		rest := s.blocks[block].Pairs[at:]
		if s.blocks[block].Last().Key-key >= uint64(len(rest)) {
			for ; rest[0].Key == key; rest = rest[1:] {
				key++
			}
			break
		}
		key += uint64(len(rest))
	}
	return key
}

// change returns a block that is about to change.
func (s *PairSet) change(block int) *PairBlock {
	b := &s.blocks[block]
	if b.frozen {
		*b = PairBlock{Pairs: slices.Clone(b.Pairs)}
	}
	return b
}

// Add adds a pair that is not in the set.
func (s *PairSet) Add(p Pair) {
	block, at := s.search(p)
	switch {
	case at == 0 && block > 0 && len(s.blocks[block-1].Pairs) < BlockMax:
		block, at = block-1, len(s.blocks[block-1].Pairs)
	case len(s.blocks) == 0:
		s.blocks = append(s.blocks, PairBlock{})
	case block == len(s.blocks): // so pairs that come in order fill their blocks
		s.blocks = append(s.blocks, PairBlock{Pairs: make([]Pair, 0, BlockMax)})
	case len(s.blocks[block].Pairs) == BlockMax:
		b := &s.blocks[block]
		upper := PairBlock{Pairs: slices.Clone(b.Pairs[BlockMax/2:])}
		b.Pairs = b.Pairs[:BlockMax/2]
		s.blocks = slices.Insert(s.blocks, block+1, upper)
		if at > BlockMax/2 {
			block, at = block+1, at-BlockMax/2
		}
	}
	b := s.change(block)
	b.Pairs = slices.Insert(b.Pairs, at, p)
	s.count++
}

// Remove removes a pair, if it is in the set.
func (s *PairSet) Remove(p Pair) {
	block, at := s.search(p)
	if block == len(s.blocks) || s.blocks[block].Pairs[at] != p {
		return
	}
	b := s.change(block)
	if at == 0 && block+1 < len(s.blocks) { // no pair is appended to it, so it needs no room
		b.Pairs = b.Pairs[1:]
	} else {
		b.Pairs = slices.Delete(b.Pairs, at, at+1)
	}
	s.count--
	switch {
	case len(b.Pairs) == 0:
		s.removeBlock(block)
	case s.merge(block-1) || s.merge(block):
	case block > 0 && len(b.Pairs) < cap(b.Pairs)/3, len(b.Pairs) < cap(b.Pairs)/8: // the first one is often emptied soon
		b.Pairs = slices.Clone(b.Pairs)
	}
}

// CutTo removes the pairs up to a key, and returns them. It visits their
// blocks, and no pairs.
func (s *PairSet) CutTo(key uint64) []PairBlock {
	block, at := s.search(Pair{Key: key + 1})
	cut := slices.Clone(s.blocks[:block])
	clear(s.blocks[:block])
	s.blocks = s.blocks[block:]
	if at > 0 {
		b := &s.blocks[0]
		cut, b.Pairs = append(cut, PairBlock{Pairs: b.Pairs[:at]}), b.Pairs[at:]
	}
	for _, b := range cut {
		s.count -= len(b.Pairs)
	}
	return cut
}

// Replace replaces a pair of the set by one that has the same place in it.
func (s *PairSet) Replace(old, p Pair) {
	block, at := s.search(old)
	s.change(block).Pairs[at] = p
}

// merge makes one block of a block and the next, if they are small. So the
// list of blocks shrinks with the set.
func (s *PairSet) merge(block int) bool {
	if block < 0 || block+1 == len(s.blocks) || len(s.blocks[block].Pairs)+len(s.blocks[block+1].Pairs) > BlockMax/2 {
		return false
	}
	s.blocks[block] = PairBlock{Pairs: slices.Concat(s.blocks[block].Pairs, s.blocks[block+1].Pairs)}
	s.removeBlock(block + 1)
	return true
}

func (s *PairSet) removeBlock(block int) {
	if s.blocks = slices.Delete(s.blocks, block, block+1); len(s.blocks) < cap(s.blocks)/4 {
		s.blocks = slices.Clone(s.blocks)
	}
}

// Freeze returns the blocks as they are now. Later changes leave them alone.
func (s *PairSet) Freeze() []PairBlock {
	for i := range s.blocks {
		s.blocks[i].frozen = true
	}
	return slices.Clone(s.blocks)
}
