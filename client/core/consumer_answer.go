package core

import "github.com/mortarmq/mortarmq/wire"

// repliesOf returns the queue that sent an ACK, NACK or CONTROL_ACK.
func (sub *subscriber) repliesOf(r *request) *replyQueue {
	return &sub.replies.at(r.index).consumer.replies
}

// onResult handles the OK of SUB and CREDIT. They are the only requests of
// consumers whose OK has a result.
func (sub *subscriber) onResult(r *request, result []byte) error {
	if r.op == wire.OpSub {
		var res wire.SubResult
		if err := res.DecodeTailed(result); err != nil {
			return err
		}
		if r.consumer.hasMembership(r.generation) && r.consumer.state == stateSubscribing {
			r.consumer.joined(&res)
		}
		return nil
	}
	var res wire.CreditResult
	if err := res.Decode(result); err != nil {
		return err
	}
	if r.consumer.hasMembership(r.generation) {
		r.consumer.credit.answered(r, &res)
	}
	return nil
}

// onOK handles the OK of the other requests of consumers.
func (sub *subscriber) onOK(r *request) {
	switch r.op {
	case wire.OpAck, wire.OpNack, wire.OpControlAck:
		sub.repliesOf(r).answeredOK(r.index)
	case wire.OpPull:
		if r.consumer.hasMembership(r.generation) {
			r.consumer.pulls.answered(r)
		}
	case wire.OpHeartbeat:
		if r.consumer.hasMembership(r.generation) {
			r.consumer.staleRefusals = 0
			r.consumer.heartbeatAnswered()
			if r.leave {
				r.consumer.left()
			}
		}
	}
}

// onErr handles the ERR of a request of a consumer.
func (sub *subscriber) onErr(r *request, err Err, info wire.CodeInfo) {
	switch r.op {
	case wire.OpAck, wire.OpNack, wire.OpControlAck:
		sub.repliesOf(r).refused(r.index, err, info)
		return
	}
	s := r.consumer
	if !r.consumer.hasMembership(r.generation) {
		return
	}
	switch r.op {
	case wire.OpSub:
		if s.state == stateSubscribing {
			s.subRefused(err, info)
		}
		return
	case wire.OpCredit:
		s.credit.refused(r)
	case wire.OpPull:
		s.pulls.refused(r, err.Code)
	case wire.OpHeartbeat:
		s.heartbeatAnswered()
	}
	switch {
	case r.leave:
		s.left()
	case err.Code == wire.CodeMessageExceedsCredit && err.need > 0:
		s.credit.messageExceeds(err.need)
	default:
		s.requestRefused(r.epochs, err, info)
	}
}
