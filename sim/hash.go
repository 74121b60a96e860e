package sim

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/mortarmq/mortarmq/sim/prng"
)

// rollingHash is a 128-bit hash over every effect of a run. Two runs of one
// plan have the same hash after every effect.
type rollingHash struct {
	a, b    uint64
	effects uint64
	each    []uint64 // the hash after every effect, with keep
	keep    bool
}

// add adds an effect.
func (h *rollingHash) add(kind, at uint64, words []uint64) {
	h.mix(kind)
	h.mix(at)
	for _, w := range words {
		h.mix(w)
	}
	h.effects++
	if h.keep {
		h.each = append(h.each, h.a^h.b)
	}
}

func (h *rollingHash) mix(w uint64) {
	a, b := (h.a+w)*0x9e3779b97f4a7c15, (h.b^w)*0x9fb21c651e98df25
	h.a, h.b = a^a>>32, b^b>>29
}

// sum is a fast hash of bytes that are part of an effect. It is not the CRC
// that entries and packets carry: that one would cancel what it covers.
func sum(b []byte) uint64 { return uint64(crc32.ChecksumIEEE(b))<<32 | uint64(len(b)) }

// sumText is a fast hash of a name.
func sumText(s string) uint64 {
	h := uint64(len(s))
	for i := range len(s) {
		h = h*31 + uint64(s[i])
	}
	return h
}

// identity is a hash over all of a message's content. It names the message in a
// history.
func identity(key, value []byte) uint64 {
	h := uint64(14695981039346656037) // FNV-1a
	for _, c := range key {
		h = (h ^ uint64(c)) * 1099511628211
	}
	h = (h ^ 0x100) * 1099511628211
	for len(value) >= 8 {
		v := uint64(value[0]) | uint64(value[1])<<8 | uint64(value[2])<<16 | uint64(value[3])<<24 |
			uint64(value[4])<<32 | uint64(value[5])<<40 | uint64(value[6])<<48 | uint64(value[7])<<56
		h = (h ^ v) * 1099511628211
		h ^= h >> 32
		value = value[8:]
	}
	for _, c := range value {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return h ^ h>>29
}

// content returns the value of message n: its number, and then bytes that
// follow from it. No two messages have the same value.
func content(n uint64, size int) []byte {
	v := make([]byte, max(size, 8))
	prng.New(n).Fill(v)
	for i := range 8 {
		v[i] = byte(n >> (8 * i))
	}
	return v
}

// number returns the number of a message that content has made.
func number(value []byte) uint64 { return binary.LittleEndian.Uint64(value) }
