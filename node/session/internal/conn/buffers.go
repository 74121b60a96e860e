package conn

// Capacities of new output buffers in bytes: for answers, and for messages.
const (
	bufferSmall = 512
	bufferLarge = 64 << 10
)

// Limits of the buffers that are kept, in bytes.
const (
	keptBufferBytesMax = 1 << 20  // of one
	keptBytesMax       = 16 << 20 // of all
)

// buffers lends output buffers to connections. A buffer that is sent at the end
// of a turn comes back in the next turn: by then the network has copied what it
// could not write.
//
// Invariant 1: keptBytes is the sum of the capacities in small and large.
type buffers struct {
	small     [][]byte
	large     [][]byte
	sent      [][]byte // in the last turn
	keptBytes int
}

// take returns a kept buffer of the list with room for n bytes, or nil.
func (b *buffers) take(list *[][]byte, n int) []byte {
	last := len(*list) - 1
	if last < 0 || cap((*list)[last]) < n {
		return nil
	}
	buf := (*list)[last]
	(*list)[last] = nil
	*list = (*list)[:last]
	b.keptBytes -= cap(buf)
	assert(b.keptBytes >= 0, "buffers invariant 1: less than nothing is kept")
	return buf
}

// put keeps a buffer for later, unless it is too large or enough are kept.
func (b *buffers) put(buf []byte) {
	if cap(buf) == 0 || cap(buf) > keptBufferBytesMax || b.keptBytes+cap(buf) > keptBytesMax {
		return
	}
	b.keptBytes += cap(buf)
	if cap(buf) < bufferLarge {
		b.small = append(b.small, buf[:0])
	} else {
		b.large = append(b.large, buf[:0])
	}
}

// lend notes a buffer that is sent in this turn.
func (b *buffers) lend(buf []byte) { b.sent = append(b.sent, buf) }

// reclaim returns the buffers of the last turn to the free lists.
func (b *buffers) reclaim() {
	for i, buf := range b.sent {
		b.sent[i] = nil
		b.put(buf)
	}
	b.sent = b.sent[:0]
}
