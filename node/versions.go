package node

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// versions keeps the log at a format version that all nodes know (cluster.md,
// "Versions").
type versions struct {
	n       *Node
	known   [replica.NodesMax]uint16 // the highest of each other node; 0: it was never connected
	raiseAt clock.Instant            // when a leader may try again
}

// raiseEvery is the pause after a handover that was to raise the version.
const raiseEvery = 30 * clock.Second

// onUp takes the version of a node that is connected.
func (v *versions) onUp(place int, version uint16) {
	n := v.n
	if own := uint16(n.config.Settings.Version); version != own && version != v.known[place] {
		n.logf(LevelWarn, "node %d uses format versions up to %d, and this node up to %d: upgrade the older one, or remove its key format_version, when you need no way back", n.cluster.peers[place].ID, version, own)
	}
	v.known[place] = version
	n.replica.SetEpochStart(v.epochStart())
}

// common returns the highest version that all nodes are known to know.
func (v *versions) common() uint8 {
	version := uint16(v.n.config.Settings.Version)
	for place, p := range v.n.cluster.peers {
		if p.ID != v.n.config.Store.NodeID && (v.known[place] != 0 || !fault.On("version_without_third")) {
			version = min(version, v.known[place])
		}
	}
	return max(uint8(version), format.OldestInCluster)
}

// epochStart returns the first op of an epoch of this node.
func (v *versions) epochStart() op.Op {
	o := op.Op{Kind: op.KindEpochStart, Settings: v.n.config.Settings}
	o.Settings.Version = v.common()
	return o
}

// raise has a new epoch begun when all nodes know a higher version than the
// log's, and keep up.
func (v *versions) raise() {
	n := v.n
	if !n.Accepts() || v.common() <= n.view.Settings().Version || n.now.Mono < v.raiseAt {
		return
	}
	for place, p := range n.cluster.peers {
		if p.ID != n.config.Store.NodeID && !n.counts(place) {
			return
		}
	}
	v.raiseAt = n.now.Mono.Add(raiseEvery)
	n.config.Coverage.Reach("node.version_raised")
	n.logf(LevelInfo, "all nodes know format version %d: the next leader epoch raises the log to it", v.common())
	n.beginHandover(0)
}

// refuses ends the node if the log has reached a version that it does not know,
// or that is above its pin.
func (v *versions) refuses(version uint8) bool {
	own := v.n.config.Settings.Version
	if version <= own {
		return false
	}
	why := fmt.Sprintf("this binary reads up to %d: start a newer one", format.Newest)
	if version <= format.Newest {
		why = fmt.Sprintf("and format_version %d cannot lower it: remove that key, or set it to %d", own, version)
	}
	v.n.exit(true, fmt.Sprintf("SEGMENT_VERSION_TOO_NEW: the log of the cluster has format version %d, %s", version, why))
	return true
}
