package session

import (
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// request names a request that a client waits for: a connection, and the number
// of the request there. It stays valid until its answer is written.
type request struct {
	c *clientConn
	n uint64
}

// answer returns the slot in the connection's ring that holds the answer.
func (r request) answer() *answer { return (*answer)(r.c.Answer(r.n)) }

// ref names the request in a proposed op.
func (r request) ref() Ref { return Ref{Kind: refRequest, Slot: r.c.Slot(), Gen: r.c.gen, Arg: r.n} }

// ok answers with an OK without a result.
func (r request) ok() {
	r.answer().Kind = answerOK
	r.decided()
}

// refuse answers with an ERR. An empty text stands for the usual one of the
// code. Some codes close the connection after the answer.
func (r request) refuse(code wire.Code, text string) {
	if text == "" {
		text = r.c.conns.refusalText(code)
	}
	r.c.SetErr(r.n, code, text)
	r.decided()
}

// refuseMalformed answers a request whose payload does not decode.
func (r request) refuseMalformed(err error) {
	r.refuse(wire.CodeOf(err), conn.MessageOf(err))
}

// refuseOversized answers with MESSAGE_EXCEEDS_CREDIT. need is the size of the
// message in bytes of credit.
func (r request) refuseOversized(need uint64) {
	r.answer().A = need
	r.refuse(wire.CodeMessageExceedsCredit, textOversized)
}

// refuseEpochOver refuses a request that waits when its leader epoch ends.
func (r request) refuseEpochOver() {
	if l := &r.c.conns.leader; l.leading {
		r.refuse(wire.CodeUnknownMember, textNoMember)
	} else {
		r.refuse(wire.CodeStaleLeaderEpoch, l.refusal)
	}
}

// decided is called when the answer of the request is in the ring. If no
// earlier request is undecided, it writes the answer and the decided ones after
// it.
func (r request) decided() {
	if r.c.Decide(r.n) {
		r.c.WriteAnswers()
	}
}

// proposeBarrier proposes the op in env.proposal for the request. The frames
// behind the request are held back until the outcome. proposeBarrier returns
// false if the op was refused.
func (r request) proposeBarrier() bool {
	c := r.c
	if code := c.conns.propose(r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
		return false
	}
	if r.answer().Op == wire.OpDeclare {
		r.audit()
	}
	c.SetBarrier(r.n)
	return true
}
