package session

import (
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/wire"
)

// creditModel is what a random client knows about the credit of one
// subscription.
type creditModel struct {
	left   int64 // messages that may still come, at most
	window uint16
}

// sentCredit is a CREDIT without an answer.
type sentCredit struct {
	wire.Credit
	alone bool // no other request was unanswered when it was sent
}

// add counts a CREDIT from when it is sent on. The broker may send all that was
// left before it executes a SET, and then the whole window.
func (k *creditModel) add(m *wire.Credit) { k.left += int64(m.CreditCount) }

// spend counts a MSG.
func (k *creditModel) spend(t *rapid.T, m *wire.Msg) {
	if k.left--; k.left < 0 {
		t.Fatalf("subscription %d was sent sequence %d beyond its credit", m.SubscriptionID, m.Sequence)
	}
}

// subscribe sends a SUB.
func (c *randomClient) subscribe(m wire.Sub) {
	if c.closed {
		return
	}
	window := m.CreditCount
	if m.CreditCount == 0 && m.CreditBytes == 0 {
		window = wire.DefaultCreditCount
	}
	c.windows = append(c.windows, window)
	c.ask(wire.OpSub, m.Append(nil))
}

// giveCredit sends a CREDIT.
func (c *randomClient) giveCredit(m wire.Credit) {
	if c.closed {
		return
	}
	c.credits = append(c.credits, sentCredit{m, len(c.asked) == 0})
	c.credit[m.SubscriptionID].add(&m)
	c.ask(wire.OpCredit, m.Append(nil))
}

// readOK checks the result of an OK.
func (c *randomClient) readOK(m wire.OK) {
	t := c.r.t
	switch m.RequestOp {
	case wire.OpConnect:
		var res wire.ConnectResult
		must(res.Decode(m.Result, c.flags))
		if asked := c.flags&wire.FlagConnectServerInfo != 0; res.HasInfo != asked || asked && res.Info.DeliveryLeaseMillis != 3000 {
			t.Fatalf("CONNECT with flags %x was answered with %+v", c.flags, res)
		}
	case wire.OpDeclare:
		var res wire.DeclareResult
		must(res.Decode(m.Result))
		if want := c.topics[0]; res.TopicID != want || res.PartitionCount != [...]uint16{0, 1, 1, 3, 3}[want] {
			t.Fatalf("DECLARE returned topic %d with %d partitions, want topic %d", res.TopicID, res.PartitionCount, want)
		}
		c.topics = c.topics[1:]
	case wire.OpSub:
		var res wire.SubResult
		must(res.Decode(m.Result))
		c.credit[res.SubscriptionID] = &creditModel{left: int64(c.windows[0]), window: c.windows[0]}
		c.windows = c.windows[1:]
	case wire.OpCredit:
		must(c.lastCredit.Decode(m.Result))
		c.readCredit()
	default:
	}
}

// readCredit checks the result of a CREDIT: SET n leaves max(0, n - unsettled),
// and no CREDIT leaves more than the window of the last SET.
func (c *randomClient) readCredit() {
	t, sent, res := c.r.t, c.credits[0], &c.lastCredit
	c.credits = c.credits[1:]
	k := c.credit[sent.SubscriptionID]
	if sent.Mode == wire.CreditSet {
		k.window = sent.CreditCount
		if sent.alone {
			count := sent.CreditCount - min(sent.CreditCount, res.OutstandingCount)
			bytes := sent.CreditBytes - min(sent.CreditBytes, res.OutstandingBytes)
			if res.GrantedCount != count || res.GrantedBytes != bytes {
				t.Fatalf("SET %d/%d left %+v", sent.CreditCount, sent.CreditBytes, *res)
			}
		}
	}
	if res.GrantedCount > k.window {
		t.Fatalf("%+v is left of a window of %d", *res, k.window)
	}
	k.left = int64(res.GrantedCount)
	for i := range c.credits {
		if c.credits[i].SubscriptionID == sent.SubscriptionID {
			k.add(&c.credits[i].Credit)
		}
	}
}

// readErr checks a refusal.
func (c *randomClient) readErr(m wire.Err) {
	t := c.r.t
	switch m.RequestOp {
	case wire.OpDeclare:
		if want := c.topics[0]; want == 0 != (m.Code == wire.CodeUnknownTopic) && m.Code != wire.CodeMetadataReadOnly {
			t.Fatalf("DECLARE of topic %d was refused: %v", want, m.Code)
		}
		c.topics = c.topics[1:]
	case wire.OpSub:
		c.windows = c.windows[1:]
	case wire.OpCredit:
		c.credits = c.credits[1:]
	default:
	}
	if m.Code == wire.CodeMessageExceedsCredit && c.flags&wire.FlagConnectServerInfo != 0 && m.Need() == 0 {
		t.Fatalf("MESSAGE_EXCEEDS_CREDIT does not say how much the message needs")
	}
	if m.Code == wire.CodeMalformedPayload || m.Code == wire.CodeInternal {
		t.Fatalf("an honest client got %v: %s", m.Code, m.Message)
	}
}

// decodeErr reads an ERR as a client must: with a tail only if it asked for
// one.
func (c *randomClient) decodeErr(payload []byte) (m wire.Err) {
	if c.flags&wire.FlagConnectServerInfo != 0 {
		must(m.DecodeTailed(payload))
	} else {
		must(m.Decode(payload))
	}
	return m
}

// checkWholeWindow checks that a subscription that gave back all its credit has
// its whole window again.
func (c *randomClient) checkWholeWindow() {
	for id := uint16(1); id <= 3; id++ {
		c.giveCredit(wire.Credit{SubscriptionID: id, MembershipEpoch: c.subs[id].membership, Mode: wire.CreditAdd})
		c.r.turn()
		if k := c.lastCredit; k.GrantedCount != wire.DefaultCreditCount || k.GrantedBytes != wire.DefaultCreditBytes || k.OutstandingCount != 0 {
			c.r.t.Fatalf("credit is lost: %+v", k)
		}
	}
}
