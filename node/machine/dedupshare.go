package machine

// Memory for dedup windows is tight when less than 1/tightShare of the budget
// is left.
const tightShare = 8

// When less than 1/scarceShare is left, each user is limited to a share. Memory
// is tight before that, so idle producers are forgotten before anybody is
// refused.
const scarceShare = 16

// dedupIsTight reports whether windows should be forgotten, or shrink.
func (m *Machine) dedupIsTight() bool {
	budget := m.settings.ProducerWindowBytes
	return m.dedup.cost() > budget-budget/tightShare
}

// room returns the bytes left for new windows in a log of version 4. The
// windows without their runs may use the whole budget (forIDs), and with their
// runs 1.5 times the budget (forAll). So a few busy producers cannot lock out
// new ones while their windows are too young to shrink.
func (t *dedupTable) room(budget uint64) (forIDs, forAll uint64) {
	all := budget + budget/2
	return budget - min(budget, uint64(t.count)*dedupWindowCost), all - min(all, t.cost())
}

// addToShare adds bytes, which may be negative, to the share of a user.
func (t *dedupTable) addToShare(user uint32, bytes int64) {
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
// the publish needs a window, and proposed is the number of new windows that
// are proposed but not yet applied.
//
// The answer depends on Sweep's progress, so only the leader may use it, and
// never Apply.
func (v View) OverShare(user uint32, isNew bool, proposed int) bool {
	budget := v.m.settings.ProducerWindowBytes
	forIDs, left := v.m.dedup.room(budget)
	if isNew {
		left = min(left, forIDs)
	}
	left -= min(left, uint64(proposed)*dedupWindowCost)
	return left < budget/scarceShare && v.m.dedup.shares[user] > left
}
