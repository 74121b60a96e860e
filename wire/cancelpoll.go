package wire

// FlagAckPoll makes the ACK of a receipt a question: which deliveries of the
// receipt's group, from delivery_id to last_delivery_id, are in flight though
// their jobs are cancelled? It changes nothing. Clients send it only to a
// broker that has FeatureJobs.
const FlagAckPoll uint16 = 1 << 4

// MaxPollResult bounds the deliveries in the answer to a poll. If it has so
// many, the client asks again for those above the last one.
const MaxPollResult = 256

const deliveryIDSize = 8

var errPollResult = malformed("OK of an ACK with POLL is not a list of delivery ids")

// Poll returns the ACK that asks for the cancelled deliveries from that of the
// receipt up to last.
func (r Receipt) Poll(last uint64) Ack {
	m := r.Ack()
	m.Flags |= FlagAckProgress | FlagAckPoll
	m.LastDeliveryID = last
	return m
}

// PollResult is the result in the OK of an ACK with FlagAckPoll: delivery ids
// of 8 bytes each, in rising order.
type PollResult []uint64

// Decode reads a result.
func (m *PollResult) Decode(p []byte) error {
	if len(p)%deliveryIDSize != 0 {
		return errPollResult
	}
	for *m = (*m)[:0]; len(p) > 0; p = p[deliveryIDSize:] {
		*m = append(*m, be.Uint64(p))
	}
	return nil
}

// AppendOK appends the whole OK frame.
func (m PollResult) AppendOK(b []byte) []byte {
	b = appendOKHead(b, OpAck, len(m)*deliveryIDSize)
	for _, id := range m {
		b = be.AppendUint64(b, id)
	}
	return b
}
