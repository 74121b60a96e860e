package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simnet"
)

// slowWatch knows how slow the disks and links of a cluster are. A slow node
// counts as healthy, and only widens the time limits. It checks that
//
//   - a leader that is much slower than both followers does not stay, and
//   - no node campaigns against a leader while all three are healthy.
type slowWatch struct {
	w *world

	// The slowest values since the cluster's last commit.
	syncTakes clock.Duration
	rate      int64 // of a link in bytes a second, or 0

	narrowRate int64 // of the last narrow_peers
	narrowEnd  clock.Instant
	largest    int64 // message of the plan, in bytes

	slowLeader      *simNode
	slowLeaderSince clock.Instant
	slowLeaderLog   int // the length of the log then

	// changeAt is when a node last had a reason of its own to end an epoch.
	changeAt clock.Instant
}

const (
	// failoverSyncs is how many syncs a failover may take. Most of them pass
	// before a leader notices that its disk is worse than those of the others.
	failoverSyncs = 30
	// slowSync is a sync that is slow by any measure.
	slowSync = 300 * clock.Millisecond
	// calmAfter is how long all nodes must have been healthy before they must
	// keep their leader.
	calmAfter = 2 * troubleEchoes
)

func newSlowWatch(w *world) slowWatch {
	s := slowWatch{w: w}
	for i := range w.Plan.Events {
		if e := &w.Plan.Events[i]; e.Kind.Name == "publish" {
			s.largest = max(s.largest, e.Int("size"))
		}
	}
	return s
}

func injectSlowSync(n *simNode, e *plan.Event) {
	d := n.disk
	d.SetSyncDelay(e.Span("takes"))
	n.w.endAfter(e.Span("for"), diskSetting{d, "sync delay"}, func() { d.SetSyncDelay(0) })
}

func injectNarrowPeers(n *simNode, e *plan.Event) {
	w, rate := n.w, e.Int("rate")
	w.slow.narrowRate = rate
	w.slow.narrowEnd = max(w.slow.narrowEnd, w.Now.Add(e.Lasts()))
	w.changeLinks(n.net, e.Lasts(), simnet.Link{
		DelayMin: w.Plan.Span("link_delay_min"), DelayMax: w.Plan.Span("link_delay_max"), BytesPerSecond: rate,
	})
}

// isSlowness reports whether an event only slows a node down.
func isSlowness(e *plan.Event) bool {
	return e.Kind.Name == "slow_sync" || e.Kind.Name == "narrow_peers"
}

// wasSlowLately reports whether a commit that has just ended may have met a
// slow or stalled disk, or a slow or narrow link.
func (s *slowWatch) wasSlowLately() bool {
	return slices.ContainsFunc(s.w.Plan.Events, func(e plan.Event) bool {
		since := s.w.Now.Sub(clock.Instant(e.At))
		stall := e.Kind.Name == "disk_stall" && e.Word("lane") == "journal"
		return (isSlowness(&e) || e.Kind.Name == "slow_peers" || stall) && since >= 0 && since < e.Lasts()+4*clock.Second
	})
}

// allowance returns how much longer than failoverMax the cluster may take to
// commit. committed says that it has done so just now.
func (s *slowWatch) allowance(committed bool) clock.Duration {
	if committed {
		s.syncTakes, s.rate = 0, 0
	}
	for _, n := range s.w.nodes {
		s.syncTakes = max(s.syncTakes, n.disk.SyncDelay())
	}
	if s.w.Now < s.narrowEnd && (s.rate == 0 || s.narrowRate < s.rate) {
		s.rate = s.narrowRate
	}
	allowed := failoverSyncs * s.syncTakes
	if s.rate > 0 {
		// A producer repeats its message to each new leader.
		allowed += clock.Duration(4*s.largest/s.rate) * clock.Second
	}
	return allowed
}

// allWellFor reports whether no fault has hit any node for a span.
func (s *slowWatch) allWellFor(span clock.Duration) bool {
	for _, n := range s.w.nodes {
		if s.w.Now.Sub(max(n.troubledUntil, n.splitUntil)) < span {
			return false
		}
	}
	return true
}

// checkSlowLeader notices a leader that keeps committing at the pace of its
// slow disk, beside two followers with fast ones.
func (s *slowWatch) checkSlowLeader(n *simNode) {
	w := s.w
	if n != w.leader {
		return
	}
	takes := n.disk.SyncDelay()
	alone := n.serving() && takes >= slowSync && !w.Waived(PropertySlowLeader, "a slow leader goes",
		waiver.When(w.Now <= s.narrowEnd, "links are narrow"), waiver.When(!s.allWellFor(calmAfter), "a node was in trouble"))
	for _, other := range w.nodes {
		alone = alone && (other == n || other.disk.SyncDelay() == 0)
	}
	if !alone || s.slowLeader != n {
		s.slowLeader, s.slowLeaderSince, s.slowLeaderLog = n, w.Now, len(w.replicas.log)
		return
	}
	busy := len(w.replicas.log) > s.slowLeaderLog+10
	if busy && w.Now.Sub(s.slowLeaderSince) > failoverMax+10*takes {
		w.Fail(PropertySlowLeader, "%s leads since %s with syncs of %d ms, beside two followers with fast disks",
			n.net.Name(), stage.FormatInstant(s.slowLeaderSince), takes.Millis())
	}
}

// onSent checks a message that a node sends.
func (s *slowWatch) onSent(n *simNode, m *replica.Message) {
	w := s.w
	// A campaign becomes visible only when its promise is durable, a few syncs
	// after its cause.
	calm := calmAfter + failoverSyncs*s.syncTakes
	switch {
	case m.Kind == replica.KindCampaign, !w.leader.serving():
		s.changeAt = w.Now
	case m.Kind != replica.KindVote || m.Epoch <= w.leader.process.Epoch():
	case !w.Waived(PropertyStableLeader, "nobody campaigns against a leader",
		waiver.When(w.Now.Sub(s.changeAt) <= calm, "an epoch was ending"), waiver.When(!s.allWellFor(calm), "a node was in trouble"),
	):
		w.Fail(PropertyStableLeader, "%s campaigns against %s, though all nodes are well", n.net.Name(), w.leader.net.Name())
	}
}
