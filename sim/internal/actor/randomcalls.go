package actor

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has a caller's random requests, and what it does with a job.

func (c *caller) drawReceive() *callerReceive {
	r := wire.Receive{
		Topic: []byte(c.queue.Name), Group: []byte(stage.SharedGroupOf(c.spec)), ID: c.rand.Uint64() | 1,
		MaxMsgs: [...]uint16{1, 1, 3, 50}[c.rand.Intn(4)], MaxBytes: [...]uint32{0, 0, 0, 100}[c.rand.Intn(4)], LeaseMillis: wire.LeaseOfGroup,
	}
	if c.rand.Bool(850) {
		r.Flags |= wire.FlagReceiveWait
	}
	if c.queue.On("by_key") {
		r.Flags |= wire.FlagReceiveByKey
	}
	if c.rand.Bool(500) {
		r.Flags |= wire.FlagReceiveKeyRuns
	}
	if c.isOdd() {
		r.LeaseMillis = c.drawLease()
	}
	return &callerReceive{Receive: r}
}

func (c *caller) isOdd() bool { return !c.w.Quiesced && c.rand.Bool(int(c.spec.Int("odd"))) }

func (c *caller) drawLease() uint32 {
	return [...]uint32{0, 20, 300, 2000, 5000, wire.LeaseOfGroup}[c.rand.Intn(6)]
}

// onJob decides what the caller does with a job, and when.
func (c *caller) onJob(m *wire.Msg) {
	c.soon(20 * clock.Millisecond)
	receipt := m.Receipt(wire.ClusterTag(c.w.ClusterID))
	at := c.w.Now
	if !c.isOdd() {
		c.later.Push(at.Add(c.within(5*clock.Millisecond)), c.w.ackFrame(receipt))
		return
	}

	// Each call comes at once, within the lease, as it ends, or after it.
	lease := clock.Duration(m.LeaseMillis) * clock.Millisecond
	for range c.rand.Intn(4) {
		waits := [...]clock.Duration{0, c.within(clock.Millisecond), lease / 2, lease - c.within(2*clock.Millisecond), lease + c.within(400*clock.Millisecond)}
		at = at.Add(max(waits[c.rand.Intn(len(waits))], 0))
		c.later.Push(at, c.drawCall(receipt))
	}
	if c.rand.Bool(300) {
		c.later.Push(c.w.Now, c.drawCall(c.forge(receipt)))
	}
	if c.rand.Bool(50) {
		c.sendBadInput(receipt)
	}
	c.w.lastReceipt = receipt
}

// drawCall returns the frame of an ack, nack or extend.
func (c *caller) drawCall(r wire.Receipt) []byte {
	switch c.rand.Weighted(4, 4, 3) {
	case 0:
		return c.w.ackFrame(r)
	case 1:
		m := r.Extend(c.drawLease())
		return m.Append(nil)
	}
	m := r.Nack([...]wire.NackReason{wire.NackRetry, wire.NackRelease, wire.NackReject}[c.rand.Weighted(4, 2, 1)])
	if c.rand.Bool(300) {
		m.Flags |= wire.FlagNackDelay
		m.DelayMs = uint32(c.rand.Intn(1500))
	}
	return m.Append(nil)
}

// forge returns a receipt that differs from a real one in one field. The other
// value is that of any caller's last receipt, or an unused one.
func (c *caller) forge(r wire.Receipt) wire.Receipt {
	other := c.w.lastReceipt
	switch c.rand.Intn(8) {
	case 0:
		r.Cluster++
	case 1:
		r.TopicID += 2
	case 2:
		r.GroupID = max(other.GroupID, 1) + uint16(c.rand.Intn(2))
	case 3:
		r.Partition++
	case 4:
		r.Sequence++
	case 5:
		r.DeliveryID += 1 << 30
	case 6:
		r.DeliveryID = other.DeliveryID
	default:
		return other
	}
	return r
}

// sendBadInput asks for something that the broker must refuse.
func (c *caller) sendBadInput(r wire.Receipt) {
	const tooLong = 12*3600*1000 + 1
	receive := c.drawReceive()
	switch c.rand.Intn(3) {
	case 0:
		m := r.Extend(tooLong)
		c.send(m.Append(nil), callerRequest{refusal: wire.CodeMutationNotPackable})
	case 1:
		receive.LeaseMillis = tooLong
		c.send(receive.Append(nil), callerRequest{refusal: wire.CodeMutationNotPackable})
	default: // a partitioned group of another topic
		receive.Group = []byte(groupName(0, 0))
		receive.Flags |= wire.FlagSubMustExist
		c.send(receive.Append(nil), callerRequest{refusal: wire.CodeGroupExistsMismatch})
	}
}
