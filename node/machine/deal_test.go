package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// oneJob is a queue of format 5 with one job, and no backoff.
type oneJob struct {
	*log
	group    op.GroupID
	delivery op.DeliveryID
}

func newOneJob(t *testing.T, settings op.Overrides) *oneJob {
	l := newLog(t, op.Settings{Version: op.VersionFifth})
	l.h.LogTime = 1
	c := op.Configuration{Topic: "q", Create: true, Queue: true, Settings: settings.With(op.SettingBackoffBase, 0)}
	c.SetDeadLetterTopic, c.DeadLetterTopic = true, "dead"
	res := l.must(c.Op())
	l.publish(res.TopicID, 0, 1)
	return &oneJob{log: l, group: res.Group}
}

// lease applies a Deal for the job at a wall time.
func (q *oneJob) lease(wall uint64) Result {
	q.delivery++
	o := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: q.delivery, Timestamp: wall}
	o.AppendStep(op.Step{Action: op.ActionLease, Sequence: 1, Receive: 1, LeaseMillis: 1000})
	return q.must(o)
}

func (q *oneJob) nack(text string) Result {
	return q.must(op.Op{Kind: op.KindNack, Group: q.group, Sequence: 1, Delivery: q.delivery, Text: []byte(text)})
}

// Goal: with dead_letter_on_receive a job without attempts dies at its next
// lease, and only if its dead-letter topic exists.
func TestDeadLetterOnReceive(t *testing.T) {
	q := newOneJob(t, op.Overrides("").With(op.SettingAttempts, 1).With(op.SettingDeadLetterOnReceive, 1))
	for range 2 {
		if res := q.lease(1); res.Count != 1 || res.Dead || q.nack("").Dead {
			t.Fatalf("the job has died without a dead-letter topic: %+v", res)
		}
	}
	q.topic("dead", 1)
	if res := q.lease(1); res.Count != 0 || !res.Dead || q.cursor(q.group, 0).Dead != 1 {
		t.Errorf("the job has not died: %+v", res)
	}
}

// Goal: a job keeps the time of its first delivery, also in a checkpoint, with
// and without a text.
func TestFirstDeliveryTime(t *testing.T) {
	q := newOneJob(t, "")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, text := range []string{"", "failed"} {
		q.lease(uint64(100 + i))
		q.nack(text)

		m := New()
		q.m.BeginCheckpoint()
		must(m.LoadMetadata(q.m.EncodeMetadata(nil)))
		for kind, load := range []func([]byte) error{m.LoadLogPiece, m.LoadCursorPiece} {
			for done := false; !done; {
				var piece []byte
				piece, done = q.m.NextCheckpointPiece(PieceKind(kind), nil, wire.MaxValueLen)
				must(load(piece))
			}
		}
		must(m.FinishLoad())
		if d, _ := m.View().Delivery(q.group, 0, 1); d.First != 100 || m.Digest() != q.m.Digest() {
			t.Errorf("after delivery %d the checkpoint has %+v", i+1, d)
		}
	}
}
