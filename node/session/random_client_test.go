package session

import (
	"fmt"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// randomClient is a client of a random run. It keeps to the protocol and
// remembers what is needed to check the answers.
type randomClient struct {
	client
	r     *randomRun
	flags uint16 // client_flags of its CONNECT

	// Requests without an answer, all of them and by their kind.
	asked   []wire.Op
	values  []string // of PUBs
	topics  []uint16 // ids that DECLAREs are right to return, 0: none
	windows []uint16 // that SUBs ask for
	credits []sentCredit

	open       map[uint64]wire.Msg // deliveries that it has not settled
	credit     map[uint16]*creditModel
	lastCredit wire.CreditResult
}

func (r *randomRun) connect() {
	r.lastConn++
	p := r.w.open(r.lastConn)
	c := &randomClient{
		r: r, client: client{peer: p, subs: map[uint16]*clientSub{}},
		open: map[uint64]wire.Msg{}, credit: map[uint16]*creditModel{},
	}
	const info, msgTime = wire.FlagConnectServerInfo, wire.FlagConnectMsgTime
	c.flags = rapid.SampledFrom([]uint16{0, info, msgTime, info | msgTime}).Draw(r.t, "flags")
	c.flags |= wire.FlagConnectMarksWork * uint16(p.id%2)
	r.clients = append(r.clients, c)
	c.ask(wire.OpConnect, (&wire.Connect{ProtocolVersion: 1, ClientFlags: c.flags}).Append(nil))
}

// ask sends one request.
func (c *randomClient) ask(o wire.Op, frame []byte) {
	if !c.closed {
		c.asked = append(c.asked, o)
		c.r.w.send(c.peer, frame)
	}
}

func (c *randomClient) drawPublish() {
	r := c.r
	r.count++
	value := fmt.Sprint("v", r.count)
	if !c.closed {
		c.values = append(c.values, value)
	}
	topic := rapid.SampledFrom([]uint16{1, 3}).Draw(r.t, "topic")
	c.ask(wire.OpPub, (&wire.Pub{TopicID: topic, Partition: wire.PartitionAny, Value: []byte(value)}).Append(nil))
}

func (c *randomClient) drawLookup() {
	k := rapid.IntRange(0, 4).Draw(c.r.t, "name")
	if !c.closed {
		c.topics = append(c.topics, uint16(k))
	}
	name := []string{"t2", "t0", "t0.dlq", "t1", "t1.dlq"}[k]
	c.ask(wire.OpDeclare, (&wire.Declare{Topic: []byte(name), PartitionCount: 77, Flags: wire.FlagDeclareLookup}).Append(nil))
}

// drawSub draws a subscription, 0 for none.
func (c *randomClient) drawSub() uint16 {
	var ids []uint16
	for id := range uint16(40) {
		if u := c.subs[id]; u != nil && u.member != 0 && !u.left {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return 0
	}
	return rapid.SampledFrom(ids).Draw(c.r.t, "sub")
}

func (c *randomClient) drawPull() {
	t := c.r.t
	if id := c.drawSub(); id != 0 {
		c.ask(wire.OpPull, c.pullFrame(id, command{values: map[string]string{
			"max": rapid.SampledFrom([]string{"1", "2", "50"}).Draw(t, "max"), "wait": rapid.SampledFrom([]string{"0", "2000"}).Draw(t, "wait"),
			"min": rapid.SampledFrom([]string{"0", "1", "6"}).Draw(t, "min"),
		}}))
	}
}

// drawCredit sends a CREDIT: SET or ADD, sometimes a pause, sometimes a window
// that hardly fits a message.
func (c *randomClient) drawCredit() {
	id := c.drawSub()
	if id == 0 {
		return
	}
	m := wire.Credit{SubscriptionID: id, MembershipEpoch: c.subs[id].membership, CreditCount: 4, CreditBytes: 50}
	m.Mode = wire.CreditMode(rapid.IntRange(0, 1).Draw(c.r.t, "mode"))
	switch rapid.IntRange(0, 9).Draw(c.r.t, "window") {
	case 0:
		m.CreditCount, m.CreditBytes = 0, 0
	case 1:
		m.CreditBytes = 1
	}
	c.giveCredit(m)
}

func (c *randomClient) heartbeat(id uint16, leave bool) {
	u := c.subs[id]
	m := wire.Heartbeat{SubscriptionID: id, MemberID: u.member, MembershipEpoch: u.membership, AssignmentEpoch: u.assignment}
	if leave {
		m.State = wire.HeartbeatLeave
		u.left = true
	}
	c.ask(wire.OpHeartbeat, m.Append(nil))
}

// confirmNotice answers a NOTICE.
func (c *randomClient) confirmNotice() {
	var pick wire.Notice
	for id := range uint16(40) {
		if u := c.subs[id]; u != nil {
			for n := range uint64(200) {
				if k, ok := u.notices[n]; ok {
					pick = k
					delete(u.notices, n)
				}
			}
		}
	}
	if pick.NoticeID == 0 {
		return
	}
	c.ask(wire.OpControlAck, (&wire.ControlAck{
		NoticeID: pick.NoticeID, NoticeKind: pick.Kind, GroupID: pick.GroupID, MembershipEpoch: pick.MembershipEpoch,
		AssignmentEpoch: pick.AssignmentEpoch, OwnershipEpoch: pick.OwnershipEpoch,
	}).Append(nil))
}

// drawOpen draws the oldest or the newest open delivery. A draw must not depend
// on the order of a map.
func (c *randomClient) drawOpen() (wire.Msg, bool) {
	if len(c.open) == 0 {
		return wire.Msg{}, false
	}
	oldest, newest := ^uint64(0), uint64(0)
	for id := range c.open { // order-free: minimum and maximum
		oldest, newest = min(oldest, id), max(newest, id)
	}
	if rapid.Bool().Draw(c.r.t, "newest") {
		return c.open[newest], true
	}
	return c.open[oldest], true
}

// drawSettle answers an open delivery in one of the ways that there are.
func (c *randomClient) drawSettle() {
	how := rapid.IntRange(0, 6).Draw(c.r.t, "how")
	m, ok := c.drawOpen()
	if !ok {
		return
	}
	reasons := []wire.NackReason{0, wire.NackRelease, wire.NackReject}
	switch {
	case how < len(reasons):
		c.ask(wire.OpNack, (&wire.Nack{
			SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Seq: m.Sequence, DeliveryID: m.DeliveryID,
			OwnershipEpoch: m.OwnershipEpoch, Reason: reasons[how],
		}).Append(nil))
	case how == 3:
		c.ask(wire.OpAck, ackOf(&m, wire.FlagAckProgress))
		return
	case how == 6:
		c.ask(wire.OpAck, ackOf(&m, wire.FlagAckWorking))
		return
	default:
		c.ask(wire.OpAck, ackOf(&m, 0))
	}
	if rapid.IntRange(0, 3).Draw(c.r.t, "keep") > 0 {
		delete(c.open, m.DeliveryID)
	}
}

// consume pulls from three subscriptions, settles everything and gives the
// credit back.
func (c *randomClient) consume() {
	for id := uint16(1); id <= 3; id++ {
		if c.subs[id] == nil {
			continue
		}
		c.heartbeat(id, false)
		c.ask(wire.OpPull, c.pullFrame(id, command{values: map[string]string{"max": "50"}}))
		c.r.turn()
	}
	for len(c.open) > 0 {
		m, _ := c.drawOpen()
		delete(c.open, m.DeliveryID)
		c.ask(wire.OpAck, ackOf(&m, 0))
		c.giveCredit(wire.Credit{
			SubscriptionID: m.SubscriptionID, MembershipEpoch: c.subs[m.SubscriptionID].membership, Mode: wire.CreditAdd,
			CreditCount: 1, CreditBytes: uint32(len(m.Value)),
		})
	}
	c.r.turn()
}

// read checks one frame against what the client knows.
func (c *randomClient) read(f wire.Frame) {
	r := c.r
	c.learn(f)
	var answers wire.Op
	switch f.Op {
	case wire.OpOK:
		var m wire.OK
		must(m.Decode(f.Payload))
		answers = m.RequestOp
		c.readOK(m)
	case wire.OpErr:
		m := c.decodeErr(f.Payload)
		answers = m.RequestOp
		c.readErr(m)
	case wire.OpMsg:
		var m wire.Msg
		must(m.Decode(f.Payload))
		c.readMsg(m)
		return
	default:
		return
	}
	if len(c.asked) == 0 || c.asked[0] != answers {
		r.t.Fatalf("an answer to %v, asked were %v", answers, c.asked)
	}
	c.asked = c.asked[1:]
	if answers == wire.OpPub {
		if f.Op == wire.OpOK {
			r.published[c.values[0]] = true
		}
		c.values = c.values[1:]
	}
}

func (c *randomClient) readMsg(m wire.Msg) {
	r := c.r
	if r.deliveries[m.DeliveryID] {
		r.t.Fatalf("delivery id %s came twice", showID(m.DeliveryID))
	}
	r.deliveries[m.DeliveryID] = true
	c.checkTime(&m)
	c.credit[m.SubscriptionID].spend(r.t, &m)
	u := c.sub(m.SubscriptionID)
	if own, ok := u.owned[m.Partition]; !ok || own != m.OwnershipEpoch {
		r.t.Fatalf("a MSG of partition %d under ownership %d, owned are %v", m.Partition, m.OwnershipEpoch, u.owned)
	}
	if m.Attempt == 1 {
		r.firsts = append(r.firsts, firstDelivery{groupPart{u.group, m.Partition}, m.DeliveryID, m.Sequence})
	}
	c.open[m.DeliveryID] = m
}

// checkTime checks that a MSG has its record's time exactly if that was asked
// for.
func (c *randomClient) checkTime(m *wire.Msg) {
	rec := c.r.w.records[recordKey{op.TopicID(m.TopicID), op.PartitionID(m.Partition), op.Sequence(m.Sequence)}]
	has, asked := m.Flags&wire.FlagMsgTime != 0, c.flags&wire.FlagConnectMsgTime != 0
	if has != asked || has && m.Timestamp != rec.Timestamp {
		c.r.t.Fatalf("a MSG to a client with flags %x has the time %d (flags %x), its record %d", c.flags, m.Timestamp, m.Flags, rec.Timestamp)
	}
}
