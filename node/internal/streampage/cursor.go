package streampage

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/node/internal/streams"
	"github.com/mortarmq/mortarmq/node/op"
)

// TextCursor refuses what ParseCursor cannot read.
const TextCursor = "this is no cursor of a stream: pass that of an event unchanged, or none for the start"

// Cursor is all that the broker knows of a reader. The zero value is the start.
type Cursor struct {
	tag      uint64           // see tagOf
	position streams.Position // the reader has all items before it
	chunks   uint64           // and so many chunks of the next one
	// began is where the stream ended at the first read, until the reader is
	// there. The resets before it concern no chunk that the reader has.
	began    streams.Position
	status   op.Sequence // the record of the last status that it has got
	endedJob op.Sequence // the job whose end it has just got, or 0

	budget toldBudget // only in the cursor of a page, and not in those of events
}

// toldBudget is the wait for a budget that a reader has got. The zero value is
// none, and is left out of a cursor's text.
type toldBudget struct {
	mark  uint64 // see markOf
	price uint64 // of the job, so that its record is read only once
}

const cursorFields = 6

// The low streamBits of a tag name the stream, and the others the lineage.
const streamBits = 35

// tagOf tells a stream from one with other chunks at the same positions, which
// a job has after a restore, a promotion, or a reset of its group.
func tagOf(src *Source, birth op.DeliveryID) uint64 {
	const goldenRatio = 0x9E3779B97F4A7C15
	stream := (uint64(src.Tag) ^ uint64(birth)) * goldenRatio >> (64 - streamBits)
	return uint64(src.LineageSalt)<<streamBits | stream
}

func (c *Cursor) hasLineageOf(src *Source) bool {
	return c.tag>>streamBits == tagOf(src, 0)>>streamBits
}

func (c *Cursor) isAtStart() bool { return c.position == 0 && c.chunks == 0 }

func (c *Cursor) moveTo(p streams.Position) {
	c.position, c.chunks = p, 0
	if p >= c.began { // so readers that have caught up have the same cursor
		c.began = 0
	}
}

func (c *Cursor) appendText(b []byte) []byte {
	raw := make([]byte, 0, cursorFields*binary.MaxVarintLen64)
	for _, n := range [cursorFields]uint64{c.tag, uint64(c.position), c.chunks, uint64(c.began), uint64(c.status), uint64(c.endedJob)} {
		raw = binary.AppendUvarint(raw, n)
	}
	if c.budget != (toldBudget{}) {
		raw = binary.AppendUvarint(binary.AppendUvarint(raw, c.budget.mark), c.budget.price)
	}
	// The letter keeps it from looking like a flag on a command line.
	return base64.RawURLEncoding.AppendEncode(append(b, 'c'), raw)
}

// ParseCursor reads the cursor of an event or a page. No text is the start.
func ParseCursor(text []byte) (Cursor, bool) {
	if len(text) == 0 {
		return Cursor{}, true
	}
	raw, err := base64.RawURLEncoding.AppendDecode(nil, text[1:])
	var n [cursorFields]uint64
	rest, ok := streams.CutVarints(raw, n[:])
	var budget [2]uint64
	if len(rest) > 0 {
		rest, ok = streams.CutVarints(rest, budget[:])
	}
	c := Cursor{n[0], streams.Position(n[1]), n[2], streams.Position(n[3]), op.Sequence(n[4]), op.Sequence(n[5]), toldBudget{budget[0], budget[1]}}
	return c, text[0] == 'c' && err == nil && ok && len(rest) == 0
}
