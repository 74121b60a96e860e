package session

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// notLeading begins the text of STALE_LEADER_EPOCH.
const notLeading = "this node does not lead: find the leader again"

// leadership is who leads the cluster, as far as this node knows.
type leadership struct {
	leading bool     // this node leads
	id      uint16   // of the leader; wire.NoLeader: not known
	epoch   op.Epoch // of the leader
	addr    string   // client address of the leader, empty: not known
	refusal string   // the text of STALE_LEADER_EPOCH
	lost    uint32   // how often this node ceased to lead
}

// set stores who leads, and reports whether that has changed.
func (l *leadership) set(id uint16, epoch op.Epoch, addr string) (changed bool) {
	if l.id == id && l.epoch == epoch && l.addr == addr {
		return false
	}
	l.id = id
	l.epoch = epoch
	l.addr = addr
	l.refusal = notLeading
	if addr != "" {
		l.refusal += "; leader=" + addr
	}
	return true
}

// hint returns what a client is told about the leader. node is this node's id.
func (l *leadership) hint(node uint16) wire.LeaderHint {
	return wire.LeaderHint{NodeID: node, LeaderID: l.id, LeaderEpoch: uint64(l.epoch), Addr: []byte(l.addr)}
}

// idCounter hands out the member and delivery ids of one leader epoch.
//
// Invariant 1: an id is handed out once, unless the run of deliveries that it
// was meant for is rolled back.
type idCounter struct {
	epoch      op.Epoch
	members    uint64
	deliveries uint64
}

// idsMax is how many ids of each kind an epoch has.
const idsMax = 1<<op.IDCounterBits - 1

// nextMember returns a new member id.
func (c *idCounter) nextMember() op.MemberID {
	assert(c.members < idsMax, "id counter: the member ids are used up")
	c.members++
	return op.MemberID(op.MakeID(c.epoch, c.members))
}

// usedUp reports whether one kind of ids is used up.
func (c *idCounter) usedUp() bool { return c.members >= idsMax || c.deliveries >= idsMax }
