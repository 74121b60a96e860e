package node

// logProducers warns when publishes are refused for the memory of the dedup
// windows. Their clients wait, so nothing else would tell an operator.
func (n *Node) logProducers() {
	user, refused := n.sessions.TakeProducerRefusal()
	switch {
	case !refused:
	case user != "" && n.waits.share.Due(n.now.Mono):
		n.config.Coverage.Reach("node.user_over_share")
		n.logf(LevelWarn, "publishes of user %q are refused: it has used its share of the memory for deduplication, and %d producers are known; have its clients reuse their producer ids", user, n.view.Producers())
	case user == "" && n.waits.producers.Due(n.now.Mono):
		n.logf(LevelWarn, "publishes are refused: %d producers have used up the memory for deduplication; stop the client that makes so many producer ids", n.view.Producers())
	}
}
