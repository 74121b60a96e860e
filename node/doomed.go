package node

import "github.com/mortarmq/mortarmq/node/op"

// deleteDoomed proposes the deletion of the doomed topics that still exist, as
// the first ops of an epoch. There are some only if an earlier release has
// doomed them, and this node has left its cluster before it had their deletion.
func deleteDoomed(n *Node) {
	for _, id := range n.store.Doomed().IDs() {
		if t, ok := n.view.Topic(id); ok && t.Generation == 0 && n.replica.Propose(&op.Op{Kind: op.KindTopicDelete, Name: []byte(t.Name)}) {
			n.refs.Push(noRef)
			n.logf(LevelWarn, "deleting topic %s: the cluster had deleted it, and its files are removed", t.Name)
		}
	}
}
