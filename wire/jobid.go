package wire

import (
	"encoding/base32"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
)

// JobTag tells a topic from every other one: from those that had its name or id
// before, and from those of other clusters. It is never 0. In the id of a job
// its lower half also tells apart the histories of that topic.
type JobTag uint64

const jobTagSize = 8

// MakeJobTag returns the tag of a topic. cluster is the ClusterTag, and serial
// tells apart the topics that have had one id.
func MakeJobTag(cluster uint64, topic uint16, serial uint64) JobTag {
	// An odd factor keeps different topics apart, and makes their tags look
	// different from the first letter on.
	const spread = 0x9E3779B97F4A7C15
	return JobTag((cluster+(serial<<16|uint64(topic))*spread)<<1 | 1)
}

var errJobTag = malformed("the frame ends before the job_tag that its flags announce")

// decodeTail reads a tag at the front of p, and returns the rest.
func (t *JobTag) decodeTail(p []byte) ([]byte, error) {
	if len(p) < jobTagSize {
		return nil, errJobTag
	}
	*t = JobTag(be.Uint64(p))
	return p[jobTagSize:], nil
}

// JobID names a job by the place of its record, so a lookup needs no index. It
// is the same in all shared groups of the topic. The zero value names none.
type JobID struct {
	Tag       JobTag
	Partition uint16
	Sequence  uint64
}

// As text, a job id is the letter j and base32 of tag, partition and sequence
// as varints, and 16 bits of their CRC-32.
const (
	jobPrefix    = "j"
	jobCheckSize = 2
	jobBytesMax  = jobTagSize + binary.MaxVarintLen16 + binary.MaxVarintLen64 + jobCheckSize
)

var jobEncoding = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// ErrJobID is the error of ParseJobID.
var ErrJobID = errors.New("this is no job id: pass the one that came with the publish or the delivery, unchanged")

// String returns the id as lower-case letters and digits, or "" if it lacks its
// tag or its sequence.
func (id JobID) String() string {
	if id.Tag == 0 || id.Sequence == 0 {
		return ""
	}
	b := be.AppendUint64(make([]byte, 0, jobBytesMax), uint64(id.Tag))
	b = binary.AppendUvarint(b, uint64(id.Partition))
	b = binary.AppendUvarint(b, id.Sequence)
	b = be.AppendUint16(b, uint16(crc32.ChecksumIEEE(b)))
	text := append(make([]byte, 0, 2*jobBytesMax), jobPrefix...) // on the stack
	return string(jobEncoding.AppendEncode(text, b))
}

// ParseJobID reads what JobID.String returns.
func ParseJobID(text string) (JobID, error) {
	if len(text) > 2*jobBytesMax {
		return JobID{}, ErrJobID
	}
	b, err := jobEncoding.DecodeString(strings.TrimPrefix(text, jobPrefix))
	if err != nil || len(b) < jobTagSize {
		return JobID{}, ErrJobID
	}
	partition, n := binary.Uvarint(b[jobTagSize:])
	sequence, _ := binary.Uvarint(b[jobTagSize+max(n, 0):])

	// Writing it again checks the rest: prefix, ranges, checksum and length.
	id := JobID{JobTag(be.Uint64(b)), uint16(partition), sequence}
	if id.String() != text {
		return JobID{}, ErrJobID
	}
	return id, nil
}
