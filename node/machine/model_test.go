package machine

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// The model does what Apply must do, in maps and slices and by the
// specification alone. It is slow, keeps everything, and shares no code with
// the machine but the ops, the codes and the constants of costs. Two things the
// specification leaves open: the jitter of a backoff, and which of several best
// assignments is taken. There the model checks what the machine chose, and
// takes it over.

type mAccept struct {
	pseq  uint64
	seq   op.Sequence
	epoch op.Epoch
}

type mProducer struct {
	accepted []mAccept
	active   op.LogMillis
	order    int // of its last accept, among all
}

type mPartition struct {
	stamps    []uint64 // by record
	producers map[uint64]*mProducer
	redriven  map[op.Sequence]bool
	purged    op.Sequence
	selected  []op.Sequence // purged one by one
}

func (p *mPartition) live(s op.Sequence) bool {
	return s > p.purged && int(s) <= len(p.stamps) && !p.redriven[s] && !slices.Contains(p.selected, s)
}

// purgedLive counts the dead letters that were live when they were purged.
func (p *mPartition) purgedLive() (n uint64) {
	for s := op.Sequence(1); int(s) <= len(p.stamps); s++ {
		if !p.redriven[s] && !p.live(s) {
			n++
		}
	}
	return n
}

type mTopic struct {
	id    op.TopicID
	name  string
	epoch op.Epoch
	n     uint16
	parts [2][]*mPartition
}

type mMessage struct {
	state    DeliveryState
	delivery op.DeliveryID
	own      op.OwnershipEpoch
	attempts int
	failures int
	due      op.LogMillis
}

type mGroupPartition struct {
	owner, target op.MemberID
	epoch         op.OwnershipEpoch
	revoking      bool

	start                                         int64
	next                                          op.Sequence
	delivered, dropped, dlq, quarantined, retries uint64
	msgs                                          map[op.Sequence]*mMessage
}

type mGroup struct {
	id       op.GroupID
	name     string
	topic    op.TopicID
	members  []op.MemberID
	mem, asg uint32
	hold     op.LogMillis
	parts    []*mGroupPartition
}

type model struct {
	epoch   op.Epoch
	now     op.LogMillis
	set     op.Settings
	topics  []*mTopic // nil where deleted
	groups  map[op.GroupID]*mGroup
	accepts int
}

func (m *model) topic(id op.TopicID) (*mTopic, int) {
	for _, t := range m.topics {
		if t != nil && (t.id == id || t.id+1 == id) {
			return t, int(id - t.id)
		}
	}
	return nil, 0
}

func (m *model) byName(name string) *mTopic {
	for _, t := range m.topics {
		if t != nil && t.name == name {
			return t
		}
	}
	return nil
}

func (m *model) part(id op.TopicID, p op.PartitionID) *mPartition {
	t, dlqTopic := m.topic(id)
	return t.parts[dlqTopic][p]
}

func (m *model) cost() (c uint64) {
	for _, t := range m.topics {
		if t == nil {
			continue
		}
		for _, p := range t.parts[0] {
			for _, pr := range p.producers {
				c += dedupWindowCost
				w := pr.accepted[max(0, len(pr.accepted)-1024):]
				for i := 1; i < len(w); i++ {
					if w[i].epoch != w[i-1].epoch || w[i].seq != w[i-1].seq+1 {
						c += runCost
					}
				}
			}
		}
	}
	return c
}

// publish returns the code, and for a duplicate its first accept.
func (m *model) publish(o *op.Op) (wire.Code, *mAccept) {
	t, dlqTopic := m.topic(o.Topic)
	if t == nil {
		return wire.CodeUnknownTopic, nil
	}
	if dlqTopic == 1 {
		return wire.CodeInvalidTopic, nil
	}
	if uint16(o.Partition) >= t.n {
		return wire.CodeUnknownPartition, nil
	}
	if o.ProducerID == 0 && o.ProducerSeq > 0 || o.ProducerID > 0 && o.ProducerSeq == 0 {
		return wire.CodeProducerSeqInvalid, nil
	}
	p := t.parts[0][o.Partition]
	if o.ProducerID > 0 {
		pr := p.producers[o.ProducerID]
		if pr == nil {
			if o.ProducerSeq != 1 {
				return wire.CodeSeqExpired, nil
			}
			if m.cost()+dedupWindowCost > m.set.ProducerWindowBytes {
				return wire.CodeQuotaExceeded, nil
			}
			pr = &mProducer{}
		} else {
			last := pr.accepted[len(pr.accepted)-1]
			if o.ProducerSeq > last.pseq+1 {
				return wire.CodeSeqGap, nil
			}
			if o.ProducerSeq <= last.pseq {
				if last.pseq-o.ProducerSeq >= 1024 {
					return wire.CodeSeqExpired, nil
				}
				return wire.CodeOK, &pr.accepted[o.ProducerSeq-1]
			}
			if (last.epoch != m.epoch || last.seq != op.Sequence(len(p.stamps))) && m.cost()+runCost > 2*m.set.ProducerWindowBytes {
				return wire.CodeQuotaExceeded, nil
			}
		}
		m.accepts++
		pr.accepted = append(pr.accepted, mAccept{o.ProducerSeq, op.Sequence(len(p.stamps) + 1), m.epoch})
		pr.active, pr.order = m.now, m.accepts
		p.producers[o.ProducerID] = pr
	}
	p.append(o.Timestamp)
	return wire.CodeOK, nil
}

func (p *mPartition) append(ts uint64) {
	if n := len(p.stamps); n > 0 {
		ts = max(ts, p.stamps[n-1])
	}
	p.stamps = append(p.stamps, ts)
}

func (m *model) create(o *op.Op) (wire.Code, *mTopic, int) {
	name := string(o.Name)
	if o.Partitions > 1024 {
		return wire.CodeMutationNotPackable, nil, 0
	}
	source, isTwin := strings.CutSuffix(name, ".dlq")
	if t := m.byName(source); t != nil {
		if o.Partitions != 0 && o.Partitions != t.n {
			return wire.CodeTopicExistsMismatch, nil, 0
		}
		dlqTopic := 0
		if isTwin {
			dlqTopic = 1
		}
		return wire.CodeOK, t, 1 + dlqTopic
	}
	if isTwin {
		return wire.CodeUnknownTopic, nil, 0
	}
	live := 0
	for _, t := range m.topics {
		if t != nil {
			live++
		}
	}
	if live >= int(m.set.MaxTopics) {
		return wire.CodeQuotaExceeded, nil, 0
	}
	t := &mTopic{id: op.TopicID(2*len(m.topics) + 1), name: name, epoch: m.epoch, n: o.Partitions}
	if t.n == 0 {
		t.n = m.set.PartitionDefaultCount
	}
	for dlqTopic := range t.parts {
		for range t.n {
			t.parts[dlqTopic] = append(t.parts[dlqTopic], &mPartition{producers: map[uint64]*mProducer{}, redriven: map[op.Sequence]bool{}})
		}
	}
	m.topics = append(m.topics, t)
	return wire.CodeOK, t, 0
}

func (m *model) deleteTopic(name string) bool {
	for i, t := range m.topics {
		if t == nil || t.name != name {
			continue
		}
		for id, g := range m.groups {
			if g.topic == t.id || g.topic == t.id+1 {
				delete(m.groups, id)
			}
		}
		m.topics[i] = nil
		return true
	}
	return false
}
