package sqs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/sqsid"
)

const (
	tokenMax       = 128 // the most bytes in a MessageGroupId or a MessageDeduplicationId
	traceAttribute = "AWSTraceHeader"
	traceBytesMax  = 4096
)

// outgoing is a message in SendMessage or SendMessageBatch.
type outgoing struct {
	MessageBody  string
	DelaySeconds *int
	// These decoding limits are higher than the limits of SQS, so that an entry
	// with a few too many attributes fails alone instead of failing its whole
	// batch.
	MessageAttributes       attributes `max:"32"`
	MessageSystemAttributes attributes `max:"4"`
	MessageDeduplicationID  string     `json:"MessageDeduplicationId"`
	MessageGroupID          string     `json:"MessageGroupId"`
}

// sent is the result for one message of SendMessage or SendMessageBatch.
type sent struct {
	ID                           string `json:"Id,omitempty"`
	MessageID                    string `json:"MessageId"`
	MD5OfMessageBody             string
	MD5OfMessageAttributes       string `json:",omitempty"`
	MD5OfMessageSystemAttributes string `json:",omitempty"`
	SequenceNumber               string `json:",omitempty"`
}

func (o *outgoing) size() int { return len(o.MessageBody) + o.MessageAttributes.size() }

func (o *outgoing) check(q queue) error {
	switch limit := q.number("MaximumMessageSize"); {
	case o.MessageBody == "":
		return missingParameter("MessageBody")
	case o.size() > limit:
		return invalidValue.with("One or more parameters are invalid. Reason: Message must be shorter than %d bytes.", limit)
	case !validText(o.MessageBody):
		return invalidContents.with("The message has characters that SQS does not allow. " +
			"Allowed are #x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF.")
	}
	for name, v := range o.MessageSystemAttributes {
		if name != traceAttribute || v.DataType != typeString || len(v.StringValue) > traceBytesMax {
			return invalidValue.with("The only message system attribute is %s, a String of at most %d bytes.", traceAttribute, traceBytesMax)
		}
		if err := v.check(name); err != nil {
			return err
		}
	}
	_, badPriority := o.MessageAttributes.priority()
	return cmp.Or(
		inRange("DelaySeconds", o.DelaySeconds, 0, delayMax), o.MessageAttributes.check(), badPriority, o.checkKind(q),
		checkToken("MessageGroupId", o.MessageGroupID), checkToken("MessageDeduplicationId", o.MessageDeduplicationID),
	)
}

// checkKind checks what differs between standard and FIFO queues.
func (o *outgoing) checkKind(q queue) error {
	switch fifo := q.fifo(); {
	case !fifo && o.MessageDeduplicationID != "":
		return invalidValue.with("The request includes the parameter MessageDeduplicationId, which is not valid for this queue type.")
	case !fifo:
	case o.MessageGroupID == "":
		return missingParameter("MessageGroupId")
	case valueOr(o.DelaySeconds, 0) != 0:
		return invalidValue.with("Value %d for parameter DelaySeconds is invalid. "+
			"Reason: The request include parameter that is not valid for this queue type.", *o.DelaySeconds)
	case o.MessageDeduplicationID == "" && q.stored("ContentBasedDeduplication") != "true":
		return invalidValue.with("The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly")
	}
	return nil
}

func checkToken(name, value string) error {
	if len(value) > tokenMax || strings.ContainsFunc(value, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return invalidValue.with("Value %.300s for parameter %s is invalid. "+
			"Reason: %[2]s can only include alphanumeric and punctuation characters. 1 to %d in length.", value, name, tokenMax)
	}
	return nil
}

// invocationID returns the id that an AWS SDK sends unchanged with every retry
// of one call, or "". The SDK for PHP uses the second header name.
func invocationID(h http.Header) string {
	return cmp.Or(h.Get("Amz-Sdk-Invocation-Id"), h.Get("Aws-Sdk-Invocation-Id"))
}

// trace returns o's AWSTraceHeader attribute, or else the X-Amzn-Trace-Id in
// the request headers h. A proxy may have set that header, so an invalid value
// is ignored instead of failing the send.
func (o *outgoing) trace(h http.Header) string {
	ofRequest := h.Get("X-Amzn-Trace-Id")
	if len(ofRequest) > traceBytesMax || !validText(ofRequest) {
		ofRequest = ""
	}
	return cmp.Or(o.MessageSystemAttributes[traceAttribute].StringValue, ofRequest)
}

// message converts o, which must have passed check, to the message to publish.
// It also returns the result for the client, which sent.storedAt completes
// after the publish. h has the request's headers.
func (o *outgoing) message(q queue, h http.Header, entryID string) (client.Message, sent) {
	m := client.Message{Key: []byte(o.MessageGroupID), Value: []byte(o.MessageBody), Headers: make(client.Headers, 0, 3)}
	m.Delay = time.Duration(valueOr(o.DelaySeconds, q.number("DelaySeconds"))) * time.Second
	m.Priority, _ = o.MessageAttributes.priority()
	s := sent{
		ID: entryID, MD5OfMessageBody: md5Hex(m.Value),
		MD5OfMessageAttributes: o.MessageAttributes.md5(), MD5OfMessageSystemAttributes: o.MessageSystemAttributes.md5(),
	}

	var seed, dedupID string
	switch invocation := invocationID(h); {
	case q.fifo():
		// Always use the queue's delay. A FIFO message's own DelaySeconds can
		// only be 0, and applying it would break the order.
		m.Delay = time.Duration(q.number("DelaySeconds")) * time.Second
		if dedupID = o.MessageDeduplicationID; dedupID == "" {
			sum := sha256.Sum256(m.Value)
			dedupID = hex.EncodeToString(sum[:])
		}
		if m.ID = dedupID; q.stored("DeduplicationScope") == "messageGroup" {
			m.ID = digest(o.MessageGroupID, dedupID) // hashed, because the two together may be too long for an id
		}
		seed = digest(strconv.Itoa(int(q.TopicID)), q.stored("CreatedTimestamp"), m.ID)
	case invocation != "":
		// Include the content's digests, so that a client that reuses an
		// invocation id for different messages does not lose any to
		// deduplication.
		seed = digest(invocation, entryID, s.MD5OfMessageBody, s.MD5OfMessageAttributes)
		m.ID, m.RetryID = seed, true
	default:
		seed = strconv.FormatUint(rand.Uint64(), 16)
	}

	add := func(name, value string) {
		if value != "" {
			m.Headers = append(m.Headers, client.Header{Name: name, Value: value})
		}
	}
	add(sqsid.HeaderSeed, seed)
	add(headerSent, strconv.FormatInt(time.Now().UnixMilli(), 10))
	add(headerDedupID, dedupID)
	add(headerTrace, o.trace(h))
	addAttributes(&m, o.MessageAttributes)
	return m, s
}

// digest returns a 128-bit hash of texts, in hex.
func digest(texts ...string) string {
	b := make([]byte, 0, 256)
	for _, text := range texts {
		b = append(append(b, text...), 0)
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:16])
}

// storedAt fills in the MessageId and SequenceNumber of s, now that m is stored
// at the position at.
func (s *sent) storedAt(q queue, m *client.Message, at client.Result) {
	s.MessageID = sqsid.New(m.Headers.Get(sqsid.HeaderSeed), at.Partition, at.Sequence)
	if q.fifo() {
		s.SequenceNumber = sequenceNumber(at.Sequence)
	}
}

func (r request) sendMessage(in *struct {
	addressed
	outgoing
}) (any, error) {
	q, err := r.cached(in.addressed)
	if err != nil {
		return nil, err
	}
	if err := in.check(q); err != nil {
		return nil, err
	}
	m, s := in.message(q, r.Header, "")
	at, err := r.Caller.Publish(r.ctx, q.Name, m)
	if err != nil {
		return nil, err
	}
	s.storedAt(q, &m, at)
	return &s, nil
}

type sendEntry struct {
	entry
	outgoing
}

func (r request) sendMessageBatch(in *batch[sendEntry]) (any, error) {
	q, err := r.cached(in.addressed)
	if err != nil {
		return nil, err
	}
	if err := in.check(r.Action); err != nil {
		return nil, err
	}
	size := 0
	for i := range in.Entries {
		size += in.Entries[i].size()
	}
	if size > messageBytesMax {
		return nil, batchTooLong.with("Batch requests cannot be longer than %d bytes. You have sent %d bytes.", messageBytesMax, size)
	}

	answer := newResults[sent]()
	messages := make([]client.Message, 0, len(in.Entries))
	results := make([]sent, 0, len(in.Entries))
	for i := range in.Entries {
		e := &in.Entries[i]
		// If an entry does not suit the queue's type, AWS rejects the whole
		// batch, always with InvalidParameterValue.
		if err := e.checkKind(q); err != nil {
			return nil, invalidValue.with("%v", err)
		}
		if err := e.check(q); err != nil {
			answer.fail(e.ID, err)
			continue
		}
		m, s := e.message(q, r.Header, e.ID)
		messages = append(messages, m)
		results = append(results, s)
	}

	outcomes, err := r.Caller.PublishAll(r.ctx, q.Name, messages)
	if err != nil {
		return nil, err
	}
	for i, o := range outcomes {
		results[i].storedAt(q, &messages[i], o.Result)
		answer.add(results[i].ID, results[i], o.Err)
	}
	return answer, nil
}
