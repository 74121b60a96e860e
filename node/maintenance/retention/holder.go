package retention

import "github.com/mortarmq/mortarmq/node/op"

// Holder is the first message of a partition that retention would remove, but
// must keep.
type Holder struct {
	Sequence op.Sequence // 0 if no message blocks retention
	Group    op.GroupID  // the group that has not settled the message; 0 if the message is kept because it is not due yet
}

// Holder returns the message that blocks retention in a partition. It relies on
// the findings of the last round, so it works only on the leader.
func (p *Planner) Holder(id op.TopicID, part op.PartitionID) Holder {
	t := p.topics[partitionKey{topic: id}]
	if t == nil || !t.partitions[part].held {
		return Holder{}
	}
	last, due := p.view.LastSeq(id, part), p.view.Retention().DueTo(id, part)
	group := t.partitions[part].slowest
	// The group may have been deleted since the last round. It is blamed only
	// if its first unsettled message comes before the first message that is not
	// due yet.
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
