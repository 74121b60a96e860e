package node

import (
	"errors"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// doom frees the space of deleted topics on a node that has no room to get as
// far as their deletion (cluster.md, "Full disks"). It asks the other nodes
// which topics they have deleted, and tells the store. A single node knows that
// by itself, but may have no room for the checkpoint after the deletion.
type doom struct {
	startWaits bool // recovery has found the disk full
	filesWait  bool // a write has found it full since the last checkpoint
	askAt      clock.Instant
	// deleted has the bits of all answers. Each answer continues the store's
	// search, also one of a node that lags.
	deleted []byte
}

// The first bytes of its messages (peers.md, "Deleted topics").
const (
	kindAskDeleted = 96
	kindDeleted    = 97 // a bit for each pair of topic and twin follows
)

const (
	doomAskEvery    = 500 * clock.Millisecond
	deletedBytesMax = (wire.MaxTopicPairs + 7) / 8
)

var errDoomMessage = errors.New("malformed message about deleted topics")

func isDoomMessage(b []byte) bool {
	return len(b) > 0 && (b[0] == kindAskDeleted || b[0] == kindDeleted)
}

// wanted reports whether the node lacks space. One that leads is ahead of the
// others.
func (d *doom) wanted(n *Node) bool {
	d.startWaits = d.startWaits && n.phase == phaseRecovering
	return !n.replica.Leads() && (d.startWaits || n.space.low || n.catchUp.fetcher.LacksRoom())
}

// tick asks when it is time. Pings cause the turns that it needs.
func (d *doom) tick(n *Node) {
	if !d.wanted(n) || n.now.Mono < d.askAt {
		return
	}
	d.askAt = n.now.Mono.Add(doomAskEvery)
	for place, p := range n.cluster.peers {
		if n.cluster.up[place] {
			n.cluster.plane.Send(p.ID, true, []byte{kindAskDeleted})
		}
	}
}

// tickAlone is tick for a single node. The writes that are repeated cause the
// turns that it needs.
func (d *doom) tickAlone(n *Node) {
	if !d.filesWait || !n.space.low || n.phase != phaseServing || n.now.Mono < d.askAt {
		return
	}
	d.askAt = n.now.Mono.Add(doomAskEvery)
	n.work.Step(work.Inputs, stepDoom)
	if ids := n.store.Doom(n.view.Deleted); len(ids) > 0 {
		n.logf(LevelInfo, "making room: removing the files of the deleted topics with the ids %d", ids)
	}
}

// receive takes a message of the node at a place.
func (d *doom) receive(n *Node, place int, b []byte) error {
	kind, bits := b[0], b[1:]
	n.work.Step(work.Inputs, stepDoom)
	switch {
	case len(bits) > deletedBytesMax, kind == kindAskDeleted && len(bits) > 0:
		return errDoomMessage
	case kind == kindAskDeleted && n.phase >= phaseFollowing:
		n.cluster.plane.Send(n.cluster.peers[place].ID, true, n.view.AppendDeleted([]byte{kindDeleted}))
	case kind == kindDeleted && d.wanted(n):
		n.work.Copy(len(bits))
		d.note(bits)
		ids := n.store.Doom(d.isDeleted)
		if len(ids) == 0 {
			return nil
		}
		n.config.Coverage.Reach("node.topic_doomed")
		n.logf(LevelInfo, "making room: removing the files of the topics with the ids %d, which the cluster has deleted", ids)
		for _, id := range ids {
			n.damages.forget(id)
			n.damages.forget(id + 1)
		}
		if f := n.catchUp.fetcher; f.Active() {
			f.GiveUp("it may count on files that are removed")
		}
	}
	return nil
}

// note adds the bits of an answer.
func (d *doom) note(bits []byte) {
	d.deleted = append(d.deleted, bits[min(len(d.deleted), len(bits)):]...)
	for i, b := range bits {
		d.deleted[i] |= b
	}
}

func (d *doom) isDeleted(source op.TopicID) bool {
	return int(source/16) < len(d.deleted) && d.deleted[source/16]>>(source/2%8)&1 == 1
}

// deleteDoomed proposes the deletion of the doomed topics that still exist, as
// the first ops of an epoch. There are some only if this node has left its
// cluster before it had their deletion.
func deleteDoomed(n *Node) {
	for _, id := range n.store.Doomed().IDs() {
		if t, ok := n.view.Topic(id); ok && n.replica.Propose(&op.Op{Kind: op.KindTopicDelete, Name: []byte(t.Name)}) {
			n.refs.push(noRef)
			n.logf(LevelWarn, "deleting topic %s: the cluster had deleted it, and its files are removed", t.Name)
		}
	}
}
