package sqs

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// A message of SQS is stored with its body as the value, its group as the key,
// a header for each attribute, and these (sqs.md, "Messages").
const (
	ownPrefix = "sqs-"
	// headerSeed makes the MessageId, together with the first position of the
	// message. So a repeated send gets the same id, and a later message with
	// the same deduplication id another.
	headerSeed = "sqs-seed"
	// headerSent is the time of the send. Unlike the record's time, it survives
	// the move to a dead-letter queue.
	headerSent    = "sqs-sent"
	headerDedupID = "sqs-deduplication-id"
	headerTrace   = "sqs-trace"
	// headerTypePrefix and an attribute's name give its type, unless that is
	// String.
	headerTypePrefix = "sqs-type-"
	// headerPacked says how many bytes of packed attributes precede the body.
	// That is for attributes that headers cannot hold.
	headerPacked = "sqs-packed"

	deadLetterPrefix = "dlq-"
)

// encodingAttribute marks a body that is base64 of a value that is no text.
const encodingAttribute = "mortarmq.encoding"

// priorityAttribute sets the priority of a message. It stays an attribute.
const priorityAttribute = "mortarmq.priority"

func reservedHeader(name string) bool {
	return strings.HasPrefix(name, ownPrefix) || strings.HasPrefix(name, deadLetterPrefix)
}

// addAttributes puts attributes into a message that has its body.
func addAttributes(m *client.Message, a attributes) {
	if len(a) == 0 {
		return
	}
	plain := slices.Clone(m.Headers)
	names := a.names()
	for _, name := range names {
		v := a[name]
		plain = append(plain, client.Header{Name: name, Value: v.content()})
		if v.DataType != typeString {
			plain = append(plain, client.Header{Name: headerTypePrefix + name, Value: v.DataType})
		}
	}
	if plain.Validate() == nil && !slices.ContainsFunc(names, reservedHeader) {
		m.Headers = plain
		return
	}
	packed := a.pack()
	m.Headers = append(m.Headers, client.Header{Name: headerPacked, Value: strconv.Itoa(len(packed))})
	m.Value = append(packed, m.Value...)
}

// splitMessage reverses addAttributes. It takes what other producers have
// published, too.
func splitMessage(value []byte, headers client.Headers) (body []byte, a attributes) {
	if text := headers.Get(headerPacked); text != "" {
		if n, err := strconv.Atoi(text); err == nil && n >= 0 && n <= len(value) {
			if a, ok := unpack(value[:n]); ok && a.check() == nil {
				return value[n:], a
			}
		}
	}
	for _, h := range headers {
		if _, repeated := a[h.Name]; repeated || reservedHeader(h.Name) || h.Value == "" || !validAttributeName(h.Name) {
			continue
		}
		v := makeValue(cmp.Or(headers.Get(headerTypePrefix+h.Name), typeString), h.Value)
		if v.check(h.Name) != nil {
			v = makeValue(typeBinary, h.Value)
		}
		if a == nil {
			a = attributes{}
		}
		a[h.Name] = v
	}
	return value, a
}

// textOf returns a body as SQS can carry it, and whether that is base64.
func textOf(body []byte) (text string, encoded bool) {
	if utf8.Valid(body) {
		return string(body), false
	}
	return base64.StdEncoding.EncodeToString(body), true
}

// messageID returns the MessageId of the message that was first stored at a
// position.
func messageID(seed string, partition uint16, sequence uint64) string {
	b := append(make([]byte, 0, 64), seed...)
	b = binary.BigEndian.AppendUint16(b, partition)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(b, sequence))
	return uuid(binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:]))
}

// deliveryID returns the MessageId of a delivery.
func deliveryID(topic string, d *client.Delivery, headers client.Headers) string {
	partition, sequence := d.Partition, d.Sequence
	if origin := headers.Get(wire.HeaderSequence); origin != "" {
		// If another producer has set these to nonsense, any number will do.
		p, _ := strconv.ParseUint(headers.Get(wire.HeaderPartition), 10, 16)
		partition = uint16(p)
		sequence, _ = strconv.ParseUint(origin, 10, 64)
		topic = headers.Get(wire.HeaderTopic)
	}
	seed := headers.Get(headerSeed)
	if seed == "" {
		seed = fmt.Sprint(d.ProducerID, " ", topic)
	}
	return messageID(seed, partition, sequence)
}

// uuid returns 122 of the bits as a UUID of version 4.
func uuid(high, low uint64) string {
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

// sequenceNumber has 20 digits, as on AWS, so it also sorts as text.
func sequenceNumber(sequence uint64) string { return strconv.FormatUint(1e19+sequence, 10) }
