package failover

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/wire"
)

// history is what load.py writes.
type history struct {
	Calls  []call
	Faults []fault
}

// call is one call of the SDK, with all its tries.
type call struct {
	Action, Queue, Error string
	Call, Return         checker.Time
	Tries                []try

	Body, Key, MessageID string       // of a send
	Lease                checker.Time // of a receive
	Messages             []message    // of a receive
	Receipt              string       // of a delete
}

type try struct {
	Node   string // as the proxy names it
	Status int    // 0 without an answer
}

type message struct {
	MessageID, ReceiptHandle, Body string
	Attributes                     struct{ MessageGroupID, ApproximateReceiveCount string }
}

type fault struct {
	Signal, Node string
	From, To     checker.Time
}

// hit returns the signal that a node was under during a call, or "".
func (h *history) hit(c *call, node string) string {
	for _, f := range h.Faults {
		if f.Node == node && f.From <= c.Return && c.Call <= f.To {
			return f.Signal
		}
	}
	return ""
}

// failedCalls finds calls that failed although the node of their last try was
// neither dead nor paused.
func (h *history) failedCalls() (found []string) {
	for _, c := range h.Calls {
		if c.Error == "" {
			continue
		}
		if len(c.Tries) > 0 {
			if signal := h.hit(&c, c.Tries[len(c.Tries)-1].Node); signal == "SIGKILL" || signal == "SIGSTOP" {
				continue
			}
		}
		found = append(found, fmt.Sprintf("failed-call: %s at %d, tries %v: %s", c.Action, c.Call, c.Tries, c.Error))
	}
	return found
}

// failedTries finds errors from nodes that got no signal. The SDK's retries
// hide them, but a node has to hold a request over an election.
func (h *history) failedTries() (found []string) {
	for _, c := range h.Calls {
		for _, t := range c.Tries {
			if t.Status >= 400 && h.hit(&c, t.Node) == "" {
				found = append(found, fmt.Sprintf("failed-try: %s at %d got %d from node %s", c.Action, c.Call, t.Status, t.Node))
			}
		}
	}
	return found
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func number(text string) uint64 { return must(strconv.ParseUint(text, 10, 64)) }

// jobs translates the history for the checker.
func (h *history) jobs() *checker.JobHistory {
	jobs := &checker.JobHistory{
		Groups:  []checker.JobGroup{{Topic: "plain"}, {Topic: "ordered.fifo", ByKey: true}},
		Drained: true, // or load.py fails
	}
	slices.SortStableFunc(h.Calls, func(a, b call) int { return cmp.Compare(a.Call, b.Call) })
	sentAt := map[string]checker.Time{} // by body
	for _, c := range h.Calls {
		if c.Action == "send_message" {
			sentAt[c.Body] = c.Call
		}
	}

	positions := map[string]wire.Receipt{} // by MessageId
	heldUntil := map[string]checker.Time{} // at least, by receipt
	for _, c := range h.Calls {
		for _, m := range c.Messages {
			receipt := must(wire.ParseReceipt(m.ReceiptHandle))
			positions[m.MessageID] = receipt
			heldUntil[m.ReceiptHandle] = max(c.Call, sentAt[m.Body]) + c.Lease
			jobs.Leases = append(jobs.Leases, checker.Lease{
				Receive: len(jobs.Receives), Receipt: receipt, Payload: number(m.Body), At: c.Return,
				Key: m.Attributes.MessageGroupID, Attempt: uint16(number(m.Attributes.ApproximateReceiveCount)),
			})
		}
		if len(c.Messages) > 0 {
			jobs.Receives = append(jobs.Receives, checker.Receive{Topic: c.Queue, Lease: c.Lease, Call: c.Call, Return: c.Return})
		}
	}
	slices.SortStableFunc(jobs.Leases, func(a, b checker.Lease) int { return cmp.Compare(a.At, b.At) })

	for _, c := range h.Calls {
		switch c.Action {
		case "send_message":
			jobs.Enqueues = append(jobs.Enqueues, c.enqueue(positions))
		case "delete_message":
			ack := checker.ReceiptCall{Kind: checker.ReceiptAck, Receipt: must(wire.ParseReceipt(c.Receipt)), Call: c.Call, Return: checker.Forever}
			// SQS also says OK to a receipt that is out of date. So an OK
			// proves the delete only while the lease runs.
			if c.Error == "" && c.Return < heldUntil[c.Receipt] {
				ack.Outcome = checker.OK
				ack.Return = c.Return
			}
			jobs.Calls = append(jobs.Calls, ack)
		}
	}
	return jobs
}

// enqueue translates a send. SQS does not say where it stored a message, but a
// receipt with the same MessageId does.
func (c *call) enqueue(positions map[string]wire.Receipt) checker.Enqueue {
	e := checker.Enqueue{
		Topic: c.Queue, Payload: number(c.Body), Key: c.Key, Call: c.Call, Return: checker.Forever,
		ID: c.Body, Window: checker.Time(24 * time.Hour), // no body may ever be stored twice
	}
	if c.Error != "" {
		return e
	}
	position, ok := positions[c.MessageID]
	if !ok {
		// Nobody received it. A made-up position lets the checker find it lost.
		position = wire.Receipt{Partition: math.MaxUint16, Sequence: e.Payload}
	}
	e.Outcome = checker.OK
	e.Return = c.Return
	e.Partition = position.Partition
	e.Sequence = position.Sequence
	return e
}

// sendOrder finds messages of a key that were not stored in the order of their
// sends. The checker holds deliveries to the stored order. A key has one
// sender, which waits for each answer.
func sendOrder(jobs *checker.JobHistory) (found []string) {
	last := map[string]checker.Enqueue{}
	for _, e := range jobs.Enqueues {
		if e.Key == "" || e.Outcome != checker.OK {
			continue
		}
		if before, ok := last[e.Key]; ok && (e.Partition != before.Partition || e.Sequence <= before.Sequence) {
			found = append(found, fmt.Sprintf("send-order: message %d of key %s is not stored behind %d", e.Payload, e.Key, before.Payload))
		}
		last[e.Key] = e
	}
	return found
}

func (h *history) judge() []string {
	jobs := h.jobs()
	verdict := checker.CheckJobs(jobs, checker.Options{})
	found := slices.Concat(h.failedCalls(), h.failedTries(), sendOrder(jobs), verdict.Inconclusive)
	for _, f := range verdict.Findings {
		found = append(found, f.Property+": "+f.What)
	}
	return found
}

// counts says how much the run did, and how many tries the SDK had to repeat.
func (h *history) counts() map[string]int {
	counts := map[string]int{}
	for _, f := range h.Faults {
		counts[f.Signal]++
	}
	var stored []checker.Time
	for _, c := range h.Calls {
		counts[c.Action]++
		if c.MessageID != "" {
			stored = append(stored, c.Return)
		}
		if c.Error != "" {
			counts["failed calls"]++
		}
		for _, m := range c.Messages {
			if m.Attributes.ApproximateReceiveCount != "1" {
				counts["redeliveries"]++
			}
		}
		for _, t := range c.Tries {
			if t.Status == 0 {
				counts["tries without an answer"]++
			} else if t.Status != 200 {
				counts[fmt.Sprintf("tries with %d under %s", t.Status, cmp.Or(h.hit(&c, t.Node), "no signal"))]++
			}
		}
	}

	const pause = "longest time without a send, in ms"
	slices.Sort(stored)
	for i := 1; i < len(stored); i++ {
		counts[pause] = max(counts[pause], int((stored[i]-stored[i-1])/1e6))
	}
	return counts
}

// Goal: while the leader fails, no call fails unless its own node did, nothing
// is lost or stored twice, leases hold, and so does the order of a key.
func TestHistory(t *testing.T) {
	path := os.Getenv("MORTARMQ_SQS_HISTORY")
	if path == "" {
		t.Skip(".ci/examples nightly writes a history, and sets MORTARMQ_SQS_HISTORY")
	}
	var h history
	if err := json.Unmarshal(must(os.ReadFile(path)), &h); err != nil {
		t.Fatal(err)
	}
	counts := h.counts()
	t.Logf("%s", must(json.MarshalIndent(counts, "", "  ")))
	for _, name := range []string{"SIGKILL", "SIGSTOP", "SIGTERM", "delete_message", "redeliveries"} {
		if counts[name] == 0 {
			t.Errorf("the run had no %s", name)
		}
	}
	for _, finding := range h.judge() {
		t.Error(finding)
	}
}

// Goal: each kind of failure survives the translation, and is found.
func TestPlanted(t *testing.T) {
	const s = checker.Time(time.Second)
	send := func(at checker.Time, body string) []call {
		return []call{{Action: "send_message", Queue: "ordered.fifo", Call: at * s, Return: at*s + 1, Body: body, Key: "k", MessageID: body}}
	}
	// handle is a receive and its delete. The delivery id is the time.
	handle := func(at checker.Time, body string, sequence uint64) []call {
		m := message{MessageID: body, Body: body, ReceiptHandle: wire.Receipt{Sequence: sequence, DeliveryID: uint64(at)}.String()}
		m.Attributes.MessageGroupID = "k"
		m.Attributes.ApproximateReceiveCount = "1"
		return []call{
			{Action: "receive_message", Queue: "ordered.fifo", Call: at * s, Return: at*s + 1, Lease: 10 * s, Messages: []message{m}},
			{Action: "delete_message", Call: at*s + 2, Return: at*s + 3, Receipt: m.ReceiptHandle},
		}
	}
	failed := func(node string) []call {
		return []call{{Action: "receive_message", Error: "502", Call: s, Return: 2 * s, Tries: []try{{node, 502}}}}
	}
	for want, calls := range map[string][][]call{
		"":                           {send(1, "1"), handle(2, "1", 1)[:1], handle(13, "1", 1), failed("1")},
		"failed-call":                {failed("2")},
		"failed-try":                 {{{Action: "receive_message", Tries: []try{{"2", 503}, {"3", 200}}}}},
		"send-order":                 {send(1, "1"), send(2, "2"), handle(3, "2", 1), handle(4, "1", 2)},
		checker.PropertyJobEnds:      {send(1, "1")},
		checker.PropertyOneRecord:    {send(1, "1"), handle(2, "1", 1), handle(3, "1", 2)},
		checker.PropertyLeaseOverlap: {send(1, "1"), handle(2, "1", 1)[:1], handle(5, "1", 1)},
		checker.PropertyReceipts:     {send(1, "1"), handle(2, "1", 1), handle(20, "1", 1)},
		checker.PropertyKeyOrder:     {send(1, "1"), send(2, "2"), handle(3, "2", 2), handle(4, "1", 1)},
	} {
		h := history{Calls: slices.Concat(calls...), Faults: []fault{{"SIGKILL", "1", s, 2 * s}}}
		found := strings.Join(h.judge(), "\n")
		if !strings.HasPrefix(found, want) || want == "" && found != "" {
			t.Errorf("want %q, found %q", want, found)
		}
	}
}
