// Package sqsid computes the MessageId of SQS. The gateway answers with it, and
// the admin port searches by it. It is a hash, so it does not tell where its
// message is.
package sqsid

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/mortarmq/mortarmq/wire"
)

// HeaderSeed makes the MessageId, together with the first position of the
// message. So a repeated send gets the same id, and a later message with the
// same deduplication id another.
const HeaderSeed = "sqs-seed"

// New returns the MessageId of the message that was first stored at a position.
func New(seed string, partition uint16, sequence uint64) string {
	b := append(make([]byte, 0, 64), seed...)
	b = binary.BigEndian.AppendUint16(b, partition)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(b, sequence))
	return UUID(binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:]))
}

// Of returns the MessageId of a stored message, which may have been moved to a
// dead-letter queue. header returns the value of one of its headers, or "".
func Of(topic string, partition uint16, sequence, producer uint64, header func(name string) string) string {
	if origin := header(wire.HeaderSequence); origin != "" {
		// If another producer has set these to nonsense, any number will do.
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

// UUID returns 122 of the bits as a UUID of version 4.
func UUID(high, low uint64) string {
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:], high&^0xF000|0x4000)
	binary.BigEndian.PutUint64(raw[8:], low>>2|1<<63)
	text := make([]byte, 0, 36)
	for i := range raw {
		if i == 4 || i == 6 || i == 8 || i == 10 {
			text = append(text, '-')
		}
		text = hex.AppendEncode(text, raw[i:i+1])
	}
	return string(text)
}
