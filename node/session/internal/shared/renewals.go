package shared

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// renewals counts the Extend ops of each lease that are in the log's queue.
type renewals map[leaseKey]int

// leaseKey has the group, because a receipt may name any delivery.
type leaseKey struct {
	group    op.GroupID
	delivery op.DeliveryID
}

func (r renewals) onOutcome(o *op.Op, res *machine.Result) {
	if !isFinal(res) {
		return
	}
	key := leaseKey{o.Group, o.Delivery}
	if r[key]--; r[key] <= 0 {
		delete(r, key)
	}
}
