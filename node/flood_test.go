package node

import (
	"bytes"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// flood is a queue with publishers that each keep 400 jobs of 1 KiB under way.
// Its backlog is on disk.
type flood struct {
	*harness
	pub        []byte
	publishers []*loadClient
	sent       []int
	worker     *remote
	receives   uint64
	done       int // jobs that the worker has got
	queuedMax  int // ops in the log's queue
}

func newFlood(t *testing.T) *flood {
	f := &flood{harness: newHarness(t, func(c *Config) { c.Store.TailBytesMax, c.Store.JournalCapBytes = 1<<20, 1<<30 })}
	f.tick = 200 * clock.Microsecond
	var d wire.DeclareResult
	p := f.connect()
	p.check(d.Decode(p.ok((&wire.Declare{Topic: []byte("jobs"), PartitionCount: 1, Flags: wire.FlagDeclareQueue}).Append(nil))))
	f.pub = (&wire.Pub{TopicID: d.TopicID, Value: make([]byte, 1024)}).Append(nil)
	for range 20 {
		f.publishers, f.sent = append(f.publishers, f.connectLoad()), append(f.sent, 0)
	}
	return f
}

// startWorker starts a worker with four receives. It acknowledges at once.
func (f *flood) startWorker() {
	f.worker = f.connect()
	var out []byte
	receive := func() {
		f.receives++
		m := wire.Receive{Topic: []byte("jobs"), ID: f.receives, MaxMsgs: 512, MaxBytes: 1 << 20, LeaseMillis: 60_000, Flags: wire.FlagReceiveWait}
		f.worker.send(m.Append(out))
		out = nil
	}
	f.worker.onFrame = func(frame wire.Frame) {
		switch frame.Op {
		case wire.OpMsg:
			var m wire.Msg
			f.worker.check(m.Decode(frame.Payload))
			ack := m.Receipt(wire.ClusterTag(f.config.NewClusterID)).Ack()
			out = ack.Append(out)
			f.done++
		case wire.OpNotice:
			receive()
		case wire.OpErr:
			f.t.Fatalf("the worker is refused: %s", frame.Payload)
		default:
		}
	}
	for range 4 {
		receive()
	}
}

// run runs until at least so many more jobs are published, and returns how many
// each publisher has got through.
func (f *flood) run(jobs int) (published []int, sum int) {
	published, f.done, f.queuedMax = make([]int, len(f.publishers)), 0, 0
	f.until("the publishes", func() bool {
		for i, p := range f.publishers {
			if p.errs > 0 {
				f.t.Fatalf("a publisher is refused: %s", p.last)
			}
			if n := 400 + p.results - f.sent[i]; n > 0 {
				p.send(bytes.Repeat(f.pub, n))
				f.sent[i] += n
				published[i] += n
				sum += n
			}
		}
		f.queuedMax = max(f.queuedMax, f.node.refs.Len())
		return sum >= jobs
	})
	return published, sum
}

// Goal: beside publishers that never wait, a worker gets a like share of the
// log, and no publisher starves. Without a worker nothing holds them back.
func TestWorkersKeepTheirShare(t *testing.T) {
	testtime.Heavy(t)
	f := newFlood(t)
	f.run(20_000)
	if f.queuedMax < 4000 {
		t.Errorf("publishers alone have only %d ops in the log's queue", f.queuedMax)
	}

	f.startWorker()
	f.run(25_000)
	published, sum := f.run(30_000)
	t.Logf("%d jobs done, published: %v", f.done, published)
	if f.done < sum/3 {
		t.Errorf("%d jobs are done while %d are published", f.done, sum)
	}
	if slices.Min(published) < sum/len(published)/4 {
		t.Errorf("the publishers' shares are %v", published)
	}
}
