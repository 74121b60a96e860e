package op

import "encoding/binary"

// destinationSize is the size of the envelope of a Redrive with CauseElsewhere:
// topic 2, partition 2.
const destinationSize = 4

// SetDestination makes a Redrive append to a partition of another topic than
// its source.
func (o *Op) SetDestination(t TopicID, p PartitionID) {
	o.Cause = CauseElsewhere
	o.Envelope = binary.BigEndian.AppendUint32(nil, uint32(t)<<16|uint32(p))
}

// Destination returns the partition that a Redrive appends to.
func (o *Op) Destination() (TopicID, PartitionID) {
	if o.Cause != CauseElsewhere {
		return o.Topic - 1, o.Partition
	}
	return TopicID(binary.BigEndian.Uint16(o.Envelope)), PartitionID(binary.BigEndian.Uint16(o.Envelope[2:]))
}
