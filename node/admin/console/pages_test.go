//go:build linux || darwin

package console_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a new user is led from "/" to the console, learns how to publish, and
// sees the first messages, groups and charts arrive.
func TestFirstDay(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	p.visit(n.url)
	p.see("The broker is healthy", "Run your first job", "single node")

	n.consume("orders", "billing", acknowledge)()
	n.publish("orders", 12, order)
	n.publish("orders", 1, func(int) client.Message { return client.Message{Delay: time.Hour} })
	p.see("but work is stalled", "The group has no members: start a consumer.", "Ready 12", "Delayed 1", "Largest backlog orders 12", "Oldest backlog orders")

	p.click(".ranking a", "orders")
	p.see("billing", "stalled", "The group has no members", "Partitions")
	n.consume("orders", "billing", hang)
	p.click("a", "billing")
	p.see("Oldest delivery", "(attempt 1) and is not acknowledged yet", "max_unsettled")

	// A page that opens now has the past.
	p.open("topic?topic=orders")
	p.wait(`document.querySelector(".in_per_second polyline") && document.querySelector(".delayed polyline")`)
	p.open("topic?topic=none")
	p.see("No such topic")
}

// Goal: the list is searched, sorted and paged, also by keyboard, and its
// address brings the same list back.
func TestTopicList(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	for i := range 60 {
		must(n.client.Declare(t.Context(), fmt.Sprintf("t%02d", i), 1))
	}
	n.consume("t41", "Billing", acknowledge)()
	n.publish("t41", 3, order)
	p.visit(n.url)
	p.click("nav a", "Logs")
	p.see("1–50 of 60 logs", "Billing is stalled.")
	p.click("button", "Next")
	p.see("51–60 of 60 logs", "t59")
	p.click("th button", "Waiting")
	p.wait(`document.querySelector("td a").textContent === "t41"`)

	p.press("/", 191)
	p.call("Input.insertText", object{"text": "bill"}, nil)
	p.see("1 log")
	p.open(strings.TrimPrefix(p.eval("location.hash"), "#/"))
	p.see("1 log", "t41")
	p.press("/", 191)
	for p.eval("document.activeElement.textContent") != "t41" {
		p.press("Tab", 9)
	}
	p.press("Enter", 13)
	p.see("Summary", "Throughput")

	before := p.eval("getComputedStyle(document.body).backgroundColor")
	p.click("#theme", "")
	p.wait("getComputedStyle(document.body).backgroundColor !== %s", before)
}

// Goal: messages are followed, found and shown, and none is consumed.
func TestMessages(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	must(n.client.Declare(t.Context(), "orders", 1))
	n.publish("orders", 120, order)
	n.consume("orders", "slow", hang)
	p.visit(n.url)
	p.open("messages?topic=orders")
	p.see("live", `{"order":70119}`)
	n.publish("orders", 1, func(int) client.Message {
		return client.Message{Value: []byte("\xff\x00binary"), Headers: client.Headers{{Name: "trace", Value: "t-1"}}}
	})
	p.see("ff 00 62 69")
	p.click("button", "Freeze this list")
	p.see("frozen")

	search := func(field, text string, want ...string) {
		t.Helper()
		p.open("messages?topic=orders")
		p.see("Newest messages") // or the page's first load may begin the search again
		p.fill(field, text)
		p.press("Enter", 13)
		p.see(append(want, "Matches")...)
	}
	search("start", "-1h", `{"order":70000}`, "Searched 50 of 121 messages")
	p.click("button", "Keep searching")
	p.see("Searched 100 of 121 messages", `{"order":70099}`)
	search("start", "100", `{"order":70099}`, "Searched to the end: 22 messages")
	search("start", "soon", "time must be such as")
	search("key", "customer-3", `{"order":70003}`, `{"order":70115}`)
	p.lacks("70004")
	search("header", "trace=t-1", "ff 00 62 69")
	p.click("td a", "")
	p.see("000000 ff 00 62 69 6e 61 72 79 ..binary", "trace: t-1")
	search("text", `"ORDER":70000`, `{"order":70000}`, "Searched to the end")
	p.click("td a", "")
	p.see("Message 1", "slow in flight 1 lease ends at")
}

// Goal: a message is published and settings are changed. A slip is explained.
func TestChanges(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	n.consume("orders", "billing", acknowledge)()
	p.visit(n.url)
	p.open("publish?topic=orders")
	p.fill("key", "anna")
	p.fill("headers", "a=b=c")
	p.fill("value", `{"id":12345678901234567890,"items":[1.0,{}]}`)
	p.click("button", "Publish")
	p.click("a", "message 1 of")
	p.see("anna", "a: b=c", "billing ready")
	p.wait(`document.querySelector("pre").textContent === %s`, "{\n  \"id\": 12345678901234567890,\n  \"items\": [\n    1.0,\n    {}\n  ]\n}")

	set := func(name, value string, want ...string) {
		t.Helper()
		p.fill(name, value)
		p.click("button", "Save")
		p.see("Change 1 setting?")
		p.click("dialog button", "Change")
		p.see(want...)
	}
	p.click("a", "Settings")
	p.see("revoke_max_ms")
	if bare := p.eval(`[...document.querySelectorAll(".settings label")].filter((l) => !l.querySelector("small").textContent)
		.map((l) => l.innerText)`); bare != "" {
		t.Error("without a description:", bare)
	}
	set("delivery_lease_ms", "1ms", "is out of range")
	set("delivery_lease_ms", "2m", "set on the topic")
	p.open("group?topic=orders&group=billing")
	const isSetOnGroup = `[...document.querySelectorAll(".settings .badge")].some((b) => b.textContent === "set on the group")`
	set("delivery_max_attempts", "9", "have taken effect")
	p.wait(isSetOnGroup)
	settings := must(n.admin.Group(t.Context(), "billing")).Settings
	for _, want := range []api.Setting{{Name: "delivery_lease_ms", Value: 120000, Source: "topic"}, {Name: "delivery_max_attempts", Value: 9, Source: "group"}} {
		if !slices.Contains(settings, want) {
			t.Error(settings)
		}
	}
	set("delivery_max_attempts", "", "have taken effect")
	p.wait("!" + isSetOnGroup)
}

// Goal: the page of a log shows each group's lag, and what a group has lost.
func TestLagOfGroups(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	must(n.admin.CreateTopic(t.Context(), "orders", api.TopicSpec{Partitions: 1}))
	must(n.admin.CreateGroup(t.Context(), "orders", "orders/billing", api.GroupSpec{Order: api.OrderKey}))
	n.publish("orders", 7, order)
	must(n.admin.CreateGroup(t.Context(), "orders", "orders/mail", api.GroupSpec{Start: "latest"}))
	n.publish("orders", 2, order)
	p.visit(n.url)
	p.open("topic?topic=orders")
	column := func(title, want string) {
		t.Helper()
		p.wait(`(() => {
			const [head, ...rows] = document.querySelector("table").rows;
			const at = [...head.cells].findIndex((cell) => cell.textContent === %s);
			return rows.map((row) => row.cells[at]?.textContent).join(" ") === %s;
		})()`, title, want)
	}
	column("Lag", "9 2")
	p.lacks("Lost")

	must(n.admin.SetTopic(t.Context(), "orders", map[string]string{"retention_ms": "1", "retention_force": "true"}))
	column("Lost", "9 2")
	p.open("group?topic=orders&group=orders%2Fbilling")
	p.see("Lost: 9 messages")
}

// Goal: one of 1000 dead letters is found and retried in at most five clicks
// from the first page, for its group alone. A selection, an error and all are
// changed after a question with their number.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", nil).dial("")
	n.publish("orders", 1000, order)
	n.kill("orders", "billing", 1000, func(d *client.Delivery) string {
		if strings.HasSuffix(string(d.Value), "00}") {
			return "no address"
		}
		return "card declined for " + string(d.Value)
	})
	p.visit(n.url)
	p.click("a.tile", "Dead")
	p.click("td a", "orders")
	p.see("1,000 dead letters", `card declined for {"order":#} last at`, " 990 ↻ no address last at")
	p.fill("text", "70777")
	p.see("Redrive all 1 ")
	p.click("td button.small", "Redrive")
	p.see("Redrive 1 dead letter of orders?")
	p.click("dialog button", "Redrive 1")
	p.see("Redriven: 1 dead letter.", "No dead letter matches.")
	if t.Log(p.clicks, "clicks"); p.clicks > 5 {
		t.Error("too many clicks")
	}
	if lag := must(n.admin.Group(t.Context(), "billing")).Lag; lag != 1 {
		t.Errorf("the group has %d messages again", lag)
	}

	p.fill("text", "")
	p.click(".errors button", "no address")
	p.see("Purge all 10 ")
	p.click("button.letter", "")
	p.see("rejected at attempt 1", `"order": 70`)
	p.click(".detail button", "Purge")
	p.click("dialog button", "Purge 1")
	p.see("Purge all 9 ")
	p.click("tbody:nth-of-type(1) input", "")
	p.click("tbody:nth-of-type(3) input", "")
	p.click("button", "Purge 2 selected")
	p.click("dialog button", "Purge 2")
	p.click("button", "Redrive all 7")
	p.click("dialog button", "Redrive 7")
	p.see("Redriven: 7 dead letters.", "All errors 989")
	p.click(".errors button", "All errors")
	p.click("button", "Show more")
	p.see("100 shown.")

	// Enter on the question cancels it. And one that comes meanwhile stays.
	p.click("button", "Purge all 989")
	p.see("Purge 989 dead letters of orders?", "does not erase")
	p.press("Enter", 13)
	p.wait(`!document.querySelector("dialog")`)
	p.click("button", "Purge all 989")
	p.see("Purge 989 dead letters of orders?")
	n.kill("orders", "billing", 8, func(*client.Delivery) string { return "again" })
	p.click("dialog button", "Purge 989")
	p.see("Purged: 989 dead letters.", "All errors 8 again")
}

// Goal: thousands of dead letters that lie between others take few requests,
// and the others stay.
func TestScatteredDeadLetters(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, t.TempDir(), nil).dial("")
	n.publish("orders", 8400, order)
	n.kill("orders", "billing", 8400, func(d *client.Delivery) string {
		if d.Sequence%6 == 0 {
			return "no address"
		}
		return "card declined"
	})
	p.visit(n.url)
	p.open("dead?topic=orders")
	p.click(".errors button", "card declined")
	p.click("button", "Redrive all 7,000")
	p.eval(`(window.changes = 0, new PerformanceObserver((list) => changes += list.getEntries().filter((e) => e.name.includes("/selected")).length)
		.observe({type: "resource"}))`)
	p.click("dialog button", "Redrive 7,000")
	began := time.Now()
	p.see("Redriven: 7,000 dead letters.", "All errors 1,400 no address")
	t.Log(p.eval("changes"), "requests in", time.Since(began))
	if p.eval("changes > 0 && changes < 100") != "true" {
		t.Error("too many requests")
	}
	if lag := must(n.admin.Group(t.Context(), "billing")).Lag; lag != 7000 {
		t.Errorf("the group has %d messages again", lag)
	}
}
