package sqs

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: the manual names the right of every action.
func TestManualHasActions(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/sqs.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range actions {
		if !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("docs/reference/sqs.md lacks %s", name)
		}
	}
}

// Goal: the digest is over the encoding in AWS's developer guide, which SDKs
// compute for themselves.
func TestAttributesEncoding(t *testing.T) {
	a := attributes{"b": makeValue("Binary.x", "\xff"), "a": makeValue("Number", "12")}
	want := "\x00\x00\x00\x01a" + "\x00\x00\x00\x06Number" + "\x01" + "\x00\x00\x00\x0212" +
		"\x00\x00\x00\x01b" + "\x00\x00\x00\x08Binary.x" + "\x02" + "\x00\x00\x00\x01\xff"
	if got := string(a.pack()); got != want {
		t.Errorf("%q", got)
	}
}

// Goal: the field that some versions of Celery add is not refused.
func TestQueryLeftovers(t *testing.T) {
	var in receiveInput
	if err := decode([]byte(`{"AttributeName.1": "ApproximateReceiveCount", "QueueUrl": "q"}`), &in); err != nil || in.QueueURL != "q" {
		t.Errorf("%+v, %v", in, err)
	}
}

// Goal: a message is refused with an error of SQS, or can be published and is
// received with the same body and attributes.
func FuzzSend(f *testing.F) {
	for _, seed := range []string{
		`{"MessageBody": "a\u00e9", "DelaySeconds": 1, "MessageGroupId": "g"}`,
		`{"MessageBody": "a", "MessageAttributes": {"n": {"DataType": "Number.x", "StringValue": "1e3"}, "b": {"DataType": "Binary", "BinaryValue": "AA=="}}}`,
		`{"MessageBody": "a", "MessageAttributes": {"sqs-type-a": {"DataType": "String", "StringValue": "Binary"}}}`,
		`{"MessageBody": "a", "MessageSystemAttributes": {"AWSTraceHeader": {"DataType": "String", "StringValue": "t"}}}`,
		`{"MessageBody": "\ud800"}`, `[`,
	} {
		f.Add([]byte(seed))
	}
	q := queue{&api.Queue{Name: "q"}}
	f.Fuzz(func(t *testing.T, body []byte) {
		var o outgoing
		err := decode(body, &o)
		if err == nil {
			err = o.check(q)
		}
		if err != nil {
			if faultOf(err).party() != "Sender" {
				t.Errorf("the sender is not blamed for %v", err)
			}
			return
		}
		m, s := o.message(q, nil, "")
		var got incoming
		got.setContent(m.Value, m.Headers, []string{"All"})
		if m.Headers.Validate() != nil || len(m.Key) > wire.MaxKeyLen || got.Body != o.MessageBody || got.MD5OfMessageAttributes != s.MD5OfMessageAttributes {
			t.Errorf("%+v is received as %+v", o, got)
		}
	})
}

// Goal: whatever another producer has stored, a receive can carry it.
func FuzzStored(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x01a\xff\xff\xff\xffbody"), headerPacked, "9")
	f.Add([]byte("\xff"), "name", "\xff")
	f.Fuzz(func(t *testing.T, value []byte, name, content string) {
		var got incoming
		got.setContent(value, client.Headers{{Name: name, Value: content}}, []string{"All"})
		if got.MD5OfBody != md5Hex([]byte(strings.ToValidUTF8(got.Body, "?"))) {
			t.Errorf("the digest does not fit %q", got.Body)
		}
		if err := got.MessageAttributes.check(); err != nil && len(got.MessageAttributes) <= messageAttributesMax {
			t.Error(err)
		}
	})
}

// Goal: an attribute of a queue is refused with an error of SQS, or gives a
// topic.
func FuzzQueueAttribute(f *testing.F) {
	f.Add("RedrivePolicy", `{"deadLetterTargetArn": "arn:aws:sqs:r:1:d", "maxReceiveCount": "3"}`, false)
	f.Add("RedriveAllowPolicy", `{"redrivePermission": "byQueue", "sourceQueueArns": ["arn:aws:sqs:r:1:d"]}`, false)
	f.Add("Policy", `{"Statement": [{}]}`, false)
	f.Add("VisibilityTimeout", "0", false)
	f.Add("DeduplicationScope", "messageGroup", true)
	f.Fuzz(func(t *testing.T, name, value string, fifo bool) {
		c, err := parseAttributes("q", fifo, true, "", map[string]string{name: value})
		if err != nil && faultOf(err).party() != "Sender" || err == nil && (c.spec().Order == api.OrderKey) != fifo {
			t.Errorf("%+v, %v", c, err)
		}
	})
}
