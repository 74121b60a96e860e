//go:build linux || darwin

package gateway_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/server"
)

func (c caller) createFIFO(name string, attributes object) {
	c.t.Helper()
	all := object{"FifoQueue": "true", "ContentBasedDeduplication": "true"}
	maps.Copy(all, attributes)
	c.createQueue(name, all)
}

// sendTo sends messages of one group.
func (c caller) sendTo(queue, group string, bodies ...string) {
	c.t.Helper()
	for _, body := range bodies {
		c.sqs("SendMessage", queue, object{"MessageBody": body, "MessageGroupId": group}).ok()
	}
}

// receiveExpired receives up to ten messages, and waits until their visibility
// timeouts are over.
func (c caller) receiveExpired(queue string) answer {
	c.t.Helper()
	got := c.sqs("ReceiveMessage", queue, object{"MaxNumberOfMessages": 10, "VisibilityTimeout": 0, "AttributeNames": []string{"All"}}).ok()
	eventually(c.t, "visible", func() bool { return c.attributes(queue).get("Attributes.ApproximateNumberOfMessagesNotVisible") == "0" })
	return got
}

// Goal: a message that has used up its receives moves only at the next one.
// Until then its worker can delete it, or take more time.
func TestSQSDeadLetterAtNextReceive(t *testing.T) {
	c := start(t)
	c.createQueue("dead", nil)
	c.createQueue("q", redriveTo("dead", 1))
	c.sendTo("q", "g", "slow")
	got := c.receiveExpired("q")
	c.counts("q", "1", "0", "0")
	c.sqs("ChangeMessageVisibility", "q", visibleIn(got, 600)).ok()
	c.counts("q", "0", "1", "0")
	c.sqs("ChangeMessageVisibility", "q", visibleIn(got, 0)).ok()
	c.sqs("DeleteMessage", "q", handle(got)).ok()
	c.sqs("ReceiveMessage", "q", nil).has("Messages.#", "0")
	c.counts("dead", "0", "0", "0")

	c.sendTo("q", "g", "poison")
	c.receiveExpired("q")
	c.sqs("ReceiveMessage", "q", nil).has("Messages.#", "0")
	c.sqs("ReceiveMessage", "dead", everything).has("Messages.#", "1", "Messages.0.Body", "poison")
	c.counts("q", "0", "0", "0")
}

// Goal: the receive that moves the first message of a group gets the next one.
func TestSQSDeadLetterFreesGroup(t *testing.T) {
	c := start(t)
	c.createFIFO("dead.fifo", nil)
	c.createFIFO("q.fifo", redriveTo("dead.fifo", 1))
	c.sendTo("q.fifo", "g", "poison")
	c.receiveExpired("q.fifo")
	c.sendTo("q.fifo", "g", "good")
	c.sqs("ReceiveMessage", "q.fifo", everything).has("Messages.#", "1", "Messages.0.Body", "good")
	c.counts("dead.fifo", "1", "0", "0")
}

// Goal: a short poll does not last until all messages without receives left
// have moved. Later polls move the rest.
func TestSQSShortPollMovesSome(t *testing.T) {
	c := start(t)
	c.createQueue("dead", nil)
	c.createQueue("q", redriveTo("dead", 1))
	c.sendTo("q", "", strings.Split("0123456789", "")...)
	c.receiveExpired("q").has("Messages.#", "10")
	c.sqs("ReceiveMessage", "q", nil).has("Messages.#", "0")
	c.attributes("q").has("Attributes.ApproximateNumberOfMessages", "2")
	c.sqs("ReceiveMessage", "q", nil).has("Messages.#", "0")
	c.counts("dead", "10", "0", "0")
}

// Goal: while its dead-letter queue is missing, a message is counted and
// received. It moves once that queue is back.
func TestSQSDeadLetterQueueMissing(t *testing.T) {
	c := start(t)
	c.createQueue("dead", nil)
	c.createQueue("q", redriveTo("dead", 1))
	c.sqs("DeleteQueue", "dead", nil).ok()
	c.sendTo("q", "g", "x")
	for _, count := range []string{"1", "2", "3"} {
		c.receiveExpired("q").has("Messages.0.Attributes.ApproximateReceiveCount", count)
		c.counts("q", "1", "0", "0")
	}
	c.createQueue("dead", nil)
	c.sqs("ReceiveMessage", "q", nil).has("Messages.#", "0")
	c.sqs("ReceiveMessage", "dead", everything).has("Messages.0.Body", "x")
}

// Goal: a purge makes a FIFO queue forget its deduplication ids, and it
// remembers later ones. A queue that was not made through SQS keeps its ids.
func TestSQSPurgeForgetsIDs(t *testing.T) {
	c := start(t)
	c.createFIFO("q.fifo", nil)
	for range 3 {
		c.sendTo("q.fifo", "g", "same", "same")
		c.counts("q.fifo", "1", "0", "0")
		c.sqs("PurgeQueue", "q.fifo", nil).ok()
	}

	c.do("PUT", "/v1/topics/own", `{"queue": true, "order": "key"}`).ok()
	c.post("own/messages", "x", "Idempotency-Key", "1")
	c.sqs("PurgeQueue", "own", nil).ok()
	c.post("own/messages", "x", "Idempotency-Key", "1")
	c.counts("own", "0", "0", "0")
}

// Goal: a receipt that can do nothing gets the error that AWS gives.
func TestSQSOldReceipts(t *testing.T) {
	c := start(t)
	c.createFIFO("q.fifo", nil)
	c.sendTo("q.fifo", "g", "x")
	old := c.receiveExpired("q.fifo")
	got := c.sqs("ReceiveMessage", "q.fifo", everything)
	c.sqs("DeleteMessage", "q.fifo", handle(old)).fault("InvalidParameterValue", "has expired")
	c.sqs("DeleteMessageBatch", "q.fifo", object{"Entries": []object{{"Id": "a", "ReceiptHandle": old.get("Messages.0.ReceiptHandle")}}}).
		has("Failed.0.Code", "InvalidParameterValue")
	c.counts("q.fifo", "0", "1", "0")

	c.sqs("ChangeMessageVisibility", "q.fifo", visibleIn(got, 0)).ok()
	c.sqs("ChangeMessageVisibility", "q.fifo", visibleIn(got, 9)).fault("MessageNotInflight", "")
	for range 2 {
		c.sqs("DeleteMessage", "q.fifo", handle(got)).ok()
	}
	for _, seconds := range []int{0, 9} {
		c.sqs("ChangeMessageVisibility", "q.fifo", visibleIn(got, seconds)).fault("InvalidParameterValue", "Message does not exist")
	}
}

// Goal: retries by the SDK for PHP are recognised.
func TestSQSRetryOfPHP(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	for range 2 {
		c.sqs("SendMessage", "q", object{"MessageBody": "x"}, "aws-sdk-invocation-id", "send").ok()
	}
	for range 2 {
		c.sqs("ReceiveMessage", "q", nil, "aws-sdk-invocation-id", "receive").has("Messages.#", "1")
	}
	c.counts("q", "0", "1", "0")
}

// Goal: the trace id of a request becomes that of its messages, unless they
// have their own. One that does not fit refuses nothing.
func TestSQSTraceHeader(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	own := object{"Id": "b", "MessageBody": "x", "MessageSystemAttributes": object{"AWSTraceHeader": text("Root=own")}}
	c.sqs("SendMessage", "q", object{"MessageBody": "x"}, "X-Amzn-Trace-Id", "Root=1").ok().has("MD5OfMessageSystemAttributes", "")
	c.sqs("SendMessageBatch", "q", object{"Entries": []object{{"Id": "a", "MessageBody": "x"}, own}}, "X-Amzn-Trace-Id", "Root=2").ok()
	c.sqs("SendMessage", "q", object{"MessageBody": "x"}, "X-Amzn-Trace-Id", strings.Repeat("x", 4097)).ok()
	c.sqs("ReceiveMessage", "q", everything).has("Messages.#", "4", "Messages.0.Attributes.AWSTraceHeader", "Root=1",
		"Messages.1.Attributes.AWSTraceHeader", "Root=2", "Messages.2.Attributes.AWSTraceHeader", "Root=own", "Messages.3.Attributes.AWSTraceHeader", "")
}

// Goal: ApproximateFirstReceiveTimestamp is the time of the first receive, also
// at later ones and after a restart.
func TestSQSFirstReceiveTimestamp(t *testing.T) {
	t.Parallel()
	const path = "Messages.0.Attributes.ApproximateFirstReceiveTimestamp"
	values := map[string]string{"data_dir": t.TempDir()}
	n := startNode(t, server.Options{}, values)
	n.createQueue("q", nil)
	n.sqs("SendMessage", "q", object{"MessageBody": "x", "DelaySeconds": 1}).ok()
	got := n.sqs("ReceiveMessage", "q", everything)
	first := got.get(path)
	if sent := got.get("Messages.0.Attributes.SentTimestamp"); first <= sent {
		t.Errorf("sent at %s with a delay, and first received at %s", sent, first)
	}
	n.sqs("ChangeMessageVisibility", "q", visibleIn(got, 0)).ok()
	n.receiveExpired("q").has(path, first)
	n.stop()
	startNode(t, server.Options{}, values).sqs("ReceiveMessage", "q", everything).has(path, first, "Messages.0.Attributes.ApproximateReceiveCount", "3")
}

// Goal: the name of an attribute may have letters beyond ASCII.
func TestSQSAttributeNames(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	sent := c.sqs("SendMessage", "q", object{"MessageBody": "x", "MessageAttributes": object{"größe": text("L")}}).ok()
	c.sqs("ReceiveMessage", "q", everything).has("Messages.0.Body", "x", "Messages.0.MessageAttributes.größe.StringValue", "L",
		"Messages.0.MD5OfMessageAttributes", sent.get("MD5OfMessageAttributes"))
	c.sqs("SendMessage", "q", object{"MessageBody": "x", "MessageAttributes": object{"§": text("L")}}).fault("InvalidParameterValue", "name")
}

// Goal: these refusals have the codes and words that were recorded from AWS.
func TestSQSErrorsOfAWS(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	c.createFIFO("q.fifo", nil)
	set := func(name, value string) object { return object{"Attributes": object{name: value}} }
	for _, bad := range []struct {
		action, queue string
		in            object
		code, words   string
	}{
		{"SendMessage", "q", object{"MessageBody": "x", "MessageAttributes": object{"a": text("\b")}}, "InvalidParameterValue", "characters"},
		{"SendMessage", "q", object{"MessageBody": "x", "MessageGroupId": "a b"}, "InvalidParameterValue",
			"Value a b for parameter MessageGroupId is invalid. Reason: MessageGroupId can only include alphanumeric and punctuation characters. 1 to 128 in length."},
		{"SendMessageBatch", "q.fifo", object{"Entries": []object{{"Id": "a", "MessageBody": "x"}}}, "InvalidParameterValue", "the parameter MessageGroupId."},
		{"DeleteMessageBatch", "q", nil, "EmptyBatchRequest", "one DeleteMessageBatchRequestEntry"},
		{"DeleteMessage", "q", object{"ReceiptHandle": "x"}, "ReceiptHandleIsInvalid", `"x" is not a valid receipt handle.`},
		{"SetQueueAttributes", "q.fifo", set("FifoQueue", "false"), "InvalidAttributeValue", "Modifying queue type"},
		{"SetQueueAttributes", "q", set("DeduplicationScope", "messageGroup"), "InvalidAttributeName", "only when FifoQueue is set to true"},
		{"CreateQueue", "", object{"QueueName": ""}, "InvalidParameterValue", "1 to 80"},
		{"CreateQueue", "", nil, "MissingParameter", "QueueName"},
	} {
		c.sqs(bad.action, bad.queue, bad.in).fault(bad.code, bad.words)
	}
}

// ownSettings returns which of the settings for SQS a topic has switched on.
func (c caller) ownSettings(queue string) string {
	c.t.Helper()
	var on []string
	body := c.do("GET", "/v1/topics/"+queue, "").ok().body
	for _, name := range []string{"fair", "delay_holds_key", "dead_letter_on_receive", "key_run_fails_together"} {
		if strings.Contains(body, `{"name":"`+name+`","value":1,`) {
			on = append(on, name)
		}
	}
	return strings.Join(on, " ")
}

// Goal: queues of SQS get their settings, and keep them after a restart. Other
// queues get none.
func TestSQSQueueSettings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run := func(use func(caller)) {
		n := startNode(t, server.Options{}, map[string]string{"data_dir": dir})
		use(n.caller)
		n.stop()
	}
	check := func(c caller, want map[string]string) {
		t.Helper()
		for queue, settings := range want {
			if got := c.ownSettings(queue); got != settings {
				t.Errorf("%s has %q, not %q", queue, got, settings)
			}
		}
	}
	const standard, fifo = "fair dead_letter_on_receive", "delay_holds_key dead_letter_on_receive key_run_fails_together"
	run(func(c caller) {
		c.createQueue("new", nil)
		c.createFIFO("new.fifo", nil)
		c.makeQueue("own")
		check(c, map[string]string{"new": standard, "new.fifo": fifo, "own": ""})
	})
	run(func(c caller) { check(c, map[string]string{"new": standard, "new.fifo": fifo, "own": ""}) })
}
