//go:build nextformat

package op

import "encoding/binary"

// layoutJoinNext is a second layout of KindJoin, for tests alone. It proves
// that an existing kind can get a new layout, and shows how: the layout has a
// number of its own, Append writes it unless the op is Older, and Decode reads
// it and the first one into the same Op.
//
//	offset size field
//	     0    1 number: 255
//	     1    1 flags
//	     2    4 length of the whole op
//	     6      as in the first layout from offset 2 on
const layoutJoinNext = 255

// joinLengthBytes is the size of the field that the first layout does not have.
const joinLengthBytes = 4

func (o *Op) nextSize() (n int, ok bool) {
	return joinLengthBytes + namedFixed + len(o.Name), o.Kind == KindJoin && !o.Older
}

func (o *Op) appendNext(b []byte) (out []byte, ok bool) {
	if o.Kind != KindJoin || o.Older {
		return b, false
	}
	b = append(b, layoutJoinNext, o.Flags)
	b = binary.BigEndian.AppendUint32(b, uint32(o.Size()))
	return o.appendNamed(b), true
}

func (o *Op) decodeNext(b []byte) (rest []byte, ok bool, err error) {
	if b[0] != layoutJoinNext {
		return nil, false, nil
	}
	*o = Op{Kind: KindJoin, Flags: b[1]}
	if o.Flags >= flagsEnd || len(b) < joinLengthBytes+namedFixed {
		return nil, true, errOp
	}
	length := binary.BigEndian.Uint32(b[2:])
	rest, err = o.decodeNamed(b[joinLengthBytes:])
	if err == nil && int(length) != len(b)-len(rest) {
		err = errOp
	}
	return rest, true, err
}
