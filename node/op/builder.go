package op

import (
	"hash/crc32"
	"unsafe"
)

// Layout of a Builder's buffer. The journal fills in both prefixes, so that a
// batch is written from the very bytes that the ops were encoded into.
//
//	WritePrefix | (FramePrefix | header | body) x entries
const (
	WritePrefix = 64
	FramePrefix = 16
)

// pageSize is the alignment that direct I/O requires, in bytes.
const pageSize = 4096

// builderKeep is the largest buffer, in bytes, that a Builder keeps for reuse
// after Reset.
const builderKeep = 4 << 20

// Span is the byte range of one entry in a Builder's buffer. It includes the
// entry's frame prefix.
type Span struct{ Start, End int }

// Builder collects ops into entries in one page-aligned buffer.
//
// Invariants:
//
//  1. The body of every span but the last is complete. After Seal all are.
//  2. A body holds one op, or several with at most BatchBytesMax bytes in all.
//  3. The buffer's capacity is a multiple of the page size and its first byte
//     is page-aligned.
type Builder struct {
	buf    []byte
	spans  []Span
	counts []uint32
	sealed bool
}

// Add encodes o as the next op. It copies everything that o borrows.
func (b *Builder) Add(o *Op) {
	if b.sealed {
		panic("op: Add to a sealed builder")
	}
	n := o.Size()
	if len(b.buf) == 0 {
		b.grow(WritePrefix)
		b.buf = b.buf[:WritePrefix]
	}
	last := len(b.spans) - 1
	if last < 0 || len(b.buf)-b.spans[last].Start-FramePrefix-HeaderSize+n > BatchBytesMax {
		b.grow(FramePrefix + HeaderSize)
		start := len(b.buf)
		b.buf = b.buf[:start+FramePrefix+HeaderSize]
		b.spans = append(b.spans, Span{Start: start})
		b.counts = append(b.counts, 0)
		last++
	}
	b.grow(n)
	b.buf = o.Append(b.buf)
	b.counts[last]++
	b.spans[last].End = len(b.buf)
}

// AddRaw appends a complete entry, with its header, that another builder or a
// peer has made. Seal must not be called afterwards.
func (b *Builder) AddRaw(e *Entry) {
	if len(b.buf) == 0 {
		b.grow(WritePrefix)
		b.buf = b.buf[:WritePrefix]
	}
	n := FramePrefix + HeaderSize + len(e.Body)
	b.grow(n)
	start := len(b.buf)
	b.buf = b.buf[:start+FramePrefix]
	b.buf = append(append(b.buf, e.Raw[:HeaderSize]...), e.Body...)
	b.spans = append(b.spans, Span{start, len(b.buf)})
	b.counts = append(b.counts, e.Header.Ops)
	b.sealed = true
}

// grow makes room for n more bytes.
func (b *Builder) grow(n int) {
	need := len(b.buf) + n
	if need <= cap(b.buf) {
		return
	}
	size := max(need, 2*cap(b.buf))
	size = (size + pageSize - 1) / pageSize * pageSize
	raw := make([]byte, size+pageSize)
	off := int(-uintptr(unsafe.Pointer(unsafe.SliceData(raw))) & (pageSize - 1))
	b.buf = append(raw[off:off:off+size], b.buf...)
}

// Seal writes the headers of all entries. The first one gets the Number and
// PrevHash of first, and all of them get its Epoch, Commit and LogTime. Seal
// returns the last entry's number and hash.
func (b *Builder) Seal(first Header) (Number, Hash) {
	if b.sealed || len(b.spans) == 0 {
		panic("op: Seal of an empty or sealed builder")
	}
	b.sealed = true
	h := first
	for i, s := range b.spans {
		body := b.buf[s.Start+FramePrefix+HeaderSize : s.End]
		h.Ops = b.counts[i]
		h.BodyLen = uint32(len(body))
		h.BodyCRC = crc32.Checksum(body, Castagnoli)
		raw := b.buf[s.Start+FramePrefix : s.Start+FramePrefix+HeaderSize]
		h.Put(raw)
		h.PrevHash = HashHeader(raw)
		h.Number++
	}
	return h.Number - 1, h.PrevHash
}

// Len returns the number of bytes in use, with the write prefix.
func (b *Builder) Len() int { return len(b.buf) }

// Spans returns where the entries lie, borrowed until the next Add or Reset.
func (b *Builder) Spans() []Span { return b.spans }

// Bytes returns the used part of the buffer, so that the journal can fill in
// the prefixes. Padded returns it in the form for writing.
func (b *Builder) Bytes() []byte { return b.buf }

// Padded fills the buffer with zeros up to a page boundary and returns it
// whole.
func (b *Builder) Padded() []byte {
	n := (len(b.buf) + pageSize - 1) / pageSize * pageSize
	clear(b.buf[len(b.buf):n])
	return b.buf[:n]
}

// Entry returns entry i of a sealed builder, borrowed until Reset.
func (b *Builder) Entry(i int) Entry {
	s := b.spans[i]
	raw := b.buf[s.Start+FramePrefix : s.Start+FramePrefix+HeaderSize]
	h, err := DecodeHeader(raw)
	if err != nil {
		panic("op: an entry of a builder does not decode")
	}
	return Entry{Header: h, Raw: raw, Body: b.buf[s.Start+FramePrefix+HeaderSize : s.End]}
}

// EntryBytes returns header and body of entry i of a sealed builder, borrowed
// until Reset.
func (b *Builder) EntryBytes(i int) []byte {
	s := b.spans[i]
	return b.buf[s.Start+FramePrefix : s.End]
}

// Cut drops the entries from i on.
func (b *Builder) Cut(i int) {
	b.buf = b.buf[:b.spans[i].Start]
	b.spans, b.counts = b.spans[:i], b.counts[:i]
}

// EachOp decodes the ops one after another into o and calls f after each.
func (b *Builder) EachOp(o *Op, f func()) {
	for i, s := range b.spans {
		body := b.buf[s.Start+FramePrefix+HeaderSize : s.End]
		for range b.counts[i] {
			var err error
			if body, err = o.Decode(body); err != nil {
				panic("op: an op of a builder does not decode")
			}
			f()
		}
	}
}

// Entries returns the number of entries.
func (b *Builder) Entries() int { return len(b.spans) }

// Reset empties the builder and keeps its memory, unless it grew large.
func (b *Builder) Reset() {
	if cap(b.buf) > builderKeep {
		b.buf = nil
	}
	b.buf, b.spans, b.counts, b.sealed = b.buf[:0], b.spans[:0], b.counts[:0], false
}
