package wire

import (
	"bytes"
	"testing"
)

// Goal: an extend keeps its progress up to the limit, and no other length or
// flag is read as one.
func TestProgressAck(t *testing.T) {
	sent := ProgressAck{Ack: Receipt{DeliveryID: 4}.Extend(5), Progress: bytes.Repeat([]byte("7"), MaxJobProgress)}
	payload := sent.Append(nil)[frameHeaderSize:]
	var got ProgressAck
	if err := got.Decode(payload); err != nil || got.Flags != 0x4D || got.LeaseMillis != 5 || !bytes.Equal(got.Progress, sent.Progress) {
		t.Errorf("%+v: %v", got, err)
	}
	for n := range payload {
		if got.Decode(payload[:n]) == nil {
			t.Errorf("%d of %d bytes are accepted", n, len(payload))
		}
	}
	be.PutUint16(payload[sent.size():], MaxJobProgress+1)
	sent.Flags |= FlagAckPoll
	if got.Decode(append(payload, '7')) == nil || got.Decode(sent.Append(nil)[frameHeaderSize:]) == nil {
		t.Error("a further byte or flag is accepted")
	}
}
