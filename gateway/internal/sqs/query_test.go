package sqs

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"net/http/httptest"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
)

func decodeForm(text, action string, in any) error {
	var f form
	if err := f.add([]byte(text)); err != nil {
		return err
	}
	return f.decode(action, in)
}

// repeated returns n parameters. The format gets the number of each.
func repeated(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+"&", i+1)
	}
	return b.String()
}

type queueInput struct {
	Attributes map[string]string
	Tags       map[string]string `json:"tags"`
	TagKeys    []string
}

// Goal: a form gives the same input as the JSON that says the same.
func TestFormIsJSON(t *testing.T) {
	const entry = "SendMessageBatchRequestEntry."
	for _, c := range []struct {
		in         any
		form, json string
	}{
		{receiveInput{}, "Action=x&Version=1&X-Amz-Date=2&QueueUrl=a+b%2B%C3%A9;&WaitTimeSeconds=0", `{"QueueUrl": "a b+é;", "WaitTimeSeconds": 0}`},
		{receiveInput{}, "AttributeName.10=c&AttributeName.2=b&AttributeName.0=a&MessageAttributeName=All",
			`{"AttributeNames": ["a", "b", "c"], "MessageAttributeNames": ["All"]}`},
		{receiveInput{}, "AttributeNames=&MessageAttributeNames.1=a", `{"MessageAttributeNames": ["a"]}`},
		{queueInput{}, "Attribute.Name=a&Attribute.Value=&Tag.1.Value=v&Tag.1.Key=k&TagKey.1=",
			`{"Attributes": {"a": ""}, "tags": {"k": "v"}, "TagKeys": [""]}`},
		{batch[sendEntry]{},
			entry + "2.Id=b&" + entry + "1.Id=a&" + entry + "1.MessageAttribute.1.Name=n.1&" + entry + "1.MessageAttribute.1.Value.BinaryValue=AP8%3D",
			`{"Entries": [{"Id": "a", "MessageAttributes": {"n.1": {"BinaryValue": "AP8="}}}, {"Id": "b"}]}`},
	} {
		got, want := reflect.New(reflect.TypeOf(c.in)).Interface(), reflect.New(reflect.TypeOf(c.in)).Interface()
		if err := decode([]byte(c.json), want); err != nil {
			t.Fatal(err)
		}
		if err := decodeForm(c.form, "SendMessageBatch", got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s gives %+v, %v", c.form, got, err)
		}
	}
}

// Goal: a form has the limits of JSON, and a bad one gets an error that names
// the parameter.
func TestBadForms(t *testing.T) {
	const entry = "SendMessageBatchRequestEntry."
	for _, c := range []struct {
		in          any
		form, words string // no words: it is at a limit, and passes
	}{
		{new(batch[sendEntry]), repeated(10, entry+"%d.Id=a"), ""},
		{new(batch[sendEntry]), repeated(11, entry+"%d.Id=a"), "entries per request are 10"},
		{new(outgoing), repeated(32, "MessageAttribute.%[1]d.Name=%[1]d"), ""},
		{new(outgoing), repeated(33, "MessageAttribute.%[1]d.Name=%[1]d"), "exceeds the allowed maximum"},
		{new(receiveInput), repeated(256, "AttributeName.%d=a"), ""},
		{new(receiveInput), repeated(257, "AttributeName.%d=a"), "more than 256 items"},
		{new(receiveInput), "AttributeName.99999999999999999999=a", ""},
		{new(receiveInput), "AttributeName.1=a&AttributeNames.1=a", "two spellings"},
		{new(receiveInput), "AttributeName.1=a&AttributeName=a", "needs a number"},
		{new(queueInput), repeated(257, "Tag.%d.Key=a"), "Too many tags"},
		{new(outgoing), repeated(parametersMax, "MessageBody=%d"), "more than 4096 parameters"},
		{new(outgoing), "Body=x", `unknown parameter "Body"`},
		{new(outgoing), "MessageBody.1=x", `unknown parameter "MessageBody.1"`},
		{new(outgoing), "MessageBody=100%", "send %25"},
		{new(outgoing), "MessageBody=%FF", "not UTF-8"},
		{new(outgoing), "DelaySeconds=1.5", "whole number"},
		{new(outgoing), "MessageAttribute.1.Value.BinaryValue=!", "base64"},
		{new(outgoing), `{"MessageBody": "x"}`, targetHeader},
	} {
		err := decodeForm(c.form, "SendMessageBatch", c.in)
		if (err == nil) != (c.words == "") || err != nil && !strings.Contains(err.Error(), c.words) {
			t.Errorf("%.80s: %v", c.form, err)
		}
	}
}

// Goal: decoding a form takes no more memory than its request has reserved.
func TestFormMemory(t *testing.T) {
	for _, text := range []string{
		strings.Repeat("a&", 1<<20), strings.Repeat("a&", parametersMax-1), "MessageBody=+" + strings.Repeat("x", 1<<20),
		repeated(parametersMax-1, "SendMessageBatchRequestEntry.1.MessageAttribute.%d.Name=a"), strings.Repeat("a.", 1<<20),
	} {
		body := []byte(text)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		var f form
		if f.add(body) == nil {
			_ = f.decode("SendMessageBatch", new(batch[sendEntry])) // most are refused
		}
		runtime.ReadMemStats(&after)
		reserved := 2*len(body) + parameterBytes*min(parametersIn(body), parametersMax)
		if used := int(after.TotalAlloc - before.TotalAlloc); used > reserved+64<<10 {
			t.Errorf("%.40s takes %d bytes, and reserves %d", text, used, reserved)
		}
	}
}

// Goal: a form is refused with an error of SQS, or gives an input that JSON
// gives too, so it is within the same limits. All of it can be written as XML.
func FuzzQuery(f *testing.F) {
	for _, seed := range []string{
		"SendMessageBatchRequestEntry.1.Id=a&SendMessageBatchRequestEntry.1.MessageBody=%3C%0D%00&QueueUrl=q",
		"Entries.MessageAttribute.1.Name=a&Entries.MessageAttribute.1.Value.BinaryValue=AA==&Entries.DelaySeconds=1",
		"Entries.1.MessageSystemAttribute.Value.StringListValue.1=a", "AttributeName.1=All&MaxNumberOfMessages=-1",
		"Tag.1.Key=a&Tag.1.Value=b&Attribute=&TagKey.2=c", "%&=&.",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, in := range []any{new(batch[sendEntry]), new(receiveInput), new(queueInput)} {
			if err := decodeForm(text, "SendMessageBatch", in); err != nil {
				if _, ok := err.(*fault); !ok || faultOf(err).party() != "Sender" {
					t.Errorf("the sender is not blamed for %v", err)
				}
				continue
			}
			r := &httpio.Request{W: httptest.NewRecorder(), Action: "SendMessageBatch"}
			if err := decode(r.Encode(in), reflect.New(reflect.TypeOf(in).Elem()).Interface()); err != nil {
				t.Errorf("JSON refuses %+v: %v", in, err)
			}
			dec := xml.NewDecoder(bytes.NewReader(encodeXML(r, sqsNamespace, in)))
			for _, err := dec.Token(); err != io.EOF; _, err = dec.Token() {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}
