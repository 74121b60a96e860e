package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// flagUnknown is a client flag that no broker knows.
const flagUnknown uint16 = 1 << 11

// drawFlags draws what the client announces in CONNECT. MARKS_WORK is up to the
// plan. A scripted member announces nothing else.
func (r *rawClient) drawFlags() uint16 {
	r.flags = 0
	if r.marksWork() {
		r.flags = wire.FlagConnectMarksWork
	}
	if r.scripted() {
		return r.flags
	}
	for _, f := range [...]uint16{wire.FlagConnectLeaderHint, wire.FlagConnectServerInfo, wire.FlagConnectMsgTime, flagUnknown} {
		if r.rand.Bool(500) {
			r.flags |= f
		}
	}
	if r.w.headers.permille > 0 && r.rand.Bool(500) {
		r.flags |= wire.FlagConnectHeaders
	}
	return r.flags
}

// marksWork reports whether the client announces MARKS_WORK. Workers always do.
func (r *rawClient) marksWork() bool {
	_, worker := r.role.(*workerRole)
	return worker || r.spec.On("marks_work")
}

// announced reports whether the client announced a flag in CONNECT.
func (r *rawClient) announced(flag uint16) bool { return r.flags&flag != 0 }

// decodeErr decodes an ERR. It may have a tail only when the client announced
// SERVER_INFO.
func (r *rawClient) decodeErr(m *wire.Err, payload []byte) error {
	if !r.announced(wire.FlagConnectServerInfo) {
		return m.Decode(payload)
	}
	err := m.DecodeTailed(payload)
	if err == nil && m.Code == wire.CodeMessageExceedsCredit && m.Need() == 0 {
		return fmt.Errorf("%v does not say what the message takes", m.Code)
	}
	return err
}

// checkConnectResult compares CONNECT's OK with the plan. The cluster id must
// stay the same, and the leader epoch of a single node must not fall.
func (r *rawClient) checkConnectResult(result []byte) error {
	var res wire.ConnectResult
	if err := res.Decode(result, r.flags); err != nil {
		return err
	}
	info := r.announced(wire.FlagConnectServerInfo)
	if res.HasInfo != info || res.HasHint != (info || r.announced(wire.FlagConnectLeaderHint)) {
		return fmt.Errorf("flags %x do not ask for %+v", r.flags, res)
	}
	if !info {
		return nil
	}
	p, i, h := r.w.Plan, &res.Info, &res.Hint
	sameBroker := i.ClusterID == r.w.ClusterID && string(i.Version) == "sim"
	sameTimes := int64(i.DeliveryLeaseMillis) == p.Span("lease").Millis() && int64(i.PollMaxWaitMillis) == p.Span("poll_wait_max").Millis()
	sameCredit := i.CreditCount == wire.DefaultCreditCount && i.CreditBytes == wire.DefaultCreditBytes
	if !sameBroker || !sameTimes || !sameCredit || i.DeliveryMaxAttempts != uint16(p.Knob("attempts")) {
		return fmt.Errorf("the plan has another broker than %+v", *i)
	}
	judged := !r.w.clustered() && !r.w.Waived(PropertyProtocol, "the leader epoch does not fall",
		r.w.faults.IfLoss(), r.w.faults.IfUntrue(), r.w.faults.IfUnsynced(op.Epoch(r.epoch)))
	if judged && h.LeaderEpoch < r.epoch {
		return fmt.Errorf("the leader epoch fell from %d to %d", r.epoch, h.LeaderEpoch)
	}
	r.epoch = h.LeaderEpoch
	return nil
}
