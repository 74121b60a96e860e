package sim

import (
	"fmt"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// readLogs starts the nodes once more and reads every log through the leader's
// admin side.
func (w *world) readLogs() bool {
	for _, n := range w.nodes {
		n.stopping = false
		n.start()
	}
	if !w.replicas.converge() {
		return false
	}
	if !w.runUntil(w.Now.Add(readMax), w.leader.serving) {
		if !w.Stopped {
			w.failStuck("the node does not serve after it was stopped and started")
		}
		return false
	}
	for i, t := range w.Plan.Topics {
		id := w.TopicIDs[i]
		if !w.readTopic(t.Name, id, t.Partitions, false) || !w.readTopic(t.Name+".dlq", id+1, t.Partitions, true) {
			return false
		}
	}
	return true
}

// readTopic reads the partitions of a topic, or of its dead-letter topic.
func (w *world) readTopic(name string, id uint16, partitions int, isDLQ bool) bool {
	first := len(w.Rec.History.Logs)
	v := w.leader.process.Machine().View()
	from := make([]uint64, partitions)
	left := uint64(0)
	for p := range uint16(partitions) {
		w.Rec.History.Logs = append(w.Rec.History.Logs, checker.Log{Partition: stage.Partition(id, p), Twin: isDLQ})
		from[p] = 1
		left += uint64(v.LastSeq(op.TopicID(id), op.PartitionID(p)))
	}
	for left > 0 {
		done, code := false, wire.CodeOK
		query := w.leader.query(inspect.Query{Kind: inspect.QueryTail, Topic: name, From: from, Max: 1000})
		w.onAnswer = func(a *inspect.Answer) {
			if a.ID != query {
				return
			}
			done = true
			if code = a.Code; code != wire.CodeOK {
				return
			}
			logs := w.Rec.History.Logs[first:]
			for j := range a.Records {
				w.retained.restore(&logs[a.Partitions[j]], uint64(a.Records[j].Sequence))
				w.addRecord(&logs[a.Partitions[j]], &a.Records[j])
			}
			for p := range logs {
				w.retained.restore(&logs[p], a.Next[p])
			}
			left -= min(left, uint64(len(a.Records))+a.Removed)
			copy(from, a.Next)
		}
		switch ok := w.runUntil(w.Now.Add(readMax), func() bool { return done }); {
		case w.Stopped:
			return false
		case !ok:
			w.failStuck(name + " cannot be read to its end")
			return false
		case code != wire.CodeOK:
			w.failStuck(fmt.Sprintf("%s cannot be read: %v", name, code))
			return false
		}
	}
	return true
}

// addRecord adds a record to a final log of the history.
func (w *world) addRecord(l *checker.Log, r *format.Record) {
	if uint64(r.Sequence) != uint64(len(l.Records))+1 {
		w.Fail(PropertyOffline, "%v: sequence %d follows %d", l.Partition, r.Sequence, len(l.Records))
		return
	}
	if n := len(l.Records); n > 0 && r.Timestamp < l.Records[n-1].Timestamp {
		w.Fail(PropertyOffline, "%v: the timestamp of sequence %d falls from %d to %d", l.Partition, r.Sequence, l.Records[n-1].Timestamp, r.Timestamp)
		return
	}
	rec := checker.Record{ProducerID: r.ProducerID, ProducerSeq: r.ProducerSeq, Payload: stage.Identity(r.Key, r.Value),
		Timestamp: r.Timestamp, LeaderEpoch: uint64(r.LeaderEpoch)}
	rec.OnlyGroup = string(r.OnlyGroup())
	w.actors.CheckRecord(l.Partition, r)
	if r.Kind == format.RecordDeadLetter {
		e, err := format.DecodeEnvelope(r.Envelope)
		if err != nil {
			w.Fail(PropertyOffline, "%v: the envelope of sequence %d does not decode: %v", l.Partition, r.Sequence, err)
			return
		}
		w.Coverage.Reach("sim.dead_letter")
		rec.DeadLetter, rec.Attempts, rec.Rejected = true, e.Attempts, e.Reason == op.CauseReject
		rec.Source = checker.Source{Partition: stage.Partition(uint16(e.Topic), uint16(e.Partition)), Sequence: uint64(e.Sequence), Group: string(e.GroupName)}
		rec.MaxAttempts = w.settings.fewestAttempts(rec.Source, e.Group)
	}
	l.Records = append(l.Records, rec)
}

// completeHistory adds to the history what only the end of the run shows. The
// final logs have the partitions of publishes whose outcome is unknown.
func (w *world) completeHistory() {
	type key struct {
		topic   uint16
		payload uint64
	}
	where := map[key]uint16{}
	for i := range w.Rec.History.Logs {
		l := &w.Rec.History.Logs[i]
		for j := range l.Records {
			where[key{l.Partition.Topic, l.Records[j].Payload}] = l.Partition.Partition
		}
	}
	for i := range w.Rec.History.Publishes {
		p := &w.Rec.History.Publishes[i]
		if p.Outcome == checker.Unknown {
			if part, ok := where[key{p.Partition.Topic, p.Payload}]; ok {
				p.Partition.Partition = part
			}
		}
	}
	w.Rec.History.Drained, w.Rec.History.Detailed = true, true
	w.Rec.History.PoisonGroups = w.Rec.PoisonGroups()
	w.Rec.History.MaxAttempts = uint32(w.Plan.Knob("attempts"))
}
