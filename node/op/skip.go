package op

import "encoding/binary"

// KeptMax bounds the messages that one Skip keeps.
const KeptMax = 512

// Sizes in bytes of a Skip without its kept sequences, and of one of these.
const (
	skipFixed = 32
	keptSize  = 8
)

// AppendKept adds a sequence to those that a Skip keeps. They must rise.
func (o *Op) AppendKept(s Sequence) { o.Name = binary.BigEndian.AppendUint64(o.Name, uint64(s)) }

// Kept returns how many messages a Skip keeps.
func (o *Op) Kept() int { return len(o.Name) / keptSize }

// KeptAt returns kept sequence i, below o.Kept().
func (o *Op) KeptAt(i int) Sequence { return Sequence(binary.BigEndian.Uint64(o.Name[i*keptSize:])) }

func (o *Op) appendSkip(b []byte) []byte {
	be := binary.BigEndian
	b = be.AppendUint16(b, uint16(o.Group))
	b = be.AppendUint16(b, uint16(o.Partition))
	b = be.AppendUint16(b, uint16(o.Kept()))
	b = be.AppendUint64(b, uint64(o.Sequence))
	b = be.AppendUint64(b, uint64(o.Cut))
	b = be.AppendUint64(b, uint64(o.Ownership))
	return append(b, o.Name...)
}

func (o *Op) decodeSkip(b []byte) ([]byte, error) {
	if len(b) < skipFixed {
		return nil, errOp
	}
	be := binary.BigEndian
	o.Group = GroupID(be.Uint16(b[2:]))
	o.Partition = PartitionID(be.Uint16(b[4:]))
	size := int(be.Uint16(b[6:])) * keptSize
	o.Sequence = Sequence(be.Uint64(b[8:]))
	o.Cut = Sequence(be.Uint64(b[16:]))
	o.Ownership = OwnershipEpoch(be.Uint64(b[24:]))
	b = b[skipFixed:]
	if size > KeptMax*keptSize || size > len(b) {
		return nil, errOp
	}
	o.Name = b[:size:size]
	return b[size:], nil
}
