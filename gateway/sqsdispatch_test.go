//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// each returns a field of all messages of an answer, with spaces between.
func (a answer) each(field string) string {
	a.t.Helper()
	n, _ := strconv.Atoi(a.get("Messages.#"))
	all := make([]string, n)
	for i := range all {
		all[i] = a.get(fmt.Sprintf("Messages.%d.%s", i, field))
	}
	return strings.Join(all, " ")
}

func (a answer) bodies(want string) answer {
	a.t.Helper()
	if got := a.each("Body"); got != want {
		a.t.Errorf("received %q, not %q", got, want)
	}
	return a
}

var tenNow = object{"MaxNumberOfMessages": 10, "VisibilityTimeout": 600}

// Goal: the attribute mortarmq.priority lets a message overtake, and a value
// that names no priority is refused with the names.
func TestSQSPriority(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	send := func(priority string) answer {
		return c.sqs("SendMessage", "q", object{"MessageBody": priority, "MessageAttributes": object{"mortarmq.priority": text(priority)}})
	}
	send("urgent").fault("InvalidParameterValue", "lowest, low, normal, high or highest")
	for _, priority := range []string{"low", "normal", "highest", "lowest", "high"} {
		send(priority).ok()
	}
	c.sqs("ReceiveMessage", "q", everything).bodies("highest high normal low lowest").has("Messages.0.MessageAttributes.#", "1")
}

// Goal: in a standard queue, the backlog of one group holds up no other.
func TestSQSFairQueue(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	c.sendTo("q", "noisy", strings.Fields(strings.Repeat("noisy ", 30))...)
	c.sqs("ReceiveMessage", "q", tenNow).has("Messages.#", "10")
	c.sendTo("q", "quiet", "quiet")
	c.sqs("ReceiveMessage", "q", nil).bodies("quiet")
}

// Goal: a message that is always given back at once does not starve the others.
func TestSQSPoisonMessage(t *testing.T) {
	c := start(t)
	c.createQueue("q", nil)
	c.sendTo("q", "", strings.Fields("poison"+strings.Repeat(" good", 20))...)
	for range 42 {
		if got := c.sqs("ReceiveMessage", "q", nil); got.each("Body") == "poison" {
			c.sqs("ChangeMessageVisibility", "q", visibleIn(got, 0)).ok()
		} else {
			c.sqs("DeleteMessage", "q", handle(got)).ok()
		}
	}
	c.counts("q", "1", "0", "0")
}

// Goal: a receive fills up from one group before it locks the next.
func TestSQSFIFOFillsFromOneGroup(t *testing.T) {
	c := start(t)
	c.createFIFO("q.fifo", nil)
	groups, sent := []string{"a", "b", "c"}, map[string][]string{}
	for i := range 30 {
		group := groups[i%3]
		sent[group] = append(sent[group], strconv.Itoa(i))
		c.sendTo("q.fifo", group, strconv.Itoa(i))
	}
	for _, group := range groups {
		c.sqs("ReceiveMessage", "q.fifo", tenNow).bodies(strings.Join(sent[group], " "))
	}
}

// Goal: a message's timeout does not end that of a later one in its group, and
// those behind that one wait for it.
func TestSQSFIFOKeepsExtendedMessage(t *testing.T) {
	c := start(t)
	c.createFIFO("q.fifo", nil)
	c.sendTo("q.fifo", "g", "a", "b", "c")
	handles := strings.Fields(c.sqs("ReceiveMessage", "q.fifo", tenNow).bodies("a b c").each("ReceiptHandle"))
	for _, i := range []int{2, 0} {
		c.sqs("ChangeMessageVisibility", "q.fifo", object{"ReceiptHandle": handles[i], "VisibilityTimeout": 1}).ok()
	}
	again := c.sqs("ReceiveMessage", "q.fifo", everything).bodies("a")
	c.sqs("DeleteMessage", "q.fifo", handle(again)).ok()
	c.sqs("ReceiveMessage", "q.fifo", tenNow).bodies("")
	c.sqs("DeleteMessage", "q.fifo", object{"ReceiptHandle": handles[1]}).ok()
	c.sqs("ReceiveMessage", "q.fifo", everything).bodies("c")
}

// Goal: each message of a group that always fails is received maxReceiveCount
// times, and they reach the dead-letter queue in their order.
func TestSQSFIFOCountsEachReceive(t *testing.T) {
	c := start(t)
	c.createFIFO("dead.fifo", nil)
	c.createFIFO("q.fifo", redriveTo("dead.fifo", 2))
	c.sendTo("q.fifo", "g", "a", "b", "c")
	for _, want := range []string{"a b c", "a b c", ""} {
		c.receiveExpired("q.fifo").bodies(want)
	}
	c.sqs("ReceiveMessage", "dead.fifo", everything).bodies("a b c")
}

// Goal: no message overtakes a delayed one of its group. Other groups do.
func TestSQSFIFODelayKeepsOrder(t *testing.T) {
	c := start(t)
	delay := func(queue, seconds string) {
		c.sqs("SetQueueAttributes", queue, object{"Attributes": object{"DelaySeconds": seconds}}).ok()
	}
	for queue, seconds := range map[string]string{"short.fifo": "1", "long.fifo": "900"} {
		c.createFIFO(queue, object{"DelaySeconds": seconds})
		c.sendTo(queue, "g", "open")
		delay(queue, "0")
		c.sendTo(queue, "g", "close")
	}
	c.sendTo("long.fifo", "h", "other")
	c.sqs("ReceiveMessage", "long.fifo", tenNow).bodies("other")
	c.sqs("ReceiveMessage", "short.fifo", everything).bodies("open close")
}
