package node

import (
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/store"
)

// diskSpace is what the store reported last about the file system of the data
// directory.
type diskSpace struct {
	free, total, reserve int64 // bytes
	low                  bool  // free is below the reserve

	// Bytes of the reserve that results have taken since there last was room.
	borrowed      int64 // by children
	borrowedSmall int64 // by other jobs
	steps         stepsInReserve

	loggedLow bool // what the log said last, so that it also says when it ends
	log       host.Throttle
}

// stepsInReserve is what workflows have done since there last was room.
type stepsInReserve struct {
	borrowed   int64 // bytes
	areWaiting bool  // their margin is used up
}

// resumeSteps lets workflows go on once there is room.
func (s *diskSpace) resumeSteps(n *Node) {
	if (s.steps.borrowed > 0 || s.steps.areWaiting) && n.Serving() && !(broker{n}).LacksRoom() {
		s.steps = stepsInReserve{}
	}
}

// onChanged takes EventSpaceChanged.
func (s *diskSpace) onChanged(n *Node, ev *store.Event) {
	if s.low && !ev.Low && ev.Total == s.total {
		n.config.Coverage.Reach("node.space_freed")
	}
	if ev.Low && !s.low {
		n.config.Coverage.Reach("node.low_space")
	}
	s.free = ev.Free
	s.total = ev.Total
	s.reserve = ev.Reserve
	s.low = ev.Low
}

// report logs when publishes are refused for lack of space, and when they are
// accepted again. If that changes often, the log follows with a delay of up to
// host.FirstPause.
func (s *diskSpace) report(n *Node) {
	switch {
	case s.low == s.loggedLow:
	case !s.low:
		s.loggedLow = false
		s.log.Ended(n.now.Mono)
		n.logf(LevelInfo, "publishes are accepted again: %d of %d bytes are free, and %d are the reserve", s.free, s.total, s.reserve)
	case s.log.Due(n.now.Mono):
		s.loggedLow = true
		n.logf(LevelWarn, "publishes are refused until space is freed: %d of %d bytes are free, and %d are the reserve", s.free, s.total, s.reserve)
	}
}

// roomForPublishes returns about how many bytes of publishes this node still
// accepts. In a cluster they need room on one follower, too.
func (s *diskSpace) roomForPublishes(n *Node) int64 {
	own := max(0, s.free-s.reserve)
	if s.total == 0 { // the disk has not answered yet
		own = n.store.Room()
	}
	return min(own, n.cluster.FollowerRoom())
}
