package sim

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// visibleState is what a machine tells of its dead letters, deliveries and
// jobs. Its digest is made by the code that writes checkpoints, so that would
// not miss what a checkpoint leaves out.
type visibleState []visibleRecord

// visibleRecord is a dead letter, or else a message of a group.
type visibleRecord struct {
	topic     op.TopicID
	group     op.GroupID
	partition op.PartitionID
	sequence  op.Sequence

	letter     machine.DeadLetterState
	delivery   machine.DeliveryView
	job        machine.JobView
	name, text string
}

func visibleStateOf(v machine.View) (s visibleState) {
	meter := *v.Work()
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		for p := op.PartitionID(0); t.IsTwin && uint16(p) < t.Partitions; p++ {
			for seq := v.FirstSeq(t.ID, p); seq <= v.LastSeq(t.ID, p); seq++ {
				s = append(s, visibleRecord{topic: t.ID, partition: p, sequence: seq, letter: v.DeadLetter(t.ID, p, seq)})
			}
		}
	}
	for g, ok := v.NextGroup(0); ok; g, ok = v.NextGroup(g.ID) {
		for p := range op.PartitionID(g.Partitions) {
			s = s.addMessages(v, &g, p)
		}
	}
	*v.Work() = meter // this is not the node's work
	return s
}

func (s visibleState) addMessages(v machine.View, g *machine.GroupView, p op.PartitionID) visibleState {
	for d, ok := v.NextDelivery(g.ID, p, 0); ok; d, ok = v.NextDelivery(g.ID, p, d.Sequence) {
		s = append(s, visibleRecord{group: g.ID, partition: p, sequence: d.Sequence, delivery: d, text: string(v.NackText(g.ID, p, d.Sequence))})
	}
	if !g.Shared || v.Settings().Version < op.VersionFifth {
		return s
	}
	_, _, now := v.Applied()
	for seq := op.Sequence(1); seq <= v.LastSeq(g.Topic, p); seq++ {
		j, _ := v.Job(g.ID, p, seq, now)
		s = append(s, visibleRecord{group: g.ID, partition: p, sequence: seq, job: j, name: v.JobName(g.ID, p, seq)})
	}
	return s
}

// difference describes the first record in which two states differ, or is "".
func (s visibleState) difference(later visibleState) string {
	for i := range min(len(s), len(later)) {
		if s[i] != later[i] {
			return fmt.Sprintf("%+v has become %+v", s[i], later[i])
		}
	}
	if len(s) != len(later) {
		return fmt.Sprintf("%d dead letters, deliveries and jobs have become %d", len(s), len(later))
	}
	return ""
}
