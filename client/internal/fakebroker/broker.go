// Package fakebroker is a broker for tests of the client. It speaks the client
// protocol, keeps its log in memory, and refuses what a test tells it to
// refuse. It is deterministic: the test moves its clock.
//
// It records what a test checks: the log of each partition after deduplication,
// how every message was settled, and every rule of the protocol that the client
// broke.
//
// It does not model durability or quotas: what it accepts is committed at once.
package fakebroker

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// Broker is the state that outlives connections.
type Broker struct {
	// Token is what CONNECT must have; empty for any.
	Token string
	// DefaultPartitions is the number of partitions of a topic that is declared
	// with 0. Default 4.
	DefaultPartitions int
	// Info is the answer to SERVER_INFO; nil for a broker that knows no client
	// flag but LEADER_HINT. New sets the defaults.
	Info *wire.ServerInfo
	// GrantsResume grants RESUME. Members still end with their connections.
	GrantsResume bool
	// Epoch is the leader_epoch. Default 1.
	Epoch uint64
	// NodeID, LeaderID and LeaderAddr are in CONNECT's OK. A node that does not
	// lead refuses everything else.
	NodeID, LeaderID uint16
	LeaderAddr       string
	// Relays says that a follower obeys the flag RELAY.
	Relays bool
	// SuspectAfter is from how many charges on a MSG is SUSPECT. Default 2.
	SuspectAfter int
	// Refuse, if set, may refuse a request before it is executed. It is not
	// called for CONNECT, PING and LEAVE.
	Refuse func(op wire.Op) (wire.Code, string)
	// RefuseAfter is the same for a request that was executed.
	RefuseAfter func(op wire.Op) (wire.Code, string)
	// RetryBackoff is when a failed delivery is due again. Default 1 s.
	RetryBackoff clock.Duration
	// NoWait answers every PULL at once.
	NoWait bool
	// Now is the time. The test changes it, and then calls Tick.
	Now clock.Instant

	Topics   []*Topic
	Replaced []*Topic // those before Restore
	Groups   []*Group
	Sessions []*Session
	// Violations are the rules of the protocol that a client broke.
	Violations []string
	// Requests counts requests by op.
	Requests [256]int
	// Renewals counts the renewals of leases.
	Renewals int

	lastID uint64 // of members, deliveries and notices
}

// Topic is one topic.
type Topic struct {
	ID         uint16
	Name       string
	Partitions []*Partition
	Deleted    bool
}

// Partition is a log with its deduplication. Log[n-1] has sequence n.
type Partition struct {
	Log       []Record
	sequences map[uint64]map[uint64]uint64 // by producer_id and producer_seq
	last      map[uint64]uint64            // highest producer_seq of each producer_id
}

// Record is a committed message.
type Record struct {
	ProducerID  uint64
	ProducerSeq uint64
	Key, Value  string
	Time        uint64 // Unix ms
}

// New returns a broker of one node, which leads.
func New() *Broker {
	return &Broker{NodeID: 1, LeaderID: 1, Epoch: 1, DefaultPartitions: 4, RetryBackoff: clock.Second, SuspectAfter: 2,
		Info: &wire.ServerInfo{ClusterID: [16]byte{1}, DeliveryLeaseMillis: 30_000, MemberTimeoutMillis: uint32(memberTimeout.Millis()),
			PollMaxWaitMillis: 5000, DeliveryMaxAttempts: attemptsMax, CreditCount: wire.DefaultCreditCount,
			CreditBytes: wire.DefaultCreditBytes, Version: []byte("fake")}}
}

func (b *Broker) violation(format string, args ...any) {
	b.Violations = append(b.Violations, fmt.Sprintf(format, args...))
}

func (b *Broker) nextID() uint64 { b.lastID++; return 1<<40 | b.lastID }

// Topic returns a topic by its name, or nil.
func (b *Broker) Topic(name string) *Topic {
	for _, t := range b.Topics {
		if t.Name == name && !t.Deleted {
			return t
		}
	}
	return nil
}

func (b *Broker) topicByID(id uint16) *Topic {
	for _, t := range b.Topics {
		if t.ID == id && !t.Deleted {
			return t
		}
	}
	return nil
}

// Declare returns a topic by its name. It creates the topic if there is none,
// and reports whether it did.
func (b *Broker) Declare(name string, partitions int) (*Topic, bool) {
	if t := b.Topic(name); t != nil {
		return t, false
	}
	if partitions == 0 {
		partitions = b.DefaultPartitions
	}
	t := &Topic{ID: b.nextTopicID(), Name: name}
	for range partitions {
		t.Partitions = append(t.Partitions, &Partition{sequences: map[uint64]map[uint64]uint64{}, last: map[uint64]uint64{}})
	}
	b.Topics = append(b.Topics, t)
	return t, true
}

func (b *Broker) nextTopicID() uint16 {
	id := uint16(1)
	for _, t := range b.Topics {
		id = max(id, t.ID+2)
	}
	return id
}

// Delete removes a topic with its groups, and reports whether there was one.
// Requests of the groups' members get UNKNOWN_TOPIC.
func (b *Broker) Delete(name string) bool {
	t := b.Topic(name)
	if t == nil {
		return false
	}
	t.Deleted = true
	for _, g := range slices.Clone(b.Groups) {
		if g.Topic == t {
			g.remove()
		}
	}
	b.servePulls()
	return true
}

// Restore turns the broker into another one, or into an older state of itself:
// without topics, groups and connections. The caller declares the topics that
// it has.
func (b *Broker) Restore(cluster byte, epoch uint64) {
	for _, s := range slices.Clone(b.Sessions) {
		s.Drop()
	}
	b.Replaced = append(b.Replaced, b.Topics...)
	b.Topics, b.Groups, b.Epoch = nil, nil, epoch
	if b.Info != nil {
		b.Info.ClusterID[0] = cluster
	}
}

// Publish executes a PUB. It returns the sequence of the record, and whether
// that was there already, or a refusal.
func (b *Broker) Publish(m *wire.Pub) (seq uint64, duplicate bool, code wire.Code) {
	t := b.topicByID(m.TopicID)
	if t == nil {
		return 0, false, wire.CodeUnknownTopic
	}
	if int(m.Partition) >= len(t.Partitions) {
		return 0, false, wire.CodeUnknownPartition
	}
	if code := m.CheckProducer(); code != wire.CodeOK {
		return 0, false, code
	}
	p := t.Partitions[m.Partition]
	if m.ProducerID != 0 {
		if seq, ok := p.sequences[m.ProducerID][m.ProducerSeq]; ok && m.ProducerSeq+wire.DedupWindow > p.last[m.ProducerID] {
			if old := p.Log[seq-1]; old.Value != string(m.Value) || old.Key != string(m.Key) {
				b.violation("producer %x sequence %d carries two messages: %q and %q", m.ProducerID, m.ProducerSeq, old.Value, m.Value)
			}
			return seq, true, wire.CodeOK
		}
		last, known := p.last[m.ProducerID]
		switch {
		case !known && m.ProducerSeq != 1, m.ProducerSeq <= last:
			return 0, false, wire.CodeSeqExpired
		case m.ProducerSeq > last+1:
			return 0, false, wire.CodeSeqGap
		}
		if p.sequences[m.ProducerID] == nil {
			p.sequences[m.ProducerID] = map[uint64]uint64{}
		}
		p.sequences[m.ProducerID][m.ProducerSeq] = uint64(len(p.Log) + 1)
		p.last[m.ProducerID] = m.ProducerSeq
	}
	p.Log = append(p.Log, Record{ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq, Key: string(m.Key),
		Value: string(m.Value), Time: uint64(b.Now.Sub(0).Millis())})
	return uint64(len(p.Log)), false, wire.CodeOK
}

// ForgetProducers drops what deduplication knows.
func (b *Broker) ForgetProducers() {
	for _, t := range b.Topics {
		for _, p := range t.Partitions {
			clear(p.sequences)
			clear(p.last)
		}
	}
}

// Tick executes what is due at Now.
func (b *Broker) Tick() {
	for _, g := range b.Groups {
		g.tick()
	}
	b.servePulls()
}

func (b *Broker) servePulls() {
	for _, s := range b.Sessions {
		s.servePulls(false)
	}
}
