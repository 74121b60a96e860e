package machine

// costClock is the virtual time of start-time fair queuing, by which the keys
// of a group with fair_by_cost take turns. Each key has a time of its own,
// which its jobs advance by their costs, and the key with the earliest time
// goes first. The clock is the time at which the latest start began.
//
// Like all turns, it is not replicated, and Apply decides nothing by it.
type costClock uint64

// costShare is a key's time on its group's costClock.
type costShare struct {
	at         costClock
	hasStarted bool
}

// countStart advances a key by the cost of a start.
func (c *costClock) countStart(key *costShare, cost uint32) {
	// A key earns no credit while none of its jobs could start.
	*c = max(*c, key.at)
	key.at = *c + costClock(max(cost, 1))

	// A new key begins at the clock. If a stream of new keys left the clock
	// standing, they would starve every key that is ahead of it.
	if !key.hasStarted {
		*c += costClock(max(cost/headStart, 1))
	}
	key.hasStarted = true
}

// correct replaces what a run was charged by what it has reported.
func (key *costShare) correct(charged, reported uint32) {
	key.at += costClock(max(reported, 1))
	key.at -= min(key.at, costClock(max(charged, 1)))
}

// costShareOf returns the share of a subqueue's key. The jobs without a key
// have one share in all partitions.
func (q queue) costShareOf(s *subqueue) *costShare {
	if s.key == keyNone {
		return &q.g.shared.keylessSpent
	}
	return &s.spent
}

// turnOf orders the keys of a fair group within a priority. The lowest goes
// first.
func (r *ranking) turnOf(running int, served uint64, spent costShare) uint64 {
	if r.fairByCost {
		return uint64(spent.at)
	}
	return uint64(min(running, runningMax))<<servedBits | served%(1<<servedBits)
}
