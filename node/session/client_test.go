package session

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
)

// client remembers what a client library would, so that tests need not say it.
type client struct {
	*peer
	name string
	subs map[uint16]*clientSub
	got  []wire.Frame // since the last answers
}

// clientSub is what a client knows of one subscription.
type clientSub struct {
	topic                  uint16
	member                 uint64
	membership, assignment uint32
	group                  uint16
	owned                  map[uint16]uint64   // ownership epochs by partition
	msgs                   map[uint64]wire.Msg // by sequence, the last MSG
	notices                map[uint64]wire.Notice
	left                   bool
}

// learn reads one frame.
func (c *client) learn(f wire.Frame) {
	switch f.Op {
	case wire.OpOK:
		var m wire.OK
		must(m.Decode(f.Payload))
		if m.RequestOp == wire.OpSub {
			var r wire.SubResult
			must(r.DecodeTailed(m.Result))
			u := c.sub(r.SubscriptionID)
			u.member, u.membership, u.assignment = r.MemberID, r.MembershipEpoch, r.AssignmentEpoch
		}
	case wire.OpMsg:
		var m wire.Msg
		must(m.Decode(f.Payload))
		u := c.sub(m.SubscriptionID)
		u.topic = m.TopicID
		u.msgs[m.Sequence] = m
	case wire.OpNotice:
		var m wire.Notice
		must(m.Decode(f.Payload))
		for _, u := range c.subs {
			if u.member == m.MemberID {
				u.notice(m)
			}
		}
	default:
	}
}

func (u *clientSub) notice(m wire.Notice) {
	u.membership, u.assignment, u.group = m.MembershipEpoch, m.AssignmentEpoch, m.GroupID
	u.notices[m.NoticeID] = m
	if m.Kind == wire.NoticeAssign {
		u.owned[m.Partition] = m.OwnershipEpoch
	} else {
		delete(u.owned, m.Partition)
	}
}

func (c *client) sub(id uint16) *clientSub {
	if c.subs == nil {
		c.subs = map[uint16]*clientSub{}
	}
	u := c.subs[id]
	if u == nil {
		u = &clientSub{owned: map[uint16]uint64{}, msgs: map[uint64]wire.Msg{}, notices: map[uint64]wire.Notice{}}
		c.subs[id] = u
	}
	return u
}

// request sends one request of a client, or n=N of them, in which "%" stands
// for the number of the request. cut=N sends the first N bytes only.
func (s *script) request(c *client, a command) {
	encode, ok := requests[a.name]
	if !ok {
		s.t.Fatalf("there is no request %q", a.name)
	}
	var b []byte
	group, value := a.values["group"], a.values["value"]
	for k := range a.num("n", 1) {
		if group != "" {
			a.values["group"] = strings.ReplaceAll(group, "%", strconv.Itoa(int(k)))
		}
		if value != "" {
			a.values["value"] = strings.ReplaceAll(value, "%", strconv.Itoa(int(k)))
		}
		b = append(b, withTail(encode(c, a), a.str("tail", ""))...)
	}
	b = b[:a.num("cut", uint64(len(b)))]
	s.w.send(c.peer, b)
}

// withTail appends bytes, given in hex, behind the last field of a frame.
func withTail(b []byte, tail string) []byte {
	if tail == "" {
		return b
	}
	raw, err := hex.DecodeString(tail)
	must(err)
	b = append(b, raw...)
	n := len(b) - 4
	b[0], b[1], b[2], b[3] = byte(n>>24), byte(n>>16), byte(n>>8), byte(n)
	return b
}

// requests encode the frames that a dialogue names. What a line leaves out is
// what a correct client would send.
var requests = map[string]func(*client, command) []byte{
	"RAW": func(_ *client, a command) []byte {
		raw, err := hex.DecodeString(strings.Join(a.flags, ""))
		must(err)
		return append(raw, make([]byte, a.num("zeros", 0))...)
	},
	"CONNECT": func(_ *client, a command) []byte {
		m := wire.Connect{ProtocolVersion: uint8(a.num("version", 1)), Token: []byte(a.str("token", "")), ClientFlags: a.clientFlags()}
		return m.Append(nil)
	},
	"PING":        func(*client, command) []byte { return (&wire.Ping{}).Append(nil) },
	"ERR":         func(*client, command) []byte { return wire.AppendErr(nil, 7, 0, "client says so") },
	"OK":          func(*client, command) []byte { return wire.AppendOKEmpty(nil, wire.OpPing) },
	"MSG":         func(*client, command) []byte { return (&wire.Msg{Attempt: 1}).Append(nil) },
	"NOTICE":      func(*client, command) []byte { return (&wire.Notice{}).Append(nil) },
	"DECLARE":     func(_ *client, a command) []byte { return declareFrame(a, 0) },
	"DELETE":      func(_ *client, a command) []byte { return declareFrame(a, wire.FlagDeclareDelete) },
	"LOOKUP":      func(_ *client, a command) []byte { return declareFrame(a, wire.FlagDeclareLookup) },
	"PUB":         func(_ *client, a command) []byte { return publishFrame(a) },
	"SUB":         func(_ *client, a command) []byte { return subscribeFrame(a) },
	"CREDIT":      (*client).creditFrame,
	"HEARTBEAT":   func(c *client, a command) []byte { return c.heartbeatFrame(a, wire.HeartbeatActive) },
	"LEAVE":       func(c *client, a command) []byte { return c.heartbeatFrame(a, wire.HeartbeatLeave) },
	"PULL":        func(c *client, a command) []byte { return c.pullFrame(uint16(a.num("sub", 1)), a) },
	"CONTROL_ACK": (*client).controlAckFrame,
	"ACK":         func(c *client, a command) []byte { return c.ackFrame(a, 0) },
	"PROGRESS":    func(c *client, a command) []byte { return c.ackFrame(a, wire.FlagAckProgress) },
	"WORKING": func(c *client, a command) []byte { // "alone": without PROGRESS
		if a.has("alone") {
			return c.ackFrame(a, wire.FlagAckWorking)
		}
		return c.ackFrame(a, wire.FlagAckProgress|wire.FlagAckWorking)
	},
	"NACK": (*client).nackFrame,
}

func declareFrame(a command, flags uint16) []byte {
	m := wire.Declare{Topic: []byte(a.str("name", "t")), PartitionCount: uint16(a.num("parts", 0)), Flags: uint16(a.num("flags", 0)) | flags}
	return m.Append(nil)
}

func publishFrame(a command) []byte {
	m := wire.Pub{
		TopicID: uint16(a.num("topic", 1)), Partition: uint16(a.num("part", 0)), Key: []byte(a.str("key", "")), Value: []byte(a.str("value", "v")),
		Flags: uint16(a.num("flags", 0)),
	}
	if id, seq, ok := strings.Cut(a.str("producer", ""), "/"); ok {
		m.ProducerID, m.ProducerSeq = number(id), number(seq)
	}
	if v, ok := a.values["delay"]; ok {
		m.Flags, m.DelayMillis = m.Flags|wire.FlagPubDelay, uint32(duration(v).Millis())
	}
	if a.has("want") {
		m.Flags |= wire.FlagPubWantPartition
	}
	return m.Append(nil)
}

func subscribeFrame(a command) []byte {
	m := wire.Sub{
		Group: []byte(a.str("group", "g")), TopicID: uint16(a.num("topic", 1)), Partition: uint16(a.num("part", wire.PartitionAny)),
		StartPolicy: wire.StartPolicy(a.num("start", 0)), CreditCount: uint16(a.num("count", 0)), CreditBytes: uint32(a.num("bytes", 0)),
	}
	if a.has("must_exist") {
		m.Flags |= wire.FlagSubMustExist
	}
	if a.has("settings") {
		m.Flags |= wire.FlagSubSettings
	}
	if a.has("share_credit") {
		m.Flags |= wire.FlagSubShareCredit
	}
	if a.has("finish") {
		m.Flags |= wire.FlagSubFinish
	}
	if _, ok := a.values["resume"]; ok {
		m.Flags |= wire.FlagSubResume
		m.MemberID = a.num("resume", 0)
	}
	return m.Append(nil)
}

func (c *client) creditFrame(a command) []byte {
	id := uint16(a.num("sub", 1))
	m := wire.Credit{
		SubscriptionID: id, MembershipEpoch: uint32(a.num("membership", uint64(c.sub(id).membership))),
		CreditCount: uint16(a.num("count", 0)), CreditBytes: uint32(a.num("bytes", 0)),
	}
	if a.has("add") {
		m.Mode = wire.CreditAdd
	}
	return m.Append(nil)
}

func (c *client) heartbeatFrame(a command, state wire.HeartbeatState) []byte {
	id := uint16(a.num("sub", 1))
	u := c.sub(id)
	m := wire.Heartbeat{
		SubscriptionID: id, MemberID: a.num("member", u.member), MembershipEpoch: uint32(a.num("membership", uint64(u.membership))),
		AssignmentEpoch: uint32(a.num("assignment", uint64(u.assignment))), State: state,
	}
	return m.Append(nil)
}

func (c *client) pullFrame(id uint16, a command) []byte {
	u := c.sub(id)
	var parts []uint16
	for p := range u.owned {
		parts = append(parts, p)
	}
	slices.Sort(parts)
	m := wire.Pull{
		SubscriptionID: id, MemberID: a.num("member", u.member), MembershipEpoch: uint32(a.num("membership", uint64(u.membership))),
		AssignmentEpoch: uint32(a.num("assignment", uint64(u.assignment))), MaxMsgs: uint16(a.num("max", 100)),
		MaxBytes: uint32(a.num("bytes", 1<<20)), WaitMs: uint16(a.num("wait", 0)), MinBytes: uint32(a.num("min", 1)),
	}
	for _, p := range parts {
		m.OwnershipEpochs = wire.AppendEpochs(m.OwnershipEpochs, u.owned[p])
	}
	if v, ok := a.values["own"]; ok {
		m.OwnershipEpochs = nil
		for _, epoch := range strings.Split(v, ",") {
			m.OwnershipEpochs = wire.AppendEpochs(m.OwnershipEpochs, number(epoch))
		}
	}
	return m.Append(nil)
}

func (c *client) controlAckFrame(a command) []byte {
	id := a.num("id", 1)
	var known wire.Notice
	for _, u := range c.subs {
		if k, ok := u.notices[id]; ok {
			known = k
		}
	}
	m := wire.ControlAck{
		NoticeID: id, NoticeKind: wire.NoticeKind(a.num("kind", uint64(known.Kind))), GroupID: uint16(a.num("group", uint64(known.GroupID))),
		MembershipEpoch: known.MembershipEpoch, AssignmentEpoch: uint32(a.num("assignment", uint64(known.AssignmentEpoch))),
		OwnershipEpoch: a.num("own", known.OwnershipEpoch), Result: wire.ControlResult(a.num("result", 0)),
	}
	return m.Append(nil)
}

func (c *client) nackFrame(a command) []byte {
	id, seq := uint16(a.num("sub", 1)), a.num("seq", 1)
	k := c.sub(id).msgs[seq]
	m := wire.Nack{
		SubscriptionID: id, TopicID: uint16(a.num("topic", uint64(k.TopicID))), Partition: uint16(a.num("part", uint64(k.Partition))),
		Seq: seq, DeliveryID: a.num("delivery", k.DeliveryID), OwnershipEpoch: a.num("own", k.OwnershipEpoch), Reason: wire.NackReason(a.num("reason", 0)),
	}
	if v, ok := a.values["delay"]; ok {
		m.Flags, m.DelayMs = wire.FlagNackDelay, uint32(duration(v).Millis())
	}
	return m.Append(nil)
}

// ackOf returns the ACK of a delivery.
func ackOf(m *wire.Msg, flags uint16) []byte { return appendAck(nil, m, flags) }

func appendAck(b []byte, m *wire.Msg, flags uint16) []byte {
	a := wire.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence, DeliveryID: m.DeliveryID,
		OwnershipEpoch: m.OwnershipEpoch, Flags: flags,
	}
	return a.Append(b)
}

func (c *client) ackFrame(a command, flags uint16) []byte {
	id, seq := uint16(a.num("sub", 1)), a.num("seq", 1)
	k := c.sub(id).msgs[seq]
	m := wire.Ack{
		SubscriptionID: id, TopicID: uint16(a.num("topic", uint64(k.TopicID))), Partition: uint16(a.num("part", uint64(k.Partition))),
		Seq: seq, DeliveryID: a.num("delivery", k.DeliveryID), OwnershipEpoch: a.num("own", k.OwnershipEpoch), Flags: flags,
	}
	return m.Append(nil)
}
