package session

import (
	"github.com/mortarmq/mortarmq/internal/lineage"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/op"
)

// standing is the part of a Broker that knows the node's place in its cluster.
type standing interface {
	Lineage() lineage.Info
	ForkEpoch() op.Epoch
	Detachment() membership.Detachment
}

// unknownStanding is for a Broker without that part.
type unknownStanding struct{}

func (unknownStanding) Lineage() lineage.Info             { return lineage.Info{} }
func (unknownStanding) ForkEpoch() op.Epoch               { return 0 }
func (unknownStanding) Detachment() membership.Detachment { return membership.Attached }

func standingOf(b Broker) standing {
	if s, ok := b.(standing); ok {
		return s
	}
	return unknownStanding{}
}
