package op

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/wire"
)

// An op with headers or a text has them behind its layout, as a length of two
// bytes and that many bytes (formats.md, "Ops"). Other ops stay as they were.
const (
	flagTail    uint8 = 1 << 7 // in the encoding alone, not in Op.Flags
	tailLenSize       = 2
	textMax           = wire.MaxJobError // below version 5: wire.MaxNackText
)

// tail returns the field that is the tail of o, or nil if its kind has none.
func (o *Op) tail() *[]byte {
	switch o.Kind {
	case KindPublish, KindDeadLetter, KindRedrive, KindMove:
		return &o.Headers
	case KindNack:
		return &o.Text
	}
	return nil
}

// HasTail reports whether o has headers or a text.
func (o *Op) HasTail() bool { return len(o.Headers)+len(o.Text) > 0 }

// ContentSize returns the bytes of key, headers and value.
func (o *Op) ContentSize() int { return len(o.Key) + len(o.Headers) + len(o.Value) }

// sizeWithTail is Size without the extension.
func (o *Op) sizeWithTail() int {
	if o.HasTail() {
		return o.layoutSize() + tailLenSize + len(*o.tail())
	}
	return o.layoutSize()
}

// appendWithTail is Append without the extension.
func (o *Op) appendWithTail(b []byte) []byte {
	start := len(b)
	if b = o.appendLayout(b); !o.HasTail() {
		return b
	}
	b[start+1] |= flagTail
	tail := *o.tail()
	return append(binary.BigEndian.AppendUint16(b, uint16(len(tail))), tail...)
}

// decodeWithTail is Decode without the extension.
func (o *Op) decodeWithTail(b []byte) ([]byte, error) {
	rest, err := o.decodeLayout(b)
	if err != nil || b[1]&flagTail == 0 {
		return rest, err
	}
	tail := o.tail()
	if tail == nil || len(rest) < tailLenSize {
		return nil, errOp
	}
	n, rest := int(binary.BigEndian.Uint16(rest)), rest[tailLenSize:]
	if n == 0 || n > len(rest) || o.Kind == KindNack && n > textMax {
		return nil, errOp
	}
	*tail = rest[:n:n]
	return rest[n:], nil
}
