package sqs

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
)

// A message of SQS is stored with its body as the value, its group as the key,
// a header for each attribute, and these (sqs.md, "Messages").
const (
	ownPrefix = "sqs-"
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

// sequenceNumber has 20 digits, as on AWS, so it also sorts as text.
func sequenceNumber(sequence uint64) string { return strconv.FormatUint(1e19+sequence, 10) }
