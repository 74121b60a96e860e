package session

import (
	"crypto/sha256"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// users holds who may connect, and what each user has used of its quota.
//
// Invariants:
//
//  1. A connection executes no frame and is sent no MSG under users that were
//     replaced: clientConn.Update comes first.
//  2. Only current users have accounts. An account outlives its connections, so
//     reconnecting does not refill its buckets.
type users struct {
	current  *access.Users // nil: there are none, and every client may do everything
	accounts map[string]*account
	members  *members
}

// account is what one user has used.
type account struct {
	quota       access.Quota
	connections int64
	// Each bucket holds publishBurst.
	publishes, bytes container.TokenBucket
}

// connUser is the user of a connection.
type connUser struct {
	*access.Login
	account     *account
	shareID     uint32
	publishesTo op.TopicID    // the last topic that a PUB was permitted for
	publishesIn op.Generation // and its generation
}

const (
	textTokenRemoved    = "the token of this connection was removed: connect with another one"
	textUserConnections = "this user has reached its max_connections: close one, or try again later"
)

// accountsPerVisit is how many accounts count as one entry of a turn's work.
const accountsPerVisit = 4

// OnUsers replaces Config.Users, which was set. Connections whose token is gone
// end, and so do subscriptions without a right.
func (s *Sessions) OnUsers(now clock.Reading, next *access.Users) {
	s.begin(now)
	us := &s.conns.users
	assert(us.current != nil && next != nil, "users are switched on or off while the node runs")
	us.current = next
	s.work.Step(work.Inputs, "users")
	s.work.Visit(len(us.accounts) / accountsPerVisit)
	for name := range us.accounts { // order-free: only deletes
		if !next.Has(name) {
			delete(us.accounts, name)
		}
	}
	s.conns.updateAll()
}

// authenticate reports whether a token is right. login is nil without users.
func (s *Sessions) authenticate(token []byte) (login *access.Login, ok bool) {
	if s.conns.users.current == nil {
		return nil, s.accepts(token)
	}
	login = s.conns.users.current.Find(sha256.Sum256(token))
	return login, login != nil
}

// accountOf returns the account of a current user. A new quota begins with full
// buckets.
func (us *users) accountOf(u *access.User) *account {
	a := us.accounts[u.Name]
	if a == nil {
		a = &account{}
		us.accounts[u.Name] = a
	}
	if a.quota != u.Quota {
		*a = account{quota: u.Quota, connections: a.connections}
	}
	return a
}

// ChargePublish counts a message from the admin port against the quotas of its
// user, or says why it is refused. l may be nil.
func (s *Sessions) ChargePublish(now clock.Instant, l *access.Login, bytes int) (wire.Code, string) {
	us := &s.conns.users
	if l == nil || us.current == nil {
		return wire.CodeOK, ""
	}
	// The admin port may have seen other users than these (invariant 2).
	if l = us.current.Find(l.Digest); l == nil {
		return wire.CodeOK, ""
	}
	a := us.accountOf(l.User)
	if !a.hasRoom(now) {
		return wire.CodeRateLimited, textUserRate
	}
	a.spend(now, uint32(bytes))
	return wire.CodeOK, ""
}

// ShareID returns the number under which the log counts what a user holds.
func (*Sessions) ShareID(u *access.User) uint32 { return shareID(u.Name) }

// mayConnect reports whether a login, which may be nil, may connect once more.
func (us *users) mayConnect(l *access.Login) bool {
	return l == nil || l.Quota.Connections == 0 || us.accountOf(l.User).connections < l.Quota.Connections
}

// setUser sets the connection's login, which may be nil.
func (c *clientConn) setUser(l *access.Login) {
	if c.user != nil {
		c.user.account.connections--
		c.user = nil
	}
	if l != nil {
		c.user = &connUser{Login: l, account: c.conns.users.accountOf(l.User), shareID: shareID(l.Name)}
		c.user.account.connections++
	}
}

// updateUser applies the current users to a connection that has older ones.
// Requests that it has executed keep their outcomes.
func (c *clientConn) updateUser() {
	us := &c.conns.users
	login := us.current.Find(c.user.Digest)
	if login != nil {
		c.setUser(login)
	}
	c.conns.work.Visit(len(c.subs))
	for _, m := range c.subs {
		if m.group != nil && (login == nil || !c.mayByID(access.Consume, m.group.topic)) {
			us.members.dismiss(m)
		}
	}
	c.endForbiddenReceives()
	if login == nil {
		c.Fail(wire.CodeAuthFailed, wire.OpNone, textTokenRemoved)
	}
}

// dismiss ends a membership whose right is gone. No message is to blame, so
// none counts a failed attempt.
func (ms *members) dismiss(m *member) {
	if m.leaving {
		return
	}
	m.leaving = true
	if !ms.stopping { // else the next epoch drops it
		ms.proposeLeave(pendingLeave{m.group.id, m.id, op.CauseSuspects}, nil)
	}
}
