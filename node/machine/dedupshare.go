package machine

// tightShare: the memory of dedup windows is tight when less than one part in
// so many of the budget is left.
const tightShare = 8

// scarceShare: with less than one part in so many left, shares count. That is
// less than tight, so idle producers are forgotten before anybody is refused.
const scarceShare = 16

// dedupIsTight reports whether windows should be forgotten, or shrink.
func (m *Machine) dedupIsTight() bool {
	budget := m.settings.ProducerWindowBytes
	return m.dedup.cost() > budget-budget/tightShare
}

// room returns what is left for new windows in a log of version 4. They may
// take the budget without their runs, and half as much again with them. So a
// few busy producers lock no new one out while their windows are too young to
// shrink.
func (t *dedupTable) room(budget uint64) (forIDs, forAll uint64) {
	all := budget + budget/2
	return budget - min(budget, uint64(t.count)*dedupWindowCost), all - min(all, t.cost())
}

// charge adds bytes, which may be negative, to the share of a user.
func (t *dedupTable) charge(user uint32, bytes int64) {
	if user == 0 || bytes == 0 {
		return
	}
	t.shares[user] += uint64(bytes)
	if t.shares[user] == 0 {
		delete(t.shares, user)
	}
}

// OverShare reports whether a user must leave the rest of the windows' memory
// to others: it is scarce, and the user has more than is left. isNew says that
// the publish needs a window, and proposed how many more are in the log's
// queue.
//
// The answer depends on how far Sweep is, so it is for the leader alone.
func (v View) OverShare(user uint32, isNew bool, proposed int) bool {
	budget := v.m.settings.ProducerWindowBytes
	forIDs, left := v.m.dedup.room(budget)
	if isNew {
		left = min(left, forIDs)
	}
	left -= min(left, uint64(proposed)*dedupWindowCost)
	return left < budget/scarceShare && v.m.dedup.shares[user] > left
}
