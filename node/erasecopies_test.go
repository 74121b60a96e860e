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

// Goal: a rerun cannot copy a job that is being erased, by its key or its id.
// The copy would be younger than the erasure, and so would stay.
func TestRerunOfErasedJobIsRejected(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	var jobs []flowJob
	keys := []string{personal, "", "other"}
	for _, key := range keys {
		jobs = append(jobs, f.startWith(key, "1", api.Options{}))
		f.equal(f.finish(jobs[len(jobs)-1], "2"), wire.CodeOK)
	}
	receipts := []api.ErasureReceipt{
		inspect.ReceiptOfKey([16]byte{1}, []byte(personal), nil), inspect.ReceiptOfJob([16]byte{2}, "q", jobs[1].id.String()),
	}
	for i, want := range []wire.Code{wire.CodeMalformedPayload, wire.CodeMalformedPayload, wire.CodeOK} {
		if i < len(receipts) {
			answerTo(f, operator.Erase{Receipt: receipts[i]})
		}
		rerun := operator.Publish{Topic: "q", Key: []byte(keys[i]), CopyOf: machine.JobPlace{Sequence: op.Sequence(jobs[i].Sequence)}}
		f.equal(f.ask(query.New(rerun)).Code, want)
	}
	f.awaitErasure(receipts[1])
}

// Goal: a subscriber that rejects an event just after its removal does not
// bring the content back into the journal, which is already being wiped.
func TestLateRejectOfErasedEvent(t *testing.T) {
	t.Parallel()
	for _, millis := range []clock.Duration{0, 2, 10, 50, 100, 300, 600} {
		rejectErasedEvent(newErasable(t), millis*clock.Millisecond)
	}
}

func rejectErasedEvent(f *flows, after clock.Duration) {
	answerTo(f, operator.Configure{Configuration: op.Configuration{Topic: "log", Create: true, Partitions: 1}})
	for _, key := range []string{"other", personal, "other"} {
		answerTo(f, operator.Publish{Topic: "log", Key: []byte(key)})
	}
	topic, _ := f.node.view.TopicByName([]byte("log"))
	subscriber := f.connect()
	subscriber.join(uint16(topic.ID), "g", 1, 10)
	events := subscriber.consume(3)

	r := inspect.ReceiptOfKey([16]byte{1}, []byte(personal), []string{"log"})
	answerTo(f, operator.Erase{Receipt: r})
	f.until("the removal", func() bool { return f.node.view.Erasures().LastRemoved() != 0 })
	f.pass(after)
	late := nackOf(&events[1], wire.NackReject)
	subscriber.send(late.Append(nil))
	f.pass(10 * clock.Millisecond)
	f.awaitErasure(r)
}

// Goal: a later publish is not merged into a job of the same name that is about
// to be erased. Its next try stores a job, which stays.
func TestNameOfErasedJobIsNotJoined(t *testing.T) {
	t.Parallel()
	f := newErasable(t)
	topic, _ := f.node.view.TopicByName([]byte("q"))
	publish := func() wire.Code {
		return f.try((&wire.Pub{TopicID: uint16(topic.ID), Flags: wire.FlagPubName, Name: []byte("sync"), Key: []byte("cust-17")}).Append(nil)).Code
	}
	f.equal(publish(), wire.CodeOK)
	r := inspect.ReceiptOfKey([16]byte{1}, []byte("cust-17"), nil)
	answerTo(f, operator.Erase{Receipt: r})
	for tries := 0; publish() != wire.CodeOK && tries < 100; tries++ {
		f.pass(10 * clock.Millisecond)
	}
	f.awaitErasure(r)
	f.equal(f.receive("q").Sequence, uint64(2))
}
