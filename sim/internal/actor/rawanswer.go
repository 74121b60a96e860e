package actor

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// rawRequest is a request that waits for its answer, with the answers that are
// acceptable.
type rawRequest struct {
	op       wire.Op
	index    int       // in the history's Publishes or Settles, -1 if it has none
	wantCode wire.Code // the error that is wanted; CodeOK: none is
	alsoCode wire.Code // another code that is right

	partition int           // of a PUB
	sub       int           // a SUB, in the history
	credit    wire.Credit   // a CREDIT
	wantTopic uint16        // of a lookup: the id to be found
	working   uint64        // the delivery that a WORKING, or a worker's ACK, is about
	renews    uint64        // the delivery that a PROGRESS is about
	askedAt   clock.Instant // of a PROGRESS, in the node's uptime
	pulledAt  clock.Instant // when a PULL was sent
	step      *step         // that asked for it; the step knows what is right
}

// onFrame handles one frame of the broker.
func (r *rawClient) onFrame(f wire.Frame) {
	var err error
	switch f.Op {
	case wire.OpOK:
		var m wire.OK
		if err = m.Decode(f.Payload); err == nil {
			r.onAnswer(m.RequestOp, m.Result, wire.CodeOK)
		}
	case wire.OpErr:
		var m wire.Err
		if err = r.decodeErr(&m, f.Payload); err == nil && m.RequestOp != wire.OpNone {
			r.onAnswer(m.RequestOp, nil, m.Code)
			if m.Code == wire.CodeMessageExceedsCredit {
				r.checkExceeds(&m)
				r.member.credit.widen(m.Need())
			}
		}
	case wire.OpMsg:
		var m wire.Msg
		if err = m.Decode(f.Payload); err == nil {
			r.onMsg(&m)
		}
	case wire.OpNotice:
		var m wire.Notice
		if err = m.Decode(f.Payload); err == nil {
			r.onNotice(&m)
		}
	default:
		r.w.Fail(PropertyProtocol, "raw client %d was sent %v", r.id, f.Op)
	}
	if err != nil {
		r.w.Fail(PropertyProtocol, "raw client %d: %v does not decode: %v", r.id, f.Op, err)
	}
}

// onAnswer checks the answer to the oldest request.
func (r *rawClient) onAnswer(op wire.Op, result []byte, code wire.Code) {
	r.progressAt = r.w.Now
	if r.unanswered.Len() == 0 || r.unanswered.First().op != op {
		r.w.Fail(PropertyProtocol, "raw client %d: an answer to %v, but the oldest request is another", r.id, op)
		return
	}
	q := r.unanswered.Pop()
	if q.step == nil && !q.allows(code) && !r.w.Waived(PropertyProtocol, "no code is unexpected", waiver.When(code == wire.CodeInternal, r.w.faults.IfDamage())) {
		r.w.Fail(PropertyProtocol, "raw client %d: %v was answered with %v, wanted %v or %v", r.id, op, code, q.wantCode, q.alsoCode)
		return
	}
	if code != wire.CodeOK {
		r.onErr(&q, code)
	} else if err := r.onOK(&q, result); err != nil {
		r.w.Fail(PropertyProtocol, "raw client %d: OK of %v is not right: %v", r.id, op, err)
	}
	r.role.onAnswer(r, &q, result, code)
	if code == wire.CodeUnknownMember && q.wantCode != code && q.alsoCode != code && q.index < 0 && q.step == nil {
		r.abort() // it joins again with another connection
	} else if info, _ := code.Info(); info.Retry == wire.RetryLeader && r.w.clustered() {
		r.abort() // it tries another node
	}
}

// allows reports whether a code may answer the request: it is wanted, or it can
// always happen.
func (q *rawRequest) allows(code wire.Code) bool {
	if code == q.wantCode || code == q.alsoCode && code != wire.CodeOK {
		return true
	}
	if code == wire.CodeOK {
		return false
	}
	if info, ok := code.Info(); ok {
		switch info.Retry {
		case wire.RetryBackoff, wire.RetryLeader, wire.RetryRejoin, wire.RetryContinue:
			return true
		}
		if info.Close {
			return true
		}
	}
	switch code {
	case wire.CodeSeqGap, wire.CodeSeqExpired: // a publish before it was refused
		return q.op == wire.OpPub && q.index >= 0
	case wire.CodeMessageExceedsCredit:
		return q.op == wire.OpPull || q.op == wire.OpCredit
	case wire.CodeDLQPathOverflow:
		return q.op == wire.OpNack
	}
	return false
}

func (r *rawClient) onOK(q *rawRequest, result []byte) error {
	switch q.op {
	case wire.OpConnect:
		r.phase = rawOpen
		return r.checkConnectResult(result)
	case wire.OpSub:
		r.member.joined = true
		r.w.Rec.OnSubscribed(q.sub, r.w.Now)
		r.member.credit = newRawCredit(r.initialCredit(), wire.DefaultCreditBytes)
		r.role.onJoined(r)
		return r.member.SubResult.Decode(result)
	case wire.OpPull:
		r.member.pulls--
	case wire.OpAck, wire.OpNack:
		r.onSettled(q, wire.CodeOK)
	case wire.OpCredit:
		return r.onCredit(q, result)
	}
	return nil
}

func (r *rawClient) onErr(q *rawRequest, code wire.Code) {
	r.w.Coverage.Reach("code." + code.String())
	if info, _ := code.Info(); code != q.wantCode && (info.Retry == wire.RetryBackoff || info.Outcome == wire.OutcomeUnknown) {
		r.backOffUntil = r.w.Now.Add(clock.Duration(r.rand.Range(int64(clock.Millisecond), int64(50*clock.Millisecond))))
	}
	m := &r.member
	switch q.op {
	case wire.OpConnect:
		r.w.Fail(PropertyProtocol, "raw client %d: CONNECT was refused: %v", r.id, code)
	case wire.OpSub:
		// A full group stays full. Any other refusal is worth a retry.
		m.subscribed = code == wire.CodeGroupMemberLimit
	case wire.OpPull:
		m.pulls--
		m.credit.due = m.credit.due || m.credit.usesSet && code == wire.CodeNoCredit
	case wire.OpCredit:
		m.credit.onRefused(&q.credit)
	case wire.OpAck, wire.OpNack:
		r.onSettled(q, code)
	}
}

// onSettled adds the answer to an ACK or NACK to the history.
func (r *rawClient) onSettled(q *rawRequest, code wire.Code) {
	if q.renews != 0 && code == wire.CodeOK {
		r.w.leases.OnRenewed(q.renews, q.askedAt)
	}
	if q.index < 0 {
		return
	}
	h := &r.w.Rec.History.Settles[q.index]
	h.Outcome = checker.OK
	if code != wire.CodeOK {
		h.Outcome, h.Code = outcomeOf(code), code
	}
	if h.Outcome != checker.Unknown {
		h.Return = checker.Time(r.w.Now)
	}
}
