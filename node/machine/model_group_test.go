package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func (m *model) groupByName(name string) *mGroup {
	for _, g := range m.groups {
		if g.name == name {
			return g
		}
	}
	return nil
}

func (m *model) join(o *op.Op, newID op.GroupID, base OwnerView, mem, asg uint32) wire.Code {
	t, dlqTopic := m.topic(o.Topic)
	if t == nil {
		return wire.CodeUnknownTopic
	}
	g := m.groupByName(string(o.Name))
	if g == nil {
		if o.Flags&op.FlagMustExist != 0 {
			return wire.CodeUnknownGroup
		}
		// The machine chooses ids and first epochs. world.check checks that
		// epochs do not fall.
		g = &mGroup{id: newID, name: string(o.Name), topic: o.Topic, mem: mem - 1, asg: asg - 1}
		for p := range t.n {
			gp := &mGroupPartition{epoch: base.Epoch, next: 1, msgs: map[op.Sequence]*mMessage{}}
			if o.StartPolicy == 1 {
				gp.start = int64(len(t.parts[dlqTopic][p].stamps))
				gp.next = op.Sequence(gp.start + 1)
			}
			g.parts = append(g.parts, gp)
		}
		m.groups[g.id] = g
	}
	if g.topic != o.Topic {
		return wire.CodeGroupExistsMismatch
	}
	if len(g.members) == 10 {
		return wire.CodeGroupMemberLimit
	}
	g.members = append(g.members, o.Member)
	slices.Sort(g.members)
	g.mem++
	return wire.CodeOK
}

// lose makes everything that is out under a partition's epoch due, and ends it.
func (m *model) lose(gp *mGroupPartition) {
	for _, msg := range gp.msgs {
		if msg.state == DeliveryOut {
			msg.state, msg.due = DeliveryWaiting, 0
		}
	}
	gp.epoch++
	gp.owner, gp.revoking = 0, false
}

// leave removes a member. Of what the member has out in a partition, suspects
// returns the messages that count a failure.
func (m *model) leave(g *mGroup, id op.MemberID, suspects func(op.PartitionID, []op.Sequence) []op.Sequence,
	due func(op.PartitionID, op.Sequence) op.LogMillis) {
	for p, gp := range g.parts {
		if gp.owner != id {
			continue
		}
		var out []op.Sequence
		for s := op.Sequence(1); s < gp.next; s++ {
			if msg := gp.msgs[s]; msg != nil && msg.state == DeliveryOut && msg.own == gp.epoch {
				out = append(out, s)
			}
		}
		for _, s := range suspects(op.PartitionID(p), out) {
			m.countFailure(gp.msgs[s], due(op.PartitionID(p), s))
		}
		m.lose(gp)
	}
	g.members = slices.DeleteFunc(g.members, func(x op.MemberID) bool { return x == id })
	g.mem++
}

func (m *model) countFailure(msg *mMessage, due op.LogMillis) {
	msg.failures++
	if msg.failures >= int(m.set.DeliveryMaxAttempts) {
		msg.state, msg.due = DeliveryDead, 0
		return
	}
	msg.state, msg.due = DeliveryWaiting, due
}

// takeTargets takes over the targets that the machine chose, if they are as
// good as any, and changes the owners that can change at once.
func (m *model) takeTargets(g *mGroup, v View, fail func(string, ...any)) {
	if g.hold != 0 {
		return
	}
	var before, after []op.MemberID
	changed := false
	for p, gp := range g.parts {
		w, _ := v.Owner(g.id, op.PartitionID(p))
		before, after = append(before, gp.target), append(after, w.Target)
		changed = changed || gp.target != w.Target
		gp.target = w.Target
		if gp.owner == 0 {
			gp.owner = gp.target
		} else if gp.owner != gp.target {
			gp.revoking = true
		}
	}
	if changed {
		g.asg++
	}
	checkAssignment(g.members, before, after, fail)
}

func (m *model) deliver(o *op.Op) (wire.Code, uint64) {
	gp, code := m.fenced(o)
	if code != wire.CodeOK {
		return code, 0
	}
	if gp.owner == 0 {
		return wire.CodeStaleOwner, 0
	}
	last := op.Sequence(len(m.part(m.groups[o.Group].topic, o.Partition).stamps))
	done := uint64(0)
	for i := range op.Sequence(o.Count) {
		s := o.Sequence + i
		if s > last || s > gp.next || s == 0 {
			break
		}
		msg := gp.msgs[s]
		switch {
		case s == gp.next:
			msg = &mMessage{}
			gp.msgs[s] = msg
			gp.next++
		case msg == nil || msg.state == DeliveryDead:
			continue
		default:
			gp.retries++
		}
		msg.attempts++
		msg.state, msg.delivery, msg.own, msg.due = DeliveryOut, o.Delivery+op.DeliveryID(i), o.Ownership, 0
		done++
	}
	return wire.CodeOK, done
}

func (m *model) fenced(o *op.Op) (*mGroupPartition, wire.Code) {
	g := m.groups[o.Group]
	switch {
	case g == nil:
		return nil, wire.CodeUnknownTopic
	case int(o.Partition) >= len(g.parts):
		return nil, wire.CodeUnknownPartition
	case o.Ownership < g.parts[o.Partition].epoch:
		return nil, wire.CodeStaleOwner
	case o.Ownership > g.parts[o.Partition].epoch:
		return nil, wire.CodeNotOwner
	}
	return g.parts[o.Partition], wire.CodeOK
}

// named finds the message of an ACK, NACK, expiry or reject.
func (m *model) named(o *op.Op, mustBeOut bool) (*mGroupPartition, *mMessage, wire.Code) {
	gp, code := m.fenced(o)
	if code != wire.CodeOK {
		return nil, nil, code
	}
	msg := gp.msgs[o.Sequence]
	switch {
	case msg == nil || msg.delivery != o.Delivery:
		return nil, nil, wire.CodeUnknownDelivery
	case msg.own != gp.epoch:
		return nil, nil, wire.CodeStaleOwner
	case mustBeOut && msg.state != DeliveryOut:
		return nil, nil, wire.CodeUnknownDelivery
	}
	return gp, msg, wire.CodeOK
}

// floor is the highest sequence up to which everything is settled.
func (gp *mGroupPartition) floor() op.Sequence {
	for s := op.Sequence(1); s < gp.next; s++ {
		if gp.msgs[s] != nil {
			return s - 1
		}
	}
	return gp.next - 1
}
