package node

import "github.com/mortarmq/mortarmq/node/internal/host"

// beginStop begins the drain. A leader hands over meanwhile.
func (n *Node) beginStop() {
	if n.stopping {
		return
	}
	n.stopping = true
	n.drainUntil = n.now.Mono.Add(n.config.DrainMax)
	n.config.Coverage.Reach("node.drain")
	n.logf(LevelInfo, "stopping: draining connections")
	n.sessions.Stop(n.now)
	n.cluster.HandOver()
}

// drained reports whether the drain has nothing left to wait for.
func (n *Node) drained() bool {
	handingOver, handedOver := n.cluster.Handover()
	if handingOver {
		return false // the next leader may need this node's vote
	}
	if n.phase != host.Serving {
		// The answers of a node that has handed over may not be written yet.
		return !handedOver || n.sessions.Drained()
	}
	return n.sessions.Drained() && n.replica.Pending() == 0 && n.applying.left == 0
}
