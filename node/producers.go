package node

import "github.com/mortarmq/mortarmq/node/internal/host"

// producerLog rate-limits the warnings that the memory for deduplication has
// run out.
type producerLog struct {
	all   host.Throttle // for the warning that all of the memory is used up
	share host.Throttle // for the warning that one user's share is used up
}

// report warns when publishes are rejected because the memory for deduplication
// has run out. The clients keep waiting instead of failing, so nothing else
// would tell an operator.
func (l *producerLog) report(n *Node) {
	user, refused := n.sessions.TakeProducerRefusal()
	switch {
	case !refused:
	case user != "" && l.share.Due(n.now.Mono):
		n.config.Coverage.Reach("node.user_over_share")
		n.logf(LevelWarn, "publishes of user %q are refused: it has used its share of the memory for deduplication, "+
			"and %d producers are known; have its clients reuse their producer ids", user, n.view.Duplicates().Producers())
	case user == "" && l.all.Due(n.now.Mono):
		n.logf(LevelWarn, "publishes are refused: %d producers have used up the memory for deduplication; "+
			"stop the client that makes so many producer ids", n.view.Duplicates().Producers())
	}
}
