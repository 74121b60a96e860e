package checker

// settlement is what clients know about the settlement of a message.
type settlement struct {
	acked      bool   // an ACK was answered with OK
	maybeAcked bool   // an ACK has no answer
	delivery   uint64 // the delivery whose ACK or reject was the first to be answered with OK
	settledAt  Time
}

// settlements returns what clients know about the settlement of each message.
func (x *index) settlements() map[groupMessage]*settlement {
	all := map[groupMessage]*settlement{}
	for i := range x.h.Settles {
		s := &x.h.Settles[i]
		k := x.messageOf(s.Group, s.Partition, s.Sequence, s.Ownership)
		e := all[k]
		if e == nil {
			e = &settlement{}
			all[k] = e
		}
		switch {
		case s.Kind == Ack && s.Outcome == OK:
			e.acked = true
		case s.Kind == Ack && s.Outcome == Unknown:
			e.maybeAcked = true
		}
		if s.Outcome == OK && (s.Kind == Ack || s.Kind == Reject) && e.delivery == 0 {
			e.delivery, e.settledAt = s.DeliveryID, s.Return
		}
	}
	return all
}

// settledStays finds messages that were settled or delivered again after a
// settlement was answered. One case is allowed: a client returned a delivery
// and then acknowledged it. Between the two the message was due again, so
// another delivery may be on its way.
//
// The ids of a deposed leader are lower than those of its successor, so the
// clients' times judge too.
func settledStays(x *index) (found []Finding) {
	first := map[groupMessage]int{}
	returned := map[uint64]bool{}
	for i := range x.h.Settles {
		s := &x.h.Settles[i]
		if (s.Kind == Retry || s.Kind == Release) && s.Outcome != Refused {
			returned[s.DeliveryID] = true
		}
		if s.Outcome != OK || s.Kind != Ack && s.Kind != Reject {
			continue
		}
		k := x.messageOf(s.Group, s.Partition, s.Sequence, s.Ownership)
		j, ok := first[k]
		if !ok {
			first[k] = i
			continue
		}
		found = append(found, finding(PropertySettledStays, s.Return, "group %s, %v: sequence %d was settled by delivery %x and again by %x",
			s.Group, s.Partition, s.Sequence, x.h.Settles[j].DeliveryID, s.DeliveryID))
	}
	for i := range x.h.Deliveries {
		d := &x.h.Deliveries[i]
		j, ok := first[x.messageOf(d.Group, d.Partition, d.Sequence, d.Ownership)]
		if !ok {
			continue
		}
		s := &x.h.Settles[j]
		if d.PulledAt > s.Return || d.DeliveryID > s.DeliveryID && !returned[s.DeliveryID] {
			found = append(found, finding(PropertySettledStays, d.At, "group %s, %v: sequence %d was settled by delivery %x and delivered again as %x",
				d.Group, d.Partition, d.Sequence, s.DeliveryID, d.DeliveryID))
		}
	}
	return found
}
