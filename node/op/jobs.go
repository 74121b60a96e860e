package op

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/wire"
)

// JobsMax bounds the jobs that one Cancel or Retry names.
const JobsMax = 256

const jobSize = 8

// NewJobsOp returns a Cancel or a Retry without jobs. It affects only those
// that are in the given state when it is applied.
func NewJobsOp(kind Kind, topic TopicID, group GroupID, p PartitionID, only wire.JobState) Op {
	return Op{Kind: kind, Topic: topic, Group: group, Partition: p, Cause: uint8(only)}
}

// OnlyState returns the state that a Cancel or a Retry selects.
func (o *Op) OnlyState() wire.JobState { return wire.JobState(o.Cause) }

// AppendJob adds a job to a Cancel or a Retry.
func (o *Op) AppendJob(s Sequence) { o.Name = binary.BigEndian.AppendUint64(o.Name, uint64(s)) }

// Jobs returns how many jobs a Cancel or a Retry names.
func (o *Op) Jobs() int { return len(o.Name) / jobSize }

// JobAt returns job i, below o.Jobs().
func (o *Op) JobAt(i int) Sequence { return Sequence(binary.BigEndian.Uint64(o.Name[i*jobSize:])) }

// hasValidJobs reports whether a Cancel or a Retry can have been encoded.
func (o *Op) hasValidJobs() bool {
	return len(o.Name)%jobSize == 0 && o.Jobs() <= JobsMax && !o.OnlyState().Ended()
}

// Origin is the job that a dead letter was made of. A Redrive or a Move has it,
// so that the job can name its successor. It comes from the dead letter's
// record, and Apply checks it. The zero value names none.
//
//	offset size field
//	     0    2 group
//	     2    2 partition
//	     4    8 sequence, not 0
type Origin struct {
	Group     GroupID
	Partition PartitionID
	Sequence  Sequence
}

const originSize = 12

func (x Origin) append(b []byte) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint16(be.AppendUint16(b, uint16(x.Group)), uint16(x.Partition)), uint64(x.Sequence))
}

// decode reports whether b is an Origin.
func (x *Origin) decode(b []byte) bool {
	if len(b) != originSize {
		return false
	}
	be := binary.BigEndian
	*x = Origin{GroupID(be.Uint16(b)), PartitionID(be.Uint16(b[2:])), Sequence(be.Uint64(b[4:]))}
	return x.Sequence != 0
}
