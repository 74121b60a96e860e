package session

import (
	"testing"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// consumer is one member that pulls messages and acknowledges them.
type consumer struct {
	*world
	p    *peer
	c    *client
	pull []byte
	acks []byte
	reqs []net.Request
}

// newConsumer returns a consumer of a topic with count messages of some size.
func newConsumer(t testing.TB, value, count int) *consumer {
	return newConsumerWith(t, op.Settings{}, value, count)
}

func newConsumerWith(t testing.TB, settings op.Settings, value, count int) *consumer {
	w := newWorld(Config{})
	w.settings = settings
	w.identify(0)
	w.lead()
	p := w.connectedAs(t, 1, wire.FlagConnectServerInfo|wire.FlagConnectMsgTime) // the most expensive flags
	c := &client{peer: p, subs: map[uint16]*clientSub{}}
	topic := w.declare(t, p, "t", 1)
	for range count {
		w.send(p, (&wire.Pub{TopicID: uint16(topic), Value: make([]byte, value)}).Append(nil))
	}
	w.send(p, (&wire.Sub{Group: []byte("g"), TopicID: uint16(topic), Partition: wire.PartitionAny, CreditCount: 65535, CreditBytes: 1 << 31}).Append(nil))
	w.endTurn()
	for _, f := range p.take() {
		c.learn(f)
	}
	k := &consumer{world: w, p: p, c: c}
	k.pull = c.pullFrame(1, command{values: map[string]string{"max": "64", "bytes": "100000000"}})
	return k
}

// round sends a PULL, an ACK for each MSG, and a CREDIT. It returns the number
// of messages.
func (k *consumer) round(t testing.TB) int {
	s := k.s
	ev := net.Event{Kind: net.EventBytes, Conn: k.p.id, Data: k.pull}
	s.OnEvent(k.now, &ev)
	k.reqs = s.EndTurn(k.now, k.reqs[:0])
	s.work.BeginTurn()
	if len(k.reqs) != 1 {
		t.Fatalf("%d requests", len(k.reqs))
	}
	k.acks = k.acks[:0]
	n, size := 0, 0
	for b := k.reqs[0].Data; len(b) > 4; {
		length := int(b[0])<<24 | int(b[1])<<16 | int(b[2])<<8 | int(b[3])
		if wire.Op(b[4]) == wire.OpMsg {
			var m wire.Msg
			must(m.Decode(b[5 : 4+length]))
			k.acks = appendAck(k.acks, &m, 0)
			n++
			size += len(m.Value)
		}
		b = b[4+length:]
	}
	cr := wire.Credit{SubscriptionID: 1, MembershipEpoch: k.c.subs[1].membership, Mode: wire.CreditAdd, CreditCount: uint16(n), CreditBytes: uint32(size)}
	k.acks = cr.Append(k.acks)
	ev.Data = k.acks
	s.OnEvent(k.now, &ev)
	k.apply(1 << 30)
	k.reqs = s.EndTurn(k.now, k.reqs[:0])
	s.work.BeginTurn()
	k.proposed, k.applied = k.proposed[:0], k.applied[:0]
	return n
}

// reusingBroker applies ops to the machine and allocates nothing in steady
// state.
type reusingBroker struct {
	*world
	buf  []byte
	refs []Ref
	ends []int
	h    op.Header
	o    op.Op
	res  machine.Result
}

func (b *reusingBroker) Propose(o *op.Op, ref Ref) wire.Code {
	b.buf = o.Append(b.buf)
	b.refs = append(b.refs, ref)
	b.ends = append(b.ends, len(b.buf))
	return wire.CodeOK
}

// flush ends the turn, applies the ops that it proposed, and ends that turn
// too.
func (w *world) flush(b *reusingBroker) {
	w.endTurn()
	b.applyAll()
	w.endTurn()
}

// round is consumer.round with this broker.
func (b *reusingBroker) round(t testing.TB, k *consumer) int {
	n := k.round(t)
	b.applyAll()
	k.reqs = b.s.EndTurn(b.now, k.reqs[:0])
	b.s.work.BeginTurn()
	return n
}

func (b *reusingBroker) applyAll() {
	at := 0
	for i, ref := range b.refs {
		b.number++
		b.h = op.Header{Number: b.number, Epoch: b.epoch, LogTime: b.LogTime(), Ops: 1}
		if _, err := b.o.Decode(b.buf[at:b.ends[i]]); err != nil {
			panic(err)
		}
		at = b.ends[i]
		b.m.Apply(&b.h, &b.o, &b.res)
		b.s.OnApplied(b.now, &b.h, &b.o, &b.res, ref)
	}
	b.buf, b.refs, b.ends = b.buf[:0], b.refs[:0], b.ends[:0]
}
