// Package sqsid computes the MessageId of SQS. The gateway returns it to
// clients, and the admin port searches by it. It is a hash, so a message's
// position cannot be derived from it.
package sqsid

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"uuid"

	"github.com/mortarmq/mortarmq/wire"
)

// HeaderSeed is the header whose value is hashed with a message's original
// partition and sequence to give its MessageId. So a deduplicated retry of a
// send gets the same id, but a later message with the same deduplication id
// gets a different one.
const HeaderSeed = "sqs-seed"

// New returns the MessageId of the message that was first stored at a position.
func New(seed string, partition uint16, sequence uint64) string {
	b := append(make([]byte, 0, 64), seed...)
	b = binary.BigEndian.AppendUint16(b, partition)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(b, sequence))
	id := uuid.UUID(sum[:16])
	id[6] = id[6]&0x0F | 0x40                                                    // version 4
	binary.BigEndian.PutUint64(id[8:], binary.BigEndian.Uint64(id[8:])>>2|1<<63) // the variant
	return id.String()
}

// Of returns the MessageId of a stored message, which may have been moved to a
// dead-letter queue. header returns the value of one of its headers, or "".
func Of(topic string, partition uint16, sequence, producer uint64, header func(name string) string) string {
	if origin := header(wire.HeaderSequence); origin != "" {
		// Parse errors are ignored. If another producer has put invalid values
		// into these headers, any id is acceptable.
		p, _ := strconv.ParseUint(header(wire.HeaderPartition), 10, 16)
		partition = uint16(p)
		sequence, _ = strconv.ParseUint(origin, 10, 64)
		topic = header(wire.HeaderTopic)
	}
	seed := header(HeaderSeed)
	if seed == "" {
		seed = fmt.Sprint(producer, " ", topic)
	}
	return New(seed, partition, sequence)
}
