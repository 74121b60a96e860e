package node

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// publishFrom publishes to a topic as a handler of the key handlerKey does.
func (f *flows) publishFrom(handlerKey, topic, key, value string) {
	headers := wire.AppendHeader(nil, wire.HeaderHandlerKey, wire.KeyDigest([]byte(handlerKey)))
	answerTo(f, operator.Publish{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: headers})
}

// Goal: wherever the content of a handler's publish has got to, an erasure of
// the handler's key demands a choice, and then follows it.
func TestErasePublishedByHandler(t *testing.T) {
	t.Parallel()
	const text = `"` + personal + `"`
	for fate, play := range map[string]func(*flows){
		"waiting": func(*flows) {},
		"running": func(f *flows) { f.save(f.receive("q"), "step", text) },
		"dead":    func(f *flows) { f.reject(f.receive("q")) },
		"done and forgotten": func(f *flows) {
			job := f.receive("q")
			spawn := wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte("kids")}
			spawn.Children = []wire.Pub{{Value: []byte(text)}}
			f.mustCall(job, "set", spawn)
			f.equal(f.finish(f.receive("kids"), text), wire.CodeOK)
			f.equal(f.finish(job, text), wire.CodeOK)
			f.forgetJobs()
		},
	} {
		t.Run(fate, func(t *testing.T) {
			f := newErasable(t)
			f.publishFrom("cust-17", "q", "", text)
			play(f)

			r := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), nil)
			refusal := f.ask(query.New(inspect.PlanErasure{Receipt: r, IsQuick: true}))
			f.equal(refusal.Code, wire.CodeMalformedPayload)
			f.equal(strings.Contains(refusal.Message, "without a key, in q"), true)
			f.equal(answerTo(f, inspect.PlanErasure{Receipt: r, KeepsPublished: true}).Plan.Total, api.ErasureCounts{})
			r.ErasesPublished = true
			f.equal(f.plan(r).Total == api.ErasureCounts{}, false)
			answerTo(f, operator.Erase{Receipt: r})
			f.awaitErasure(r)
			f.equal(f.erasure(r).ErasesPublished, true)
		})
	}
}

// Goal: a publish with a key of its own, one from another key's handler, and
// one outside the erasure's topics need no choice, and are never erased.
func TestErasePublishedSparesOthers(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	f.connect().declare("log", 1)
	f.publishFrom("cust-17", "log", "", personal)
	f.publishFrom("cust-17", "q", "order-1", "1")
	f.publishFrom("cust-18", "q", "", "2")
	f.publishFrom("cust-17", "kids", "", "3")
	f.equal(f.plan(inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), []string{"q"})).Total, api.ErasureCounts{})

	r := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), []string{"q", "log"})
	r.ErasesPublished = true
	f.equal(f.eraseAsPlanned(r), api.ErasureCounts{Messages: 1})
}
