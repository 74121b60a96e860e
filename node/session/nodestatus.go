package session

import (
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// nodeStatus is the optional part of a Broker that tells the lineage of the
// node's data, the last epoch before a promotion, shrink or restore, and
// whether the node is detached from its cluster.
type nodeStatus interface {
	Lineage() lineage.Info
	ForkEpoch() op.Epoch
	Detachment() membership.Detachment
}

// unknownStatus is the fallback for a Broker that does not implement
// nodeStatus.
type unknownStatus struct{}

func (unknownStatus) Lineage() lineage.Info             { return lineage.Info{} }
func (unknownStatus) ForkEpoch() op.Epoch               { return 0 }
func (unknownStatus) Detachment() membership.Detachment { return membership.Attached }

func nodeStatusOf(b Broker) nodeStatus {
	if s, ok := b.(nodeStatus); ok {
		return s
	}
	return unknownStatus{}
}
