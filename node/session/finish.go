package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// finishing is a revoke that waits for the handlers of an owner whose SUB had
// FINISH (broker.md, "Rebalance"). Its instants are on the lease clock.
type finishing struct {
	began  clock.Instant
	busyAt clock.Instant // when the owner was last seen with a running lease
}

// finishCheckPeriod is the time between two checks of such a revoke. Polling is
// used so that renewals and ACKs need no extra work.
const finishCheckPeriod = 500 * clock.Millisecond

// beginFinishing makes the revoke of a partition wait for its owner's handlers.
// It returns when to check it first.
func (gs *groups) beginFinishing(gp *groupPartition) clock.Instant {
	if gs.finishing == nil {
		gs.finishing = map[uint32]finishing{}
	}
	now := gs.leaseClock.now
	gs.finishing[gp.index] = finishing{began: now, busyAt: now}
	return now.Add(finishCheckPeriod)
}

// stillFinishing reports whether the revoke of a partition still waits. After
// its last lease the owner has the usual time to confirm.
func (gs *groups) stillFinishing(gp *groupPartition) bool {
	f, ok := gs.finishing[gp.index]
	if !ok {
		return false
	}
	now := gs.leaseClock.now
	if gs.deliveries.hasRunningLease(gp) {
		f.busyAt = now
		gs.finishing[gp.index] = f
	}
	most := clock.Duration(gp.group.setting(op.SettingRevokeMax)) * clock.Millisecond
	return now < min(f.busyAt.Add(revokeTimeout), f.began.Add(most))
}

// hasRunningLease reports whether a lease of the partition has not run out.
func (ds *deliveries) hasRunningLease(gp *groupPartition) bool {
	runs := func(i uint32) bool { return clock.Instant(ds.messages.at(i).at) > ds.leaseClock.now }
	q := &gp.leased
	if q.list.tail != none && runs(q.list.tail) {
		return true
	}
	if q.heap == nil {
		return false
	}

	// The last lease of a heap is among its leaves.
	for _, i := range (*q.heap)[len(*q.heap)/2:] {
		ds.work.Visit(1)
		if runs(i) {
			return true
		}
	}
	return false
}
