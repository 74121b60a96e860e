//go:build linux || darwin

package gateway_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// queueAPI is one of the three ways to a queue. Each call repeats its request
// as a library would, so an error means an unknown outcome or a wrong refusal.
type queueAPI interface {
	// publish sets the position of e, if the answer has one.
	publish(ctx context.Context, e *checker.Enqueue) error
	receive(ctx context.Context, queue string, lease time.Duration) ([]receivedJob, error)
	// settle reports whether the answer says that the call has succeeded.
	settle(ctx context.Context, queue string, c checker.ReceiptCall) (bool, error)
}

type receivedJob struct {
	Receipt, Value, Key string
	Attempt             int
}

const (
	receiveMax  = 3
	receiveWait = 5 * time.Second
)

// errRefused is an answer that no repeat will change.
var errRefused = errors.New("refused")

// postUntilAnswered repeats a request after a lost answer or a status of 5xx.
func postUntilAnswered(ctx context.Context, c *http.Client, path string, header http.Header, body string, answer any) error {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+path, strings.NewReader(body))
		r.Header = header
		response, err := c.Do(r)
		if err != nil {
			continue
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode >= 500 {
			continue
		}
		if response.StatusCode >= 400 {
			return fmt.Errorf("%w: %s %v: %s", errRefused, path, header, text)
		}
		return json.Unmarshal(text, answer)
	}
	return ctx.Err()
}

type overREST struct{ http *http.Client }

func (a overREST) post(ctx context.Context, queue, target, body string, answer any) error {
	return postUntilAnswered(ctx, a.http, "/v1/topics/"+queue+"/"+target, http.Header{"Idempotency-Key": {rand.Text()}}, body, answer)
}

func (a overREST) publish(ctx context.Context, e *checker.Enqueue) error {
	var answer struct {
		Partition uint16
		Sequence  json.Number
	}
	err := a.post(ctx, e.Topic, fmt.Sprintf("messages?key=%s&delay=%v", e.Key, time.Duration(e.Delay)), e.ID, &answer)
	e.Partition = answer.Partition
	e.Sequence, _ = strconv.ParseUint(string(answer.Sequence), 10, 64)
	return err
}

func (a overREST) receive(ctx context.Context, queue string, lease time.Duration) ([]receivedJob, error) {
	var answer struct{ Items []receivedJob }
	err := a.post(ctx, queue, fmt.Sprintf("receive?max=%d&wait=%v&lease=%v", receiveMax, receiveWait, lease), "", &answer)
	return answer.Items, err
}

func (a overREST) settle(ctx context.Context, queue string, c checker.ReceiptCall) (bool, error) {
	body := object{"receipts": []string{c.Receipt.String()}}
	switch c.Kind {
	case checker.ReceiptNack:
		body["delay"] = time.Duration(c.Length).String()
	case checker.ReceiptExtend:
		body["lease"] = time.Duration(c.Length).String()
	default:
	}
	var answer struct{ Failed int }
	err := a.post(ctx, queue, c.Kind.String(), toJSON(body), &answer)
	return err == nil && answer.Failed == 0, err
}

type overSQS struct{ http *http.Client }

func (a overSQS) call(ctx context.Context, action, queue string, in object, answer any) error {
	header := http.Header{"X-Amz-Target": {"AmazonSQS." + action}, "Content-Type": {"application/x-amz-json-1.0"}, "Amz-Sdk-Invocation-Id": {rand.Text()}}
	return postUntilAnswered(ctx, a.http, "/", header, sqsBody(queue, in), answer)
}

func (a overSQS) publish(ctx context.Context, e *checker.Enqueue) error {
	in := object{"MessageBody": e.ID, "DelaySeconds": time.Duration(e.Delay).Seconds()}
	if e.Key != "" {
		in = object{"MessageBody": e.ID, "MessageGroupId": e.Key, "MessageDeduplicationId": e.ID}
	}
	return a.call(ctx, "SendMessage", e.Topic, in, &struct{}{})
}

func (a overSQS) receive(ctx context.Context, queue string, lease time.Duration) (jobs []receivedJob, err error) {
	var answer struct {
		Messages []struct {
			ReceiptHandle, Body string
			Attributes          struct {
				MessageGroupID          string
				ApproximateReceiveCount int `json:",string"`
			}
		}
	}
	err = a.call(ctx, "ReceiveMessage", queue, object{
		"MaxNumberOfMessages": receiveMax, "WaitTimeSeconds": receiveWait.Seconds(), "VisibilityTimeout": lease.Seconds(), "AttributeNames": []string{"All"},
	}, &answer)
	for _, m := range answer.Messages {
		jobs = append(jobs, receivedJob{m.ReceiptHandle, m.Body, m.Attributes.MessageGroupID, m.Attributes.ApproximateReceiveCount})
	}
	return jobs, err
}

func (a overSQS) settle(ctx context.Context, queue string, c checker.ReceiptCall) (bool, error) {
	action, in := "DeleteMessage", object{"ReceiptHandle": c.Receipt.String()}
	if c.Kind != checker.ReceiptAck {
		action, in["VisibilityTimeout"] = "ChangeMessageVisibility", time.Duration(c.Length).Seconds()
	}
	err := a.call(ctx, action, queue, in, &struct{}{})
	if errors.Is(err, errRefused) {
		return false, nil
	}
	return err == nil, err
}

type overGo struct {
	*client.Client
	producers map[string]*client.Producer
}

// publish gives the job no id, because the producer must recognize its repeats.
func (a overGo) publish(ctx context.Context, e *checker.Enqueue) error {
	result, err := a.producers[e.Topic].Publish(ctx, client.Message{Key: []byte(e.Key), Value: []byte(e.ID), Delay: time.Duration(e.Delay)})
	e.Partition, e.Sequence = result.Partition, result.Sequence
	return err
}

func (a overGo) receive(ctx context.Context, queue string, lease time.Duration) (jobs []receivedJob, err error) {
	deliveries, err := a.Receive(ctx, queue, client.ReceiveOptions{Max: receiveMax, Wait: receiveWait, Lease: lease, Anonymous: true})
	for _, d := range deliveries {
		jobs = append(jobs, receivedJobOf(d))
	}
	return jobs, err
}

func receivedJobOf(d *client.Delivery) receivedJob {
	return receivedJob{string(d.Receipt), string(d.Value), string(d.Key), d.Attempt}
}

func (a overGo) settle(ctx context.Context, _ string, c checker.ReceiptCall) (_ bool, err error) {
	switch receipt := client.Receipt(c.Receipt.String()); c.Kind {
	case checker.ReceiptAck:
		err = a.Ack(ctx, receipt)
	case checker.ReceiptNack:
		err = a.Nack(ctx, receipt, client.NackOptions{HasDelay: true, Delay: time.Duration(c.Length)})
	default:
		err = a.Extend(ctx, receipt, time.Duration(c.Length))
	}
	if refusal, ok := errors.AsType[*client.Error](err); ok && (refusal.Code == wire.CodeUnknownDelivery || refusal.Code == wire.CodeStaleOwner) {
		return false, nil
	}
	return err == nil, err
}
