package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// proposeErasure returns while the erasure's Begin is proposed but not applied.
func (f *flows) proposeErasure(r api.ErasureReceipt) {
	f.pass(clock.Second)
	f.begin(query.New(operator.Erase{Receipt: r}))
	f.until("the proposal", func() bool { return f.node.Pending() > 0 })
	f.equal(f.node.view.Erasures().Any(), false)
}

func (f *flows) publishNamed(name, key string) wire.Code {
	topic, _ := f.node.view.TopicByName([]byte("q"))
	return f.try((&wire.Pub{TopicID: uint16(topic.ID), Flags: wire.FlagPubName, Name: []byte(name), Key: []byte(key)}).Append(nil)).Code
}

// Goal: a rerun that follows an erasure in the log is rejected, even if it
// arrives before that is applied. The rerun of another job only waits.
func TestRerunBehindErasure(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]wire.Code{personal: wire.CodeMalformedPayload, "other": wire.CodeOK} {
		f := newErasable(t)
		job := f.startWith(key, "1", api.Options{})
		f.equal(f.finish(job, "2"), wire.CodeOK)
		r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil)
		f.proposeErasure(r)
		rerun := operator.Publish{Topic: "q", Key: []byte(key), CopyOf: machine.JobPlace{Sequence: op.Sequence(job.Sequence)}}
		f.equal(f.ask(query.New(rerun)).Code, want)
		f.awaitErasure(r)
	}
}

// Goal: a later job is not lost with an erased one that has its name, whatever
// its key, and however soon it follows the erasure.
func TestNamedPublishBehindErasure(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, key string
		isApplied bool
	}{{"in flight", "cust-17", false}, {"other key", "other", true}, {"no key", "", true}} {
		t.Run(c.name, func(t *testing.T) {
			f := newErasable(t)
			f.equal(f.publishNamed("sync", "cust-17"), wire.CodeOK)
			r := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), nil)
			if f.proposeErasure(r); c.isApplied {
				f.until("the beginning", f.node.view.Erasures().Any)
			}
			for tries := 0; f.publishNamed("sync", c.key) != wire.CodeOK && tries < 100; tries++ {
				f.pass(10 * clock.Millisecond)
			}
			f.awaitErasure(r)
			queue, _ := f.node.view.DefaultGroup("q")
			f.equal(f.node.view.Names().JobsNamed(queue.ID, "sync").Unstarted.Sequence, op.Sequence(2))
		})
	}
}

// Goal: an erasure does not delay a publish with the name of a job that stays.
func TestNamedPublishBesideErasure(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	f.equal(f.publishNamed("sync", "other"), wire.CodeOK)
	answerTo(f, operator.Erase{Receipt: inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), nil)})
	f.equal(f.node.view.Erasures().Removing(), 1)
	f.equal(f.publishNamed("sync", "cust-17"), wire.CodeOK)
}
