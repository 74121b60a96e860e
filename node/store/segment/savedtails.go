package segment

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
)

// savedPiece is the size at which a buffer of savedTails takes no further tail.
const savedPiece = 256 << 10

// savedTails is the encoded tails that a checkpoint has saved and not returned
// yet, in order. They may be all unwritten records. So they lie in many
// buffers: to grow a single one would copy it all, in one turn.
type savedTails struct {
	full container.FIFO[[]byte] // none is empty
	last []byte                 // follows them; tails are appended to it
	from int                    // the first buffer is returned up to here
}

func (t *savedTails) empty() bool { return t.full.Empty() && t.from == len(t.last) }

// add saves the tails that encode appends to a buffer.
func (t *savedTails) add(encode func([]byte) []byte) {
	if t.last = encode(t.last); len(t.last) >= savedPiece {
		t.full.Push(t.last)
		t.last = nil
	}
}

// take returns the oldest tail, which is borrowed until the next add.
func (t *savedTails) take() []byte {
	first := t.last
	if !t.full.Empty() {
		first = *t.full.First()
	}
	_, n, err := format.DecodeTail(first[t.from:])
	assert(err == nil, "a tail that was saved does not decode")
	tail := first[t.from : t.from+n]
	if t.from += n; t.from < len(first) {
		return tail
	}

	t.from = 0
	if t.full.Empty() {
		t.last = t.last[:0]
	} else {
		t.full.Pop()
	}
	return tail
}
