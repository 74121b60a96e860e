//go:build linux || darwin

package main

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/wire"
)

// recorder collects the history of real clients. Publishes are recorded as the
// application sees them. Deliveries and settles are read off the wire, because
// the library hides their ids.
type recorder struct {
	sync.Mutex
	checker.History
	begin time.Time
}

func (r *recorder) now() checker.Time { return checker.Time(time.Since(r.begin)) }

// wiretap reads one connection, which has one subscription at a time.
type wiretap struct {
	*recorder
	group   string
	member  uint64
	settles []int          // of each unanswered ACK and NACK: its index in Settles, or -1
	pulls   []checker.Time // when each unanswered PULL was sent
}

// observe is proxy.observe.
func (r *recorder) observe() (toBroker, toClient func([]byte)) {
	w := &wiretap{recorder: r}
	return r.frames(w.request), r.frames(w.answer)
}

// frames returns a function that calls see with each frame of a stream.
func (r *recorder) frames(see func(wire.Frame)) func([]byte) {
	var reader wire.FrameReader
	return func(data []byte) {
		r.Lock()
		defer r.Unlock()
		reader.Feed(data)
		for f, ok, _ := reader.Next(); ok; f, ok, _ = reader.Next() {
			see(f)
		}
	}
}

func (w *wiretap) request(f wire.Frame) {
	var sub wire.Sub
	var ack wire.Ack
	var nack wire.Nack
	settle := func(kind checker.SettleKind, topic, partition uint16, sequence, delivery, ownership uint64) {
		w.settles = append(w.settles, len(w.Settles))
		w.Settles = append(w.Settles, checker.Settle{
			Group: w.group, Kind: kind, Partition: checker.Partition{Topic: topic, Partition: partition},
			Sequence: sequence, DeliveryID: delivery, Ownership: ownership, Call: w.now(), Return: checker.Forever,
		})
	}
	switch {
	case f.Op == wire.OpSub && sub.Decode(f.Payload) == nil:
		w.group = string(sub.Group)
	case f.Op == wire.OpAck && ack.Decode(f.Payload) == nil && ack.Flags == 0:
		settle(checker.Ack, ack.TopicID, ack.Partition, ack.Seq, ack.DeliveryID, ack.OwnershipEpoch)
	case f.Op == wire.OpPull:
		w.pulls = append(w.pulls, w.now())
	case f.Op == wire.OpAck: // PROGRESS or WORKING
		w.settles = append(w.settles, -1)
	case f.Op == wire.OpNack && nack.Decode(f.Payload) == nil:
		kind := [...]checker.SettleKind{checker.Retry, checker.Reject, checker.Release}[nack.Reason]
		settle(kind, nack.TopicID, nack.Partition, nack.Seq, nack.DeliveryID, nack.OwnershipEpoch)
	}
}

func (w *wiretap) answer(f wire.Frame) {
	var ok wire.OK
	var refusal wire.Err
	var m wire.Msg
	switch {
	case f.Op == wire.OpOK && ok.Decode(f.Payload) == nil:
		var sub wire.SubResult
		if ok.RequestOp == wire.OpSub && sub.DecodeTailed(ok.Result) == nil {
			w.member = sub.MemberID
		}
		w.answered(ok.RequestOp, checker.OK, wire.CodeOK)
	case f.Op == wire.OpErr && refusal.DecodeTailed(f.Payload) == nil:
		outcome := checker.Refused
		if info, _ := refusal.Code.Info(); info.Outcome == wire.OutcomeUnknown {
			outcome = checker.Unknown
		}
		w.answered(refusal.RequestOp, outcome, refusal.Code)
	case f.Op == wire.OpMsg && m.Decode(f.Payload) == nil:
		w.Deliveries = append(w.Deliveries, checker.Delivery{
			Group: w.group, Member: w.member, Partition: checker.Partition{Topic: m.TopicID, Partition: m.Partition}, Sequence: m.Sequence,
			DeliveryID: m.DeliveryID, Ownership: m.OwnershipEpoch, Attempt: m.Attempt, Payload: binary.BigEndian.Uint64(m.Value), At: w.now(),
			PulledAt: w.pulls[0],
		})
	}
}

func (w *wiretap) answered(op wire.Op, outcome checker.Outcome, code wire.Code) {
	if op == wire.OpPull {
		w.pulls = w.pulls[1:]
	}
	if op != wire.OpAck && op != wire.OpNack {
		return
	}
	if i := w.settles[0]; i >= 0 && outcome != checker.Unknown {
		s := &w.Settles[i]
		s.Outcome, s.Code, s.Return = outcome, code, w.now()
	}
	w.settles = w.settles[1:]
}
