package session

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	textIDsMax  = "max_message_ids is reached: wait, shorten the topic's dedup_window_ms, or raise max_message_ids"
	textIDShare = "this user keeps as many message ids as are still free: wait, shorten the topic's dedup_window_ms, or raise max_message_ids"
)

// messageID returns the hash under which the log stores a PUB's message id.
func (ts *topics) messageID(m *wire.Pub) op.MessageID {
	t, _ := ts.view.Topic(op.TopicID(m.TopicID))
	if m.Flags&wire.FlagPubRetryID != 0 {
		return op.HashMessageID(t.ID, t.Serial, true, m.ID)
	}
	return op.HashMessageID(t.ID, t.Serial, false, m.ID).InGeneration(ts.topicSetting(t.ID, op.SettingDedupGeneration))
}

// admitsID reports whether there is room for the id of a PUB, or else refuses
// it. Retry ids have a bound of their own, and a known id takes no room.
func (ts *topics) admitsID(r request, m *wire.Pub) bool {
	if !r.takesQueues("a message id") {
		return false
	}
	if m.Flags&wire.FlagPubRetryID != 0 {
		return true
	}
	user := r.c.shareID()
	all, own := ts.view.MessageIDs(user)
	free := ts.cfg.MaxMessageIDs - all - ts.idsProposed
	if free > 0 && (user == 0 || own < free) {
		return true
	}
	if _, known := ts.view.Stored(ts.messageID(m), ts.broker.LogTime()); known {
		return true
	}

	// Ids expire by the time of the last op, and a refusal proposes no op. So a
	// Tick has to advance that time.
	if ts.view.MessageIDExpiry() <= ts.broker.LogTime() && ts.broker.Pending() == 0 {
		ts.proposal = op.Op{Kind: op.KindTick}
		ts.propose(Ref{})
	}
	if free > 0 {
		r.refuse(wire.CodeQuotaExceeded, textIDShare)
	} else {
		r.refuse(wire.CodeQuotaExceeded, textIDsMax)
	}
	return false
}

// addID adds the id of a PUB to its op.
func (ts *topics) addID(o *op.Op, r request, m *wire.Pub) {
	o.Flags |= op.FlagID
	o.ID = ts.messageID(m)
	if m.Flags&wire.FlagPubRetryID == 0 {
		o.WindowMillis = uint32(ts.topicSetting(o.Topic, op.SettingDedupWindow))
		o.IDUser = r.c.shareID()
	}
}

// shareID returns the share id of the connection's user, or 0 without users.
func (c *clientConn) shareID() uint32 {
	if c.user == nil {
		return 0
	}
	return c.user.shareID
}
