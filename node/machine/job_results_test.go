package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// resultQueue is a queue whose jobs all run.
type resultQueue struct {
	*trackedQueue
	first op.DeliveryID // of job 1
}

func newResultQueue(t *testing.T, jobs int) *resultQueue {
	q := &resultQueue{trackedQueue: newTrackedQueue(t, false)}
	q.publish(1, 0, jobs)
	q.leaseAll(jobs)
	return q
}

func (q *resultQueue) leaseAll(jobs int) {
	q.first += 1000
	for i := range jobs {
		o := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: q.first + op.DeliveryID(i)}
		o.AppendStep(op.Step{Sequence: op.Sequence(i + 1), Receive: op.ReceiveID(o.Delivery), LeaseMillis: wire.MaxLeaseMillis})
		q.must(o)
	}
}

func (q *resultQueue) ackOp(seq op.Sequence) op.Op {
	return op.Op{Kind: op.KindAck, Group: q.group, Sequence: seq, Delivery: q.first + op.DeliveryID(seq-1), HasResult: true, Value: []byte("x")}
}

// hasHeads checks where the chains of the first blocks begin.
func (q *resultQueue) hasHeads(t *testing.T, want ...op.Sequence) {
	t.Helper()
	for block, head := range want {
		if got := q.v.Results().Newest(q.group, 0, op.Sequence(block*ResultBlock+1)); got != head {
			t.Errorf("the chain of block %d begins at %d, want %d", block, got, head)
		}
	}
}

// Goal: only an ack that counts appends a result, which names the last one of
// its block. The chains outlast a checkpoint, and go with their records.
func TestResultChains(t *testing.T) {
	q := newResultQueue(t, 3*ResultBlock)
	for i, x := range []struct{ job, previous op.Sequence }{{5, 0}, {ResultBlock, 0}, {2, 1}, {ResultBlock + 9, 2}, {ResultBlock - 1, 3}} {
		a := q.must(q.ackOp(x.job)).Append
		if a.Partition != op.ResultsPartition || a.Sequence != op.Sequence(i+1) || a.Previous != x.previous {
			t.Errorf("job %d: %+v", x.job, a)
		}
		q.refused(wire.CodeUnknownDelivery, q.ackOp(x.job))
	}
	q.m.BeginCheckpoint()
	want := q.m.Digest()
	q.m = q.checkpoint(q.m.EncodeMetadata(nil), func() {})
	if q.v = q.m.View(); q.m.Digest() != want {
		t.Fatal("the checkpoint has another digest")
	}
	q.hasHeads(t, 5, 4, 0)

	q.must(op.Op{Kind: op.KindTrim, Topic: 1, Partition: op.ResultsPartition, Sequence: 4})
	q.hasHeads(t, 5, 0, 0)
	if res := q.must(op.Op{Kind: op.KindTrim, Topic: 1, Partition: op.ResultsPartition, Sequence: 5}); res.Cut != 5 || q.v.Results().Chains() != 0 {
		t.Errorf("%+v, and %d chains", res, q.v.Results().Chains())
	}
}

// Goal: a job that runs again after a reset does not have its old result.
func TestResetForgetsResults(t *testing.T) {
	q := newResultQueue(t, 1)
	q.must(q.ackOp(1))
	q.must(op.Op{Kind: op.KindGroupReset, Group: q.group, Sequence: 1})
	q.leaseAll(1)
	plain := q.ackOp(1)
	plain.HasResult, plain.Value = false, nil
	if res := q.must(plain); res.Append.Present || q.state(1) != wire.JobDone {
		t.Errorf("%+v", res)
	}
	q.hasHeads(t, 0)
}

// Goal: a full table forgets the chain that has been idle for longest.
func TestResultChainsAreBounded(t *testing.T) {
	q := newResultQueue(t, 3*ResultBlock)
	q.m.ends.chainsLimit = 2
	for _, job := range []op.Sequence{1, ResultBlock, 2, 2 * ResultBlock} {
		q.must(q.ackOp(job))
	}
	q.hasHeads(t, 3, 0, 4)
}
