package node

// keepJournal tells the store which entries other nodes may still ask for
// (cluster.md, "Catch-up").
func (n *Node) keepJournal() {
	if n.cluster.plane != nil {
		n.store.KeepJournalFrom(n.replica.KeepFrom())
	}
}
