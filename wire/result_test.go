package wire

import (
	"bytes"
	"testing"
)

// Goal: an ACK keeps its result, also an empty one, and no other length or flag
// is read as one.
func TestResultAck(t *testing.T) {
	for _, result := range []string{"", "forty-two"} {
		sent := ResultAck{Ack: Receipt{TopicID: 1, GroupID: 2, Sequence: 3, DeliveryID: 4}.Ack(), Result: []byte(result)}
		payload := sent.Append(nil)[frameHeaderSize:]
		var got ResultAck
		if err := got.Decode(payload); err != nil || got.Receipt() != sent.Receipt() || !bytes.Equal(got.Result, sent.Result) {
			t.Errorf("%+v: %v", got, err)
		}
		for n := range payload {
			if got.Decode(payload[:n]) == nil {
				t.Errorf("%d of %d bytes are accepted", n, len(payload))
			}
		}
		sent.Flags |= FlagAckProgress
		if got.Decode(append(payload, 0)) == nil || got.Decode(sent.Append(nil)[frameHeaderSize:]) == nil {
			t.Error("a further byte or flag is accepted")
		}
	}
}
