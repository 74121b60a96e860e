package node

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
)

// meters are what the node measures of itself since it started, for operators.
// The machine counts what must survive a restart.
type meters struct {
	flush        inspect.Histogram // microseconds from a batch's submission to the end of its sync
	batchBytes   inspect.Histogram
	entryOps     inspect.Histogram // ops of one entry
	submittedAt  clock.Instant     // of the batch in flight
	pendingBytes int               // of the batch in flight, 0 for none

	latency latencies         // publish to first delivery, over the last minute
	e2e     inspect.Histogram // the same observations since the start, in milliseconds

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
