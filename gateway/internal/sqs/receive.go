package sqs

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/sqsid"
)

type receiveInput struct {
	addressed
	AttributeNames              []string // the older name of MessageSystemAttributeNames
	MessageSystemAttributeNames []string
	MessageAttributeNames       []string
	MaxNumberOfMessages         *int
	VisibilityTimeout           *int
	WaitTimeSeconds             *int
	ReceiveRequestAttemptID     string `json:"ReceiveRequestAttemptId"`
}

// incoming is a message in the response to ReceiveMessage.
type incoming struct {
	MessageID              string `json:"MessageId"`
	ReceiptHandle          client.Receipt
	MD5OfBody              string
	Body                   string
	Attributes             map[string]string `json:",omitempty"`
	MD5OfMessageAttributes string            `json:",omitempty"`
	MessageAttributes      attributes        `json:",omitempty"`
}

func (in *receiveInput) options(q queue, invocation string) (client.ReceiveOptions, error) {
	o := client.ReceiveOptions{
		Max:  valueOr(in.MaxNumberOfMessages, 1),
		Wait: time.Duration(valueOr(in.WaitTimeSeconds, q.number("ReceiveMessageWaitTimeSeconds"))) * time.Second,
		ID:   invocation, MustExist: true, FirstTime: true, LikeSQS: true,
	}
	if in.VisibilityTimeout != nil || q.hidesNothing() {
		o.Lease = leaseOf(in.VisibilityTimeout)
	}
	if q.fifo() {
		o.KeyRuns = true
		o.ID = cmp.Or(in.ReceiveRequestAttemptID, invocation)
	}
	return o, cmp.Or(
		inRange("MaxNumberOfMessages", in.MaxNumberOfMessages, 1, entriesMax), inRange("WaitTimeSeconds", in.WaitTimeSeconds, 0, waitMax),
		inRange("VisibilityTimeout", in.VisibilityTimeout, 0, visibilityMax), checkToken("ReceiveRequestAttemptId", in.ReceiveRequestAttemptID),
	)
}

func leaseOf(seconds *int) time.Duration {
	return service.Lease(time.Duration(valueOr(seconds, 0)) * time.Second)
}

func (r request) receiveMessage(in *receiveInput) (any, error) {
	q, err := r.cached(in.addressed)
	if err != nil {
		return nil, err
	}
	o, err := in.options(q, invocationID(r.Header))
	if err = cmp.Or(err, r.RoomForAnswer()); err != nil {
		return nil, err
	}
	ds, err := r.Caller.Receive(r.ctx, q.Name, o)
	if err != nil {
		return nil, err
	}
	if err := r.ReserveDeliveries(ds); err != nil {
		r.Caller.GiveBack(o, ds)
		return nil, err
	}

	var answer struct {
		Messages []incoming `json:",omitempty"`
	}
	asked := slices.Concat(in.AttributeNames, in.MessageSystemAttributeNames)
	for _, d := range ds {
		headers := d.Headers()
		m := incoming{MessageID: sqsid.Of(q.Name, d.Partition, d.Sequence, d.ProducerID, headers.Get), ReceiptHandle: d.Receipt}
		m.setContent(d.Value, headers, in.MessageAttributeNames)
		if isQuery(r.Request) {
			m.fitXML()
		}
		if len(asked) > 0 {
			m.Attributes = r.systemAttributes(q, d, headers)
			maps.DeleteFunc(m.Attributes, func(name, value string) bool {
				return value == "" || !asksForAll(asked) && !slices.Contains(asked, name)
			})
		}
		answer.Messages = append(answer.Messages, m)
	}
	if !r.deliver(&answer) {
		r.Caller.GiveBack(o, ds)
	}
	return nil, nil
}

func (m *incoming) setContent(value []byte, headers client.Headers, patterns []string) {
	body, a := splitMessage(value, headers)
	a.keep(patterns)
	text, encoded := textOf(body)
	if encoded { // always report the encoding, even if the caller did not ask for that attribute
		body = []byte(text)
		if a == nil {
			a = attributes{}
		}
		a[encodingAttribute] = makeValue(typeString, "base64")
	}
	m.Body, m.MD5OfBody = text, md5Hex(body)
	m.MessageAttributes, m.MD5OfMessageAttributes = a, a.md5()
}

// systemAttributes returns all SQS system attributes of d. An attribute that
// the message does not have is empty or missing.
func (r request) systemAttributes(q queue, d *client.Delivery, headers client.Headers) map[string]string {
	sentAt := strconv.FormatInt(d.Time.UnixMilli(), 10)
	all := map[string]string{
		"SenderId":               account,
		"MessageGroupId":         string(d.Key),
		"MessageDeduplicationId": headers.Get(headerDedupID),
		traceAttribute:           headers.Get(headerTrace),
	}
	if q.fifo() {
		all["SequenceNumber"] = sequenceNumber(d.Sequence)
	}

	receives := d.Attempt
	if source := headers.Get(wire.HeaderTopic); source != "" {
		all["DeadLetterQueueSourceArn"] = r.arnPrefix() + source
		before, _ := strconv.ParseUint(headers.Get(wire.HeaderAttempts), 10, 16) // 0 if the header is missing or not a number
		receives += int(before)
		// Keep a dead letter's original send time. On AWS, only a FIFO queue
		// resets it.
		if _, err := strconv.ParseUint(headers.Get(headerSent), 10, 63); err == nil && !q.fifo() {
			sentAt = headers.Get(headerSent)
		}
	}
	all["SentTimestamp"] = sentAt
	all["ApproximateReceiveCount"] = strconv.Itoa(receives)

	all["ApproximateFirstReceiveTimestamp"] = strconv.FormatInt(firstReceived(d), 10)
	return all
}

// firstReceived returns the time of a message's first delivery in Unix
// milliseconds. The result is never earlier than the message's own time, even
// if the clocks disagree.
func firstReceived(d *client.Delivery) int64 {
	return max(d.FirstTime.UnixMilli(), d.Time.UnixMilli())
}
