package sim

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func (l *shadowLog) copyDeadLetters(v machine.View, twin op.TopicID, p op.PartitionID) {
	l.gone = map[op.Sequence]machine.DeadLetterState{}
	for seq := op.Sequence(l.trimmed) + 1; seq <= op.Sequence(l.last); seq++ {
		if state := v.DeadLetter(twin, p, seq); state != machine.DeadLetterLive {
			l.gone[seq] = state
		}
	}
}

// deadLetter returns what has become of a record of a twin.
func (l *shadowLog) deadLetter(seq op.Sequence) machine.DeadLetterState {
	if uint64(seq) <= l.trimmed || uint64(seq) > l.last {
		return machine.DeadLetterNone
	}
	return cmp.Or(l.gone[seq], machine.DeadLetterLive)
}

// followDeadLetters follows a redrive or a purge. Each takes the live dead
// letters that it names, counts them, and leaves their neighbours alone.
func (s *shadow) followDeadLetters(v machine.View, o *op.Op, res *machine.Result) {
	l := s.log(o.Topic, o.Partition)
	if l == nil || l.gone == nil || res.Code != wire.CodeOK {
		return
	}
	first, last := max(o.Sequence, 1), min(o.Sequence, op.Sequence(l.last))
	becomes, counted := machine.DeadLetterPurged, res.Count
	switch {
	case o.Kind == op.KindRedrive && res.Deduplicated:
		becomes, counted = machine.DeadLetterRedriven, 0
	case o.Kind == op.KindRedrive:
		becomes, counted = machine.DeadLetterRedriven, 1
	case o.Cause != op.CauseSelected:
		first = op.Sequence(l.trimmed) + 1
	}
	taken := uint64(0)
	for seq := first; seq <= last; seq++ {
		if l.deadLetter(seq) == machine.DeadLetterLive {
			l.gone[seq], taken = becomes, taken+1
		}
	}
	if taken != counted {
		s.n.w.note(PropertyDeadLetterState, "topic %d partition %d: the op %v for sequence %d has taken %d dead letters, and %d in the model", o.Topic, o.Partition, o.Kind, o.Sequence, counted, taken)
	}
	for seq := first - 1; seq <= last+1; seq++ {
		if got := v.DeadLetter(o.Topic, o.Partition, seq); got != l.deadLetter(seq) {
			s.n.w.note(PropertyDeadLetterState, "topic %d partition %d: after the op %v, dead letter %d has state %v, and %v in the model", o.Topic, o.Partition, o.Kind, seq, got, l.deadLetter(seq))
		}
	}
}
