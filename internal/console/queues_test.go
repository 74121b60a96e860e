//go:build linux || darwin

package console_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a queue is shown with its default group and what its jobs wait for. It
// does not stand still for its lack of members, and it can be purged.
func TestQueue(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	spec := api.TopicSpec{Queue: true, Order: api.OrderKey, DeadLetterTopic: "failed", Attributes: map[string]string{"team": "<b>a"}}
	must(n.admin.CreateTopic(t.Context(), "jobs", spec))
	n.publish("jobs", 9, order)
	must(n.client.Receive(t.Context(), "jobs", client.ReceiveOptions{Max: 9, Lease: time.Hour}))
	p.visit(n.url)
	p.see("Blocked 2", "Largest backlog jobs 2")
	p.open("topics")
	p.see("jobs", "queue", "Blocked")
	p.click("a", "jobs")
	p.see("Blocked 2", "In flight 7", "running", "Dead letters go to the topic failed", "<b>a")
	p.lacks("stands still", "no members")

	p.click("a", "default group")
	p.see("Default group", "Blocked", `the key is "customer-0"`, "max_blocked")
	p.click("button", "Purge…")
	p.see("It has 9 unsettled messages now.")
	p.click("dialog button", "Purge")
	p.see("Purged: 9 messages.", "Nothing: all is settled.")
}

// Goal: a named dead-letter topic shows where a redrive would move each
// message, and that one with a forged origin stays.
func TestNamedDeadLetterTopic(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	for name, deadLetterTopic := range map[string]string{"failed": "", "mail": "failed", "payments": ""} {
		must(n.admin.CreateTopic(t.Context(), name, api.TopicSpec{Queue: true, DeadLetterTopic: deadLetterTopic}))
	}
	n.publish("failed", 2, func(i int) client.Message {
		return client.Message{Headers: []client.Header{{Name: wire.HeaderTopic, Value: []string{"mail", "payments"}[i]}}}
	})
	p.visit(n.url)
	p.open("dead?topic=failed")
	p.see("Dead letters of other topics", "mail mail", "payments nowhere: it stays")
}
