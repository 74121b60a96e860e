package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// topicOfLookup returns the topic that a DECLARE looks up, if the newest leader
// has it. Otherwise it returns 0.
func (w *world) topicOfLookup(payload []byte) op.TopicID {
	var m wire.Declare
	if m.Decode(payload) != nil || m.Flags&wire.FlagDeclareLookup == 0 || !w.leader.serving() {
		return 0
	}
	t, _ := w.leader.process.Machine().View().TopicByName(m.Topic)
	return t.ID
}

// checkDenial checks an ERR to a LOOKUP. A leader that is deposed, and does not
// know it, must not deny a topic that its successor has made. Ids are not used
// again, so a topic that is still there was there all the time.
func (l *lateWatch) checkDenial(c *lateConn, m *wire.Err) {
	w := l.w
	if m.RequestOp != wire.OpDeclare || c.ignored || c.requests.Len() == 0 || c.requests.First().exists == 0 || !w.leader.serving() {
		return
	}
	t, exists := w.leader.process.Machine().View().Topic(c.requests.First().exists)
	if l.node != w.leader && l.node.serving() {
		w.coverage.Reach("sim.lookup_at_deposed_leader")
	}
	// A guest gets the same code for a topic that it may not see.
	if exists && m.Code == wire.CodeUnknownTopic && !w.excused(PropertyStaleDenial, "no topic is denied", when(slices.Contains(guestTopics, t.Name), "a guest may have asked")) {
		w.note(PropertyStaleDenial, "%s says that there is no topic %s; %s had it before the question, and has it now", l.node.net.Name(), t.Name, w.leader.net.Name())
	}
}

// dialedForLookup reports whether the last dial is for lookUpChurned.
func (r *rawClient) dialedForLookup() bool {
	return r.random() && r.dials <= uint64(r.spec.Int("lookups"))
}

// lookUpChurned spends each of the client's first connections on one LOOKUP of
// a topic that topic_churn makes and deletes. So it also asks nodes that do not
// lead any more. It reports whether this is such a connection.
func (m *randomRole) lookUpChurned(r *rawClient) bool {
	switch {
	case !r.dialedForLookup():
		return false
	case m.lastLookupDial != r.dials:
		m.lastLookupDial = r.dials
		r.sendLookup(churnedTopic(r.rand), 0, rawRequest{alsoCode: wire.CodeUnknownTopic})
	case r.unanswered.Len() == 0:
		r.abort()
	}
	return true
}
