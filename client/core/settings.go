package core

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// membershipSettings are the times and limits for one membership. They come
// from the last MSG or SUB's OK, else from SERVER_INFO, else from the options
// and the protocol's defaults.
type membershipSettings struct {
	lease       clock.Duration
	heartbeat   clock.Duration // longest time without a request of the membership
	attemptsMax int
	credit      amount // the normal credit limit

	// For a MSG that names none.
	joinedLease    clock.Duration
	joinedAttempts int

	shortestLease clock.Duration // that the membership has had
}

func newMembershipSettings(o *ConsumerOptions, server *serverInfo, partitions int) membershipSettings {
	t := membershipSettings{lease: o.Lease, heartbeat: o.Heartbeat, attemptsMax: o.MaxAttempts,
		credit: amount{wire.DefaultCreditCount, wire.DefaultCreditBytes}}
	if server.known {
		t.lease, t.attemptsMax, t.credit = cmp.Or(server.lease, t.lease), cmp.Or(server.attemptsMax, t.attemptsMax), server.credit
		if server.memberTimeout > 0 {
			t.heartbeat = min(t.heartbeat, server.memberTimeout/3)
		}
	}
	if partitions > 1 { // one of them gets at most half
		t.credit.count = min(2*t.credit.count, 1<<16-1)
	}
	// What waits for a handler has to be renewed, as well as what they work on.
	renewable := int64(partitions*o.Handlers) + int64(t.lease/renewalsPerLease/renewalInterval)
	t.credit.count = cmp.Or(int64(o.CreditCount), min(t.credit.count, renewable))
	t.credit.bytes = cmp.Or(int64(o.CreditBytes), t.credit.bytes)
	return t
}

// join takes the settings of the group, if the broker tells them.
func (t *membershipSettings) join(res *wire.SubResult) {
	t.lease = cmp.Or(clock.Duration(res.LeaseMillis)*clock.Millisecond, t.lease)
	t.attemptsMax = cmp.Or(int(res.Attempts), t.attemptsMax)
	t.joinedLease, t.joinedAttempts, t.shortestLease = t.lease, t.attemptsMax, t.lease
}

// takeSettings takes the settings that a MSG was sent under. Earlier deliveries
// keep their leases.
func (s *consumer) takeSettings(m *wire.Msg) {
	t := &s.settings
	t.lease = cmp.Or(clock.Duration(m.LeaseMillis)*clock.Millisecond, t.joinedLease)
	t.attemptsMax = cmp.Or(int(m.MaxAttempts), t.joinedAttempts)
	if t.lease < t.shortestLease {
		t.shortestLease = t.lease
		s.renewAt = min(s.renewAt, s.now.Add(t.lease/checksPerLease))
	}
}
