package session

import "github.com/mortarmq/mortarmq/node/op"

// SharedExplain is what the leader alone knows of a shared group.
type SharedExplain struct {
	Receives int // that have not ended
	Waiting  int // of them, those that would take a message now
	// Dealing is set while a round is in the log's queue, or is about to run.
	Dealing     bool
	LeasesHeld  bool // no lease ends, because the leader makes up for an outage
	LacksMemory bool // groups_max_bytes is used up
	CannotDefer bool // max_delayed keeps the group from going past a delayed message
}

// ExplainShared explains a shared group.
func (s *Sessions) ExplainShared(id op.GroupID) SharedExplain {
	x := SharedExplain{
		LeasesHeld: s.queues.pauses.holds(), LacksMemory: s.groupBytes() >= s.cfg.GroupsMaxBytes, CannotDefer: s.deferRoom() <= 0,
	}
	if q := s.queues.find(id); q != nil {
		x.LeasesHeld = x.LeasesHeld || q.inGrace > 0
		x.Receives = q.receives
		x.Waiting = q.arrived.Len() + q.waiting.Len()
		x.Dealing = q.pending > 0 || q.runnable
	}
	return x
}
