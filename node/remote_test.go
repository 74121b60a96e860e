package node

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// remote is a client that speaks frames, on one connection.
type remote struct {
	t      testing.TB
	m      *member
	id     net.ConnID
	reader wire.FrameReader
	frames []wire.Frame // received and not taken yet; payloads are copies
	// onFrame, if it is set, gets each frame instead. It borrows the payload.
	onFrame func(wire.Frame)
	sub     wire.SubResult
	notice  wire.Notice // the last one
	epochs  []byte      // of the partitions that it owns, as in a PULL
}

// firstRemote is above the ids that the simulated network gives.
const firstRemote = net.FirstAccepted + 1<<40

// open opens a connection.
func (m *member) open() *remote {
	m.lastConn++
	p := &remote{t: m.t, m: m, id: firstRemote + m.lastConn}
	m.remotes[p.id] = p
	m.event(net.Event{Kind: net.EventOpened, Conn: p.id})
	return p
}

// connect opens a connection and authenticates.
func (m *member) connect() *remote { return m.connectAs(0) }

func (m *member) connectAs(flags uint16) *remote {
	m.t.Helper()
	p := m.open()
	p.ok((&wire.Connect{ProtocolVersion: wire.Version, ClientFlags: flags}).Append(nil))
	return p
}

func (p *remote) send(b []byte) { p.m.event(net.Event{Kind: net.EventBytes, Conn: p.id, Data: b}) }

// drop breaks the connection.
func (p *remote) drop() {
	if p.m.remotes[p.id] != nil {
		delete(p.m.remotes, p.id)
		p.m.event(net.Event{Kind: net.EventClosed, Conn: p.id, Cause: net.CauseReset})
	}
}

// execute executes a request of the node for this connection.
func (p *remote) execute(r *net.Request) {
	if r.Kind == net.RequestClose || r.Kind == net.RequestAbort {
		p.drop()
	}
	if r.Kind != net.RequestSend {
		return
	}
	p.reader.Feed(r.Data)
	for {
		f, ok, err := p.reader.Next()
		switch p.check(err); {
		case !ok:
			return
		case p.onFrame != nil:
			p.onFrame(f)
		default:
			p.frames = append(p.frames, wire.Frame{Op: f.Op, Payload: slices.Clone(f.Payload)})
		}
	}
}

func (p *remote) check(err error) {
	if err != nil {
		p.t.Helper()
		p.t.Fatal(err)
	}
}

// take waits for a frame of a kind and returns the first one. Other frames
// stay.
func (p *remote) take(kind wire.Op) []byte {
	p.t.Helper()
	var found []byte
	p.m.until("a frame", func() bool {
		for i, f := range p.frames {
			if f.Op == wire.OpErr && kind != wire.OpErr {
				var e wire.Err
				p.check(e.Decode(f.Payload))
				p.t.Fatalf("%v: %s", e.Code, e.Message)
			}
			if f.Op == kind {
				p.frames = append(p.frames[:i], p.frames[i+1:]...)
				found = f.Payload
				return true
			}
		}
		return false
	})
	return found
}

// ok sends a request and returns its result.
func (p *remote) ok(b []byte) []byte {
	p.t.Helper()
	p.send(b)
	return p.result()
}

func (p *remote) result() []byte {
	p.t.Helper()
	var ok wire.OK
	p.check(ok.Decode(p.take(wire.OpOK)))
	return ok.Result
}

// declare makes a topic and returns its id.
func (p *remote) declare(name string, partitions uint16) uint16 {
	p.t.Helper()
	var d wire.DeclareResult
	p.check(d.Decode(p.ok((&wire.Declare{Topic: []byte(name), PartitionCount: partitions}).Append(nil))))
	return d.TopicID
}

// publish publishes values to a partition.
func (p *remote) publish(topic, partition uint16, values ...string) {
	p.t.Helper()
	for _, v := range values {
		p.ok((&wire.Pub{TopicID: topic, Partition: partition, Key: []byte("key"), Value: []byte(v)}).Append(nil))
	}
}

// join makes the connection a member of a group and waits for its partitions.
func (p *remote) join(topic uint16, group string, partitions int, credit uint16) {
	p.t.Helper()
	bytes := uint32(0)
	if credit > 0 {
		bytes = 1 << 30
	}
	m := wire.Sub{Group: []byte(group), TopicID: topic, Partition: wire.PartitionAny, CreditCount: credit, CreditBytes: bytes}
	p.check(p.sub.Decode(p.ok(m.Append(nil))))
	p.epochs = nil
	for range partitions {
		p.check(p.notice.Decode(p.take(wire.OpNotice)))
		p.epochs = binary.BigEndian.AppendUint64(p.epochs, p.notice.OwnershipEpoch)
	}
}

// pull sends a PULL.
func (p *remote) pull(n, waitMs uint16, minBytes uint32) {
	p.send(p.appendPull(nil, n, waitMs, minBytes))
}

func (p *remote) appendPull(b []byte, n, waitMs uint16, minBytes uint32) []byte {
	m := wire.Pull{
		SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.notice.MembershipEpoch,
		AssignmentEpoch: p.notice.AssignmentEpoch, OwnershipEpochs: p.epochs, MaxMsgs: n, MaxBytes: 1 << 24, WaitMs: waitMs, MinBytes: minBytes,
	}
	return m.Append(b)
}

// consume pulls n messages, which are there or come within 5 s.
func (p *remote) consume(n int) []wire.Msg {
	p.t.Helper()
	var msgs []wire.Msg
	for len(msgs) < n {
		p.pull(uint16(n-len(msgs)), 5000, 1)
		p.result()
		rest := p.frames[:0]
		for _, f := range p.frames {
			if f.Op != wire.OpMsg {
				rest = append(rest, f)
				continue
			}
			var m wire.Msg
			p.check(m.Decode(f.Payload))
			msgs = append(msgs, m)
		}
		p.frames = rest
	}
	return msgs
}

func (p *remote) ack(m *wire.Msg) {
	p.t.Helper()
	p.ok(ackOf(m).Append(nil))
}

func (p *remote) nack(m *wire.Msg, reason wire.NackReason, delayMs uint32) {
	p.t.Helper()
	n := nackOf(m, reason)
	if delayMs > 0 {
		n.Flags, n.DelayMs = wire.FlagNackDelay, delayMs
	}
	p.ok(n.Append(nil))
}

func (p *remote) addCredit(count uint16, bytes uint32) {
	p.t.Helper()
	m := wire.Credit{
		SubscriptionID: p.sub.SubscriptionID, MembershipEpoch: p.notice.MembershipEpoch,
		Mode: wire.CreditAdd, CreditCount: count, CreditBytes: bytes,
	}
	p.ok(m.Append(nil))
}

// leave ends the membership.
func (p *remote) leave() {
	p.t.Helper()
	m := wire.Heartbeat{
		SubscriptionID: p.sub.SubscriptionID, MemberID: p.sub.MemberID, MembershipEpoch: p.notice.MembershipEpoch,
		AssignmentEpoch: p.notice.AssignmentEpoch, State: wire.HeartbeatLeave,
	}
	p.ok(m.Append(nil))
}

// ackOf returns the ACK of a delivery.
func ackOf(m *wire.Msg) *wire.Ack {
	return &wire.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
	}
}

// nackOf returns a NACK of a delivery.
func nackOf(m *wire.Msg, reason wire.NackReason) *wire.Nack {
	return &wire.Nack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason,
	}
}
