package wire

import (
	"bytes"
	"strings"
	"testing"
)

// Goal: CutLog gives back the frame and the log, and refuses a wrong length.
func TestLogOfFrame(t *testing.T) {
	receipt := Receipt{Sequence: 7}
	nack := receipt.Nack(NackRetry)
	for _, plain := range [][]byte{nack.Append(nil), (&ResultAck{Ack: receipt.Ack(), Result: []byte("r")}).Append(nil)} {
		for _, log := range []string{"a line\n", strings.Repeat("é", MaxJobLog)} {
			frame := AppendLog(append([]byte("x"), plain...), 1, log)[1:]
			op, p := Op(frame[frameHeaderSize-1]), frame[frameHeaderSize:]
			payload, got, err := CutLog(op, p)
			if err != nil || int(be.Uint32(frame)) != len(p)+1 || !bytes.Equal(payload, plain[frameHeaderSize:]) {
				t.Fatalf("%v: %x, %v", op, payload, err)
			}
			if !bytes.Equal(got, ShortenText([]byte(log), MaxJobLog)) {
				t.Fatalf("%v: the log is %q", op, got)
			}
			for _, size := range []uint16{0, uint16(len(p))} {
				be.PutUint16(p[len(p)-logLenSize:], size)
				if _, _, err := CutLog(op, p); err == nil {
					t.Fatalf("%v: a length of %d is accepted", op, size)
				}
			}
		}
	}
}
