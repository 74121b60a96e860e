package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// clientFlags are what this client understands (protocol.md,
// "Connecting").
const clientFlags = wire.FlagConnectLeaderHint | wire.FlagConnectServerInfo | wire.FlagConnectMarksWork | wire.FlagConnectMsgTime | wire.FlagConnectHeaders |
	wire.FlagConnectPriority | wire.FlagConnectJobs | wire.FlagConnectOptions

// serverInfo is what the broker says about itself in CONNECT's OK. The zero
// value is for a broker that does not answer SERVER_INFO. Then the options and
// the protocol's defaults count, no topic is looked up again, and no WORKING is
// sent.
type serverInfo struct {
	known         bool // SERVER_INFO was answered
	lease         clock.Duration
	memberTimeout clock.Duration
	pullWaitMax   clock.Duration
	attemptsMax   int
	credit        amount
	features      uint32
}

func newServerInfo(info *wire.ServerInfo) serverInfo {
	return serverInfo{
		known:         true,
		lease:         clock.Duration(info.DeliveryLeaseMillis) * clock.Millisecond,
		memberTimeout: clock.Duration(info.MemberTimeoutMillis) * clock.Millisecond,
		pullWaitMax:   clock.Duration(info.PollMaxWaitMillis) * clock.Millisecond,
		attemptsMax:   int(info.DeliveryMaxAttempts),
		credit:        amount{int64(info.CreditCount), int64(info.CreditBytes)},
		features:      info.Features,
	}
}

func (s *serverInfo) hasQueues() bool { return s.features&wire.FeatureQueues != 0 }

func (s *serverInfo) hasJobs() bool { return s.features&wire.FeatureJobs != 0 }

// brokerIdentity identifies the data that this client's ids belong to.
type brokerIdentity struct {
	known   bool
	cluster [16]byte
	epoch   uint64 // the highest leader_epoch of the cluster
	changes uint32 // counts how often all ids have become invalid

	leader uint16 // of epoch
	doubt  doubtedLeader
}

// doubtedLeader is a node that says it leads a lower epoch than the highest.
// The zero value stands for none.
type doubtedLeader struct {
	node    uint16
	epoch   uint64
	heardAt clock.Instant  // when it said so last
	led     clock.Duration // for how long it is known to have run and led
}

const (
	// deposedMax is longer than any node can go on leading without a majority.
	deposedMax = 20 * clock.Second
	// deposedStepMax caps how much of the time between two answers is counted.
	// The node may have been paused meanwhile.
	deposedStepMax = deposedMax / 4
)

// deposed reports whether a node that says it leads was replaced and does not
// know it yet: another node has led a later epoch. If it keeps saying so for
// deposedMax, and no better one is found, it was restored from a backup.
func (b *brokerIdentity) deposed(now clock.Instant, res *wire.ConnectResult) bool {
	if b.known && b.cluster == res.Info.ClusterID && res.Hint.LeaderEpoch < b.epoch && res.Hint.NodeID != b.leader {
		d := &b.doubt
		if d.node != res.Hint.NodeID || d.epoch != res.Hint.LeaderEpoch {
			*d = doubtedLeader{node: res.Hint.NodeID, epoch: res.Hint.LeaderEpoch, heardAt: now}
		}
		d.led, d.heardAt = d.led+min(now.Sub(d.heardAt), deposedStepMax), now
		if d.led < deposedMax {
			return true
		}
	}
	b.leader, b.doubt = res.Hint.NodeID, doubtedLeader{}
	return false
}

// update records the identity of the broker on a new connection. It reports
// whether all ids are void, that is, no longer valid. That is so if its data
// belong to another cluster, or are an older state of the same one, because a
// backup was restored.
func (b *brokerIdentity) update(cluster [16]byte, epoch uint64) (void bool) {
	void = b.known && (b.cluster != cluster || epoch < b.epoch)
	b.known, b.cluster, b.epoch = true, cluster, epoch
	if void {
		b.changes++
	}
	return void
}
