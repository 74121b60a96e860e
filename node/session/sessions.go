package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/node/session/internal/shared"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Sessions is everything volatile that a node knows about its clients. It
// passes each event to the right part, and collects the parts' output.
//
// Every method belongs to a turn, and EndTurn is the last of the turn. EndTurn
// may propose ops. What it returns is borrowed until the next call of any
// method.
type Sessions struct {
	env // shared by the parts

	conns       connections // connections and their users: CONNECT and PING
	topics      topics      // DECLARE and PUB
	groups      groups      // groups, their partitions and owners
	members     members     // subscriptions: SUB and HEARTBEAT
	deliveries  deliveries  // unsettled messages and their leases: ACK and NACK
	pulls       pulls       // PULL and CREDIT
	deadLetters deadLetters
	shared      *shared.Groups
	receives    receives // SUB with RECEIVE
	receipts    receipts // ACK and NACK with RECEIPT

	sharedFirst bool   // see serve
	round       uint64 // the last confirmed one that wakeConfirmed has seen
}

// New returns sessions over m that lead no epoch yet. It panics on a
// configuration that Validate refuses.
func New(cfg Config, m *machine.Machine, b Broker) *Sessions {
	if err := cfg.Validate(); err != nil {
		panic(err)
	}
	s := &Sessions{env: env{cfg: cfg.withDefaults(), view: m.View(), broker: b, reads: readIndexOf(b), work: m.Work()}}
	e := &s.env
	s.conns = connections{env: e, pool: conn.NewPool(s.cfg.connLimits(), s.work), byID: map[net.ConnID]*clientConn{}}
	s.conns.users = users{current: cfg.Users, accounts: map[string]*account{}, members: &s.members}
	s.conns.audits.proposed = map[Ref]Audit{}
	e.quota = quota{groups: &s.groups, deliveries: &s.deliveries}
	s.topics = topics{env: e}
	s.groups = groups{env: e, topics: &s.topics, deliveries: &s.deliveries, deadLetters: &s.deadLetters}
	s.members = members{env: e, topics: &s.topics, groups: &s.groups, deliveries: &s.deliveries, deadLetters: &s.deadLetters}
	s.deliveries = deliveries{env: e, groups: &s.groups, deadLetters: &s.deadLetters}
	s.pulls = pulls{env: e, conns: &s.conns, deliveries: &s.deliveries}
	s.shared = shared.New(sharedHost{e, &s.conns}, shared.Config{LeaseMillis: millis(s.cfg.DeliveryLease), Defaults: s.cfg.Defaults}, m)
	s.deadLetters = deadLetters{env: e, conns: &s.conns, groups: &s.groups, deliveries: &s.deliveries, shared: s.shared}
	s.receives = receives{env: e, shared: s.shared}
	s.receipts = receipts{env: e, shared: s.shared, conns: &s.conns, deadLetters: &s.deadLetters}
	s.leader.refusal = notLeading
	s.beginEpoch(0)
	if s.cfg.Quorum {
		s.SetLeader(wire.NoLeader, 0, "")
	} else { // no other node can lead, not even before this one does
		s.SetLeader(s.cfg.NodeID, 0, s.cfg.AdvertisedAddr)
	}
	return s
}

// begin begins a call that belongs to the turn of a clock reading.
func (s *Sessions) begin(now clock.Reading) {
	s.beginTurn(now)
	s.conns.pool.SetTime(s.now)
	s.conns.pool.Reclaim()
}

// OnEvent is called when something happens to a connection. ev.Data is borrowed
// for the call.
func (s *Sessions) OnEvent(now clock.Reading, ev *net.Event) {
	s.begin(now)
	if ev.Kind == net.EventOpened {
		s.conns.open(ev.Conn, ev.Remote)
		return
	}
	c := s.conns.byID[ev.Conn]
	if c == nil {
		return
	}
	s.work.Step(work.Inputs, "connection")
	c.Update()
	switch ev.Kind {
	case net.EventBytes:
		s.receive(c, ev.Data)
	case net.EventProgress:
		c.OnProgress(ev.Queued)
	case net.EventClosed:
		for _, m := range c.subs {
			s.members.abandon(m)
		}
		if c.receiver != nil {
			c.receiver.Abandon()
		}
		s.conns.remove(c)
	case net.EventInvalid, net.EventOpened:
	}
}

// OnEpoch is called when this node begins to lead an epoch, after its
// EpochStart is applied, or when it ceases to lead. All volatile state is
// rebuilt from the applied state. The node has called OnApplied with a refusal
// for every op of the old epoch that it dropped: a request that waits for one
// would wait for ever.
func (s *Sessions) OnEpoch(now clock.Reading, epoch op.Epoch, leading bool) {
	s.begin(now)
	first := !s.leader.leading && s.leader.lost == 0
	if s.leader.leading && !leading {
		s.leader.lost++
	}
	s.leader.leading = leading
	s.beginEpoch(epoch)
	if leading {
		s.SetLeader(s.cfg.NodeID, epoch, s.cfg.AdvertisedAddr)
		s.deadLetters.scanning = true
		s.shared.BeginEpoch()
		if left := s.cfg.FirstEpochIDs; left > 0 && first {
			s.ids.members = idsMax - left
			s.ids.deliveries = idsMax - left
		}
	}
}

// beginEpoch forgets all that belongs to an earlier leader epoch.
func (s *Sessions) beginEpoch(epoch op.Epoch) {
	s.ids = idCounter{epoch: epoch}
	s.quota.declaring = reserved{}
	s.quota.joining = reserved{}
	s.conns.endEpoch()
	s.pulls.wakeUnconfirmed()
	s.topics.forgetting = 0
	s.topics.shares.proposed = 0
	s.topics.idsProposed = 0
	s.delays = delays{}
	s.deadLetters.reset()
	s.deliveries.reset()
	s.members.reset()
	s.groups.reset()
	s.shared.Reset()
	s.retryAt = clock.Never
}

// SetLeader tells who leads, for hints and refusals. wire.NoLeader means that
// no leader is known. It reports whether anything has changed, and costs
// nothing otherwise.
func (s *Sessions) SetLeader(id uint16, epoch op.Epoch, addr string) (changed bool) {
	return s.leader.set(id, epoch, addr)
}

// ReadOnlyText says why a single node accepts no changes at present.
func (s *Sessions) ReadOnlyText() string { return s.readOnlyText() }

// OnRecords is called when a record of a partition that was being read is in
// memory, or cannot be read.
func (s *Sessions) OnRecords(now clock.Reading, t op.TopicID, part op.PartitionID) {
	s.begin(now)
	s.deadLetters.reading = false
	s.topics.wake(t, part, partitionEvent{read: true})
	s.shared.OnRecords(t)
}

// OnGroupRemoved is called when a group is removed before the rest of its topic
// is. 0 stands for no group.
func (s *Sessions) OnGroupRemoved(now clock.Reading, id op.GroupID) {
	if g := s.groups.find(id); g != nil {
		s.begin(now)
		s.members.loseGroup(g)
	}
}
