package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine/jobid"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// ReadTail asks for a page of a topic's records.
type ReadTail struct {
	Topic string
	From  Positions
	Back  uint64 // where From has no sequence, start this many records before the end
	Max   int
}

func (q ReadTail) About() query.About { return query.About{Topic: q.Topic} }

// Positions has, for each partition, the sequence to read from. An entry that
// is missing or 0 stands for the request's default.
type Positions []uint64

// Of returns the sequence for the partition p, or 0.
func (l Positions) Of(p uint16) op.Sequence {
	if int(p) < len(l) {
		return op.Sequence(l[p])
	}
	return 0
}

// Tail is the answer to ReadTail.
type Tail struct {
	Records    []format.Record
	Partitions []uint16        // the partition of each of Records
	Pending    map[int]Pending // by index in Records; most records have none
	JobTag     wire.JobTag     // with Salts, for computing the job ids of Records
	Salts      *jobid.Salts
	Next       []uint64 // for each partition, the sequence to continue from
	Removed    uint64   // records at or after ReadTail.From that retention has removed
	Bytes      int      // the approximate size of Records
}

// JobID returns the id of Records[i]. It prints as "" if the topic has no
// shared group.
func (t *Tail) JobID(i int) wire.JobID {
	return t.Salts.ID(t.JobTag, op.PartitionID(t.Partitions[i]), t.Records[i].Sequence)
}

// Pending is what the state machine knows about a message that its record does
// not say. A copy of the message needs it too.
type Pending struct {
	Due  clock.WallMillis // 0 unless it is still delayed
	Name string           // "" unless it is a named job that has not ended
}

// pending returns the Pending of a message. queue is its topic's default group,
// or 0.
func (i *Inspector) pending(t op.TopicID, queue op.GroupID, p op.PartitionID, seq op.Sequence) (x Pending) {
	if n, due := i.view.Delays().NotDue(t, p, seq, i.source.LogTime(), 1); n > 0 {
		x.Due = i.wallAt(due)
	}
	if queue != 0 {
		if name := i.view.Names().Of(queue, p, seq); !wire.IsScheduleJobName(name) {
			x.Name = name
		}
	}
	return x
}

// Answer reads consecutive records from each partition of a topic, and
// skips only what retention has removed. A partition's page ends at the first
// record that has to be read from disk. The query waits for reads only while it
// has no record at all to return.
func (q ReadTail) Answer(s *State, a *Tail) {
	t, ok := s.findTopic(q.Topic)
	if !ok {
		return
	}
	limit := min(max(q.Max, 1), recordsMax)
	reading := false
	queue, _ := s.view.DefaultGroup(t.Name)
	*a = Tail{Pending: map[int]Pending{}} // an earlier turn has found no record
	for p := range t.Partitions {
		part := op.PartitionID(p)
		last := s.view.LastSeq(t.ID, part)
		next := max(tailStart(&q, p, last), s.view.FirstSeq(t.ID, part))
		if from := q.From.Of(p); from > 0 {
			a.Removed += uint64(next - from)
		}
		gaps := s.view.Retention().GapSet(t.ID, part)
		for next <= last && len(a.Records) < limit && s.Reply.Bytes < pageBytesMax && !s.isFull {
			if gap, ok := gaps.Find(next); ok {
				a.Removed += uint64(gap.Last + 1 - next)
				next = gap.Last + 1
				continue // the gap may reach the end of the partition
			}
			rec, found := s.source.Record(t.ID, part, next)
			if found == session.LookupPending {
				reading = true
				break
			}
			if found != session.LookupHit {
				s.Refuse(wire.CodeInternal, s.source.Unreadable(t.ID, part, next))
				return
			}
			pending := s.pending(t.ID, queue.ID, part, next)
			if !s.reserve(recordSize + contentSize(&rec) + len(rec.Envelope) + len(pending.Name)) {
				break
			}
			rec.Key, rec.Value, rec.Envelope, rec.Headers = copyOf(rec.Key), copyOf(rec.Value), copyOf(rec.Envelope), copyOf(rec.Headers)
			a.Records = append(a.Records, rec)
			if pending != (Pending{}) {
				a.Pending[len(a.Records)-1] = pending
			}
			a.Partitions = append(a.Partitions, p)
			next++
		}
		a.Next = append(a.Next, uint64(next))
	}
	a.JobTag, a.Salts, a.Bytes = s.sessions.JobTag(t.ID), s.view.Salts(t.ID), s.Reply.Bytes
	s.view.Work().Visit(len(a.Records))
	s.view.Work().Copy(a.Bytes)
	s.endPage(len(a.Records), reading)
}

// endPage ends a page of n records. An empty page is too large if its first
// record did not fit, and otherwise waits for the records that are being read.
func (s *State) endPage(n int, isReading bool) {
	switch {
	case n > 0:
	case s.isFull:
		s.Reply.TooLarge = true
	case isReading:
		s.awaitRead()
	}
}

// tailStart returns the first sequence that q reads in partition p, whose last
// sequence is last.
func tailStart(q *ReadTail, p uint16, last op.Sequence) op.Sequence {
	if from := q.From.Of(p); from > 0 {
		return from
	}
	if uint64(last) > q.Back {
		return last - op.Sequence(q.Back) + 1
	}
	return 1
}

// copyOf returns a copy of borrowed bytes, nil for none.
func copyOf(b []byte) []byte { return append([]byte(nil), b...) }

// headerSize is the overhead, in bytes, of each message header in an answer.
const headerSize = 64

// contentSize returns the bytes that the key, headers and value of rec take in
// an answer.
func contentSize(rec *format.Record) int {
	n, _ := wire.Headers(rec.Headers).Count()
	return rec.ContentSize() + n*headerSize
}
