package machine

import "github.com/mortarmq/mortarmq/node/op"

// Blocked reports whether a message of a shared group is known to wait behind
// another one of its key.
func (v View) Blocked(id op.GroupID, p op.PartitionID, seq op.Sequence) bool {
	q := v.Queue(id, p)
	key, _ := q.l.keyOf(seq)
	if d, delivered := q.Delivery(seq); key == 0 || (delivered && d.State != DeliveryWaiting) {
		return false
	}
	first, _ := q.l.firstOf(key)
	return first.seq != seq
}
