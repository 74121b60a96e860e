package retention

import "github.com/mortarmq/mortarmq/node/op"

// Holder is the first message of a partition that retention would remove, but
// must keep.
type Holder struct {
	Sequence op.Sequence // 0: there is none
	Group    op.GroupID  // that has not settled it; 0: it is not due
}

// Holder returns the message that blocks retention in a partition. It knows the
// group from the last round, so only on the leader.
func (p *Planner) Holder(id op.TopicID, part op.PartitionID) Holder {
	t := p.topics[partitionKey{topic: id}]
	if t == nil || !t.partitions[part].held {
		return Holder{}
	}
	last, due := p.view.LastSeq(id, part), p.view.DueTo(id, part)
	group := t.partitions[part].slowest
	if g, ok := p.view.Group(group); ok && g.Topic == id {
		if c, _ := p.view.Cursor(group, part); c.Floor < due {
			return Holder{Sequence: c.Floor + 1, Group: group}
		}
	}
	if due < last {
		return Holder{Sequence: due + 1}
	}
	return Holder{}
}
