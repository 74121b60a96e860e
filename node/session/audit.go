package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Audit says who created or deleted a topic, and from where. With the result
// AUTH_FAILED it says from where a wrong token came.
type Audit struct {
	User, From, Action string
	Result             wire.Code // CodeOK, or a code that leaves the outcome unknown
}

// audits remembers who proposed an op, because the connection may have ended
// when the op is applied. Every proposed op gets an outcome, which removes its
// entry.
type audits struct {
	proposed map[Ref]Audit
	done     []Audit // in this turn
}

// audit is called when the request's TopicCreate or TopicDelete is proposed.
func (r request) audit() {
	a := Audit{User: access.Nobody, From: r.c.remote}
	if r.c.user != nil {
		a.User = r.c.user.Name
	}
	r.c.conns.audits.proposed[r.ref()] = a
}

func (c *clientConn) auditWrongToken() {
	as := &c.conns.audits
	as.done = append(as.done, Audit{User: access.Nobody, From: c.remote, Action: "connect", Result: wire.CodeAuthFailed})
}

// onOutcome keeps an audit if its op has changed something, or may have.
func (as *audits) onOutcome(ref Ref, verb string, o *op.Op, res *machine.Result) {
	a, ok := as.proposed[ref]
	delete(as.proposed, ref)
	created := wire.DeclareOutcome(res.Created)
	changed := res.Code == wire.CodeOK && (created == wire.DeclareCreated || created == wire.DeclareDeleted)
	if info, _ := res.Code.Info(); ok && (changed || info.Outcome == wire.OutcomeUnknown) {
		a.Action, a.Result = verb+" topic "+string(o.Name), res.Code
		as.done = append(as.done, a)
	}
}

// TakeAudits appends the audits since the last call to out.
func (s *Sessions) TakeAudits(out []Audit) []Audit {
	out = append(out, s.conns.audits.done...)
	s.conns.audits.done = nil
	return out
}
