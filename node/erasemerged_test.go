package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// rebuild returns a PUB to q with the name rebuild.
func (f *flows) rebuild(key string, flags uint16, headers []byte) []byte {
	topic, _ := f.node.view.TopicByName([]byte("q"))
	m := wire.Pub{TopicID: uint16(topic.ID), Flags: wire.FlagPubName | flags, Name: []byte("rebuild"), Key: []byte(key), Headers: headers}
	if len(headers) > 0 {
		m.Flags |= wire.FlagPubHeaders
	}
	return m.Append(nil)
}

// Goal: an erasure is rejected while its job also does another key's work,
// however that came about, also after a restart. It names the job.
func TestEraseMergedJob(t *testing.T) {
	t.Parallel()
	ifRunning := string(rune(joboption.IfRunning.Tag))
	joins := wire.AppendHeader(nil, ifRunning, joboption.Join)
	cancels := wire.AppendHeader(nil, ifRunning, joboption.Cancel)
	handlerOf := func(key string) []byte { return wire.Headers(nil).WithHandlerKey([]byte(key), 0) }
	for name, publishes := range map[string]func(*flows) [2][]byte{
		"kept":   func(f *flows) [2][]byte { return [...][]byte{f.rebuild("cust-17", 0, nil), f.rebuild("other", 0, nil)} },
		"no key": func(f *flows) [2][]byte { return [...][]byte{f.rebuild("cust-17", 0, nil), f.rebuild("", 0, nil)} },
		"joined": func(f *flows) [2][]byte {
			return [...][]byte{f.rebuild("cust-17", 0, joins), f.rebuild("other", 0, joins)}
		},
		"replaced": func(f *flows) [2][]byte {
			return [...][]byte{f.rebuild("other", 0, nil), f.rebuild("cust-17", wire.FlagPubReplace, nil)}
		},
		"cancels": func(f *flows) [2][]byte {
			return [...][]byte{f.rebuild("other", 0, nil), f.rebuild("cust-17", 0, cancels)}
		},
		"handlers": func(f *flows) [2][]byte {
			return [...][]byte{f.rebuild("", 0, handlerOf("cust-17")), f.rebuild("", 0, handlerOf("other"))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, r := newErasable(t), erasureOfCustomer()
			f.set("q", op.SettingReplaceKeepsDue, 0)
			for _, frame := range publishes(f) {
				f.equal(f.try(frame).Code, wire.CodeOK)
			}
			f.pass(2 * clock.Minute)
			f.crash(simdisk.PowerLoss)
			f.login("all")
			f.equal(f.node.machine.Check(), nil)

			job := f.receive("q")
			for _, r := range []api.ErasureReceipt{r, inspect.ReceiptOfJob([16]byte{2}, "q", job.id.String())} {
				refusal := f.ask(query.New(operator.Erase{Receipt: r}))
				f.equal(refusal.Code, wire.CodeGroupExistsMismatch)
				f.contains(refusal.Message, job.id.String())
				plan := f.plan(r)
				f.equal(plan.Refusal, refusal.Message)
				f.equal(plan.RefusalCode, refusal.Code.String())
			}
			f.equal(f.node.view.Erasures().Any(), false)
			f.equal(f.finish(job, "1"), wire.CodeOK)
			answerTo(f, operator.Erase{Receipt: r})
			f.awaitErasure(r)
		})
	}
}

// Goal: the caller can accept the loss. None needs accepting if only the key's
// own publishes were merged, or if the job belongs to the other key.
func TestEraseMergedJobProceeds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		first, second        string
		acceptLoss, isErased bool
	}{{"cust-17", "other", true, true}, {"cust-17", "cust-17", false, true}, {"cust-17", "", false, true}, {"other", "cust-17", false, false}} {
		f, r := newErasable(t), erasureOfCustomer()
		f.equal(f.try(f.rebuild(c.first, 0, nil)).Code, wire.CodeOK)
		f.equal(f.try(f.rebuild(c.second, 0, wire.Headers(nil).WithHandlerKey([]byte("cust-17"), 0))).Code, wire.CodeOK)
		answerTo(f, operator.Erase{Receipt: r, AcceptLoss: c.acceptLoss})
		f.awaitErasure(r)
		f.equal(f.node.view.Names().Counts().Jobs == 0, c.isErased)
	}
}

// Goal: a publish that is merged while the erasure is being proposed is not
// lost.
func TestEraseBehindMergedPublish(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	f.equal(f.try(f.rebuild("cust-17", 0, nil)).Code, wire.CodeOK)
	f.pass(clock.Second)
	f.p.send(f.rebuild("other", 0, nil))
	f.until("the proposal", func() bool { return f.node.Pending() > 0 })
	refusal := f.ask(query.New(operator.Erase{Receipt: erasureOfCustomer()}))
	f.contains(refusal.Message, "a job that the erasure would cancel")
	f.equal(f.node.view.Erasures().Any(), false)
}
