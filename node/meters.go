package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// meters are what the node measures of itself since it started, for operators.
// The machine counts what must survive a restart.
type meters struct {
	resultsDropped uint64 // for want of disk space
	chunksDropped  uint64

	flush        inspect.Histogram // microseconds from a batch's submission to the end of its sync
	batchBytes   inspect.Histogram
	entryOps     inspect.Histogram // ops of one entry
	submittedAt  clock.Instant     // of the batch in flight
	pendingBytes int               // of the batch in flight, 0 for none

	latency latencies         // publish to first delivery, over the last minute
	e2e     inspect.Histogram // the same observations since the start, in milliseconds

	// earlyLeases are proposed for jobs whose publishes were not applied yet.
	earlyLeases container.FIFO[op.DeliveryID]

	turnEntriesMax int // of the turns that began after recovery

	checkpoint   op.Number // of the last one that was completed, 0 for none
	checkpointAt clock.Instant
}

func newMeters() meters {
	return meters{
		flush:      inspect.NewHistogram(50, 2),  // 50 us to 3.3 s
		batchBytes: inspect.NewHistogram(256, 2), // to 16 MiB
		entryOps:   inspect.NewHistogram(1, 2),   // to 65536
		e2e:        inspect.NewHistogram(1, 2),   // 1 ms to 66 s
	}
}

// batchSubmitted records that a batch goes to the journal.
func (m *meters) batchSubmitted(now clock.Instant, bytes int) {
	m.submittedAt, m.pendingBytes = now, bytes
}

// batchFlushed records that the batch in flight is synced.
func (m *meters) batchFlushed(now clock.Instant) {
	if m.pendingBytes == 0 {
		return
	}
	m.flush.Observe(uint64(now.Sub(m.submittedAt)/clock.Microsecond), 1)
	m.batchBytes.Observe(uint64(m.pendingBytes), 1)
	m.pendingBytes = 0
}

// checkpointDone records that the checkpoint of an entry is durable.
func (m *meters) checkpointDone(now clock.Instant, number op.Number) {
	m.checkpoint = number
	m.checkpointAt = now
}

// observeDeliver measures the run of messages of a Deliver op, which is
// proposed in the turn that sends them. Messages that the applied state has as
// delivered are redelivered now and do not count. Nor do dead letters, which
// are as old as their first publish.
func (m *meters) observeDeliver(n *Node, o *op.Op) {
	g, ok := n.view.Group(o.Group)
	if !ok || g.Topic.IsTwin() {
		return
	}
	c, ok := n.view.Cursor(o.Group, o.Partition)
	end := o.Sequence + op.Sequence(o.Count)
	first := max(o.Sequence, c.NextFirst)
	if !ok || first >= end {
		return
	}
	count := uint32(end - first)
	m.observeLatency(n, g.Topic, o.Partition, first, (count+1)/2)
	m.observeLatency(n, g.Topic, o.Partition, end-1, count/2)
}

// observeDispatch measures the first deliveries of a dispatch batch, as
// observeDeliver does. Its MSGs leave one sync later, which is not counted.
func (m *meters) observeDispatch(n *Node, o *op.Op) {
	g, ok := n.view.Group(o.Group)
	if !ok || g.Topic.IsTwin() {
		return
	}
	var first, last op.Step
	var queue machine.QueueView // of partition
	var mayHaveWaited bool      // for a backoff or a delay; otherwise no job needs a lookup
	partition, count := -1, uint32(0)
	for i := range o.Steps() {
		s := o.Step(i)
		if s.Action != op.ActionLease {
			continue
		}
		if int(s.Partition) != partition {
			partition = int(s.Partition)
			queue = n.view.Queue(o.Group, s.Partition)
			_, hasRetries := queue.NextRetry(machine.Delayed{})
			_, hasDelayed := queue.NextDeferred(machine.Delayed{})
			mayHaveWaited = hasRetries || hasDelayed
		}
		if s.Sequence > queue.Last {
			m.earlyLeases.Push(o.Delivery + op.DeliveryID(i))
			continue
		}
		if mayHaveWaited && s.Sequence < queue.NextFirst() && !queue.IsQueued(s.Sequence) {
			continue
		}
		if count == 0 {
			first = s
		}
		last = s
		count++
	}
	if count > 0 {
		m.observeLatency(n, g.Topic, first.Partition, first.Sequence, (count+1)/2)
		m.observeLatency(n, g.Topic, last.Partition, last.Sequence, count/2)
	}
}

// observeEarlyLeases measures the deliveries of an applied dispatch batch that
// had no records when it was proposed.
func (m *meters) observeEarlyLeases(n *Node, o *op.Op) {
	for !m.earlyLeases.Empty() && *m.earlyLeases.First() < o.Delivery+op.DeliveryID(o.Steps()) {
		id := m.earlyLeases.Pop()
		if id < o.Delivery { // its batch was lost with an earlier epoch
			continue
		}
		s := o.Step(int(id - o.Delivery))
		if d, ok := n.view.Delivery(o.Group, s.Partition, s.Sequence); ok && d.Delivery == id {
			g, _ := n.view.Group(o.Group)
			m.observeLatency(n, g.Topic, s.Partition, s.Sequence, 1)
		}
	}
}

// observeLatency counts the latency of one message for as many as given. A
// record that is not in memory is left out.
func (m *meters) observeLatency(n *Node, t op.TopicID, p op.PartitionID, seq op.Sequence, messages uint32) {
	rec, found := n.record(segment.ForMetric, t, p, seq)
	if found != session.LookupHit {
		return
	}
	ms := uint64(0)
	if w := uint64(n.now.Wall); w > rec.Timestamp {
		ms = w - rec.Timestamp
	}
	m.latency.observe(n.now.Mono, ms, messages)
	m.e2e.Observe(ms, uint64(messages))
}
