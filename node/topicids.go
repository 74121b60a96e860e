package node

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// An id is reused only while 1/spareShare of all topic ids are free. So many
// other topics are deleted before an id comes back.
const spareShare = 32

// allowReuse lets an op that may make a topic take the id of a deleted one,
// when no fresh id is left (storage.md, "Topic ids").
func (n *Node) allowReuse(o *op.Op) {
	if o.Kind != op.KindTopicCreate && o.Kind != op.KindConfigure || n.view.Settings().Version < feature.TopicIDReuse {
		return
	}
	// Each op in the log's queue may take a fresh one.
	given, free := n.view.TopicIDs()
	if given+n.refs.Len() >= n.config.TopicIDs && free > max(1, n.config.TopicIDs/spareShare) {
		o.AllowIDReuse(n.view.Mutation())
	}
}

// onTopicMade is called on every node with the result of a metadata op.
func (n *Node) onTopicMade(res *machine.Result) {
	makes := n.op.Kind == op.KindTopicCreate || n.op.Kind == op.KindConfigure
	if !makes || res.Created != machine.CreatedNew || n.view.Generation(res.TopicID) == 0 {
		return
	}
	n.config.Coverage.Reach("node.topic_id_reused")
	// The store may have reported damage of the last topic after its deletion.
	n.repairs.ForgetTopic(res.TopicID)
	n.repairs.ForgetTopic(res.TopicID.Twin())
}

// isOfEarlierTopic reports whether damage that the store has reported was found
// in a deleted topic, whose id another one has by now.
func (n *Node) isOfEarlierTopic(t op.TopicID, p op.PartitionID) bool {
	return n.view.Generation(t) != 0 && len(n.store.DamageOf(t, p)) == 0
}

// isDeleted reports whether the first topic that had an id is deleted.
func (n *Node) isDeleted(id op.TopicID) bool { return n.view.Deleted(id) || n.view.Generation(id) != 0 }

// logTopicIDs warns after every 256th new topic, when less than a tenth of the
// cluster's topic ids is left and none can be given again. id was given last.
func (n *Node) logTopicIDs(id op.TopicID) {
	if n.view.Settings().Version >= feature.TopicIDReuse {
		return
	}
	if left := wire.MaxTopicPairs - (int(id)+1)/2; left < wire.MaxTopicPairs/10 && left%256 == 0 {
		n.logf(LevelWarn, "only %d more topics can be created: %s", left, format.NeedsVersion("giving the ids of deleted ones again", feature.TopicIDReuse))
	}
}
