package wire

import (
	"bytes"
	"testing"
)

// Goal: any payload is refused, or decodes to a call or a result that encodes
// to the same fields.
func FuzzCall(f *testing.F) {
	frames := [][]byte{
		(&Call{ID: 7, Method: []byte("GET"), Target: []byte("/v1/queues"), Body: []byte("{}")}).Append(nil),
		(&Call{Cancel: true}).Append(nil),
		(&CallResult{ID: 7, Status: 200, Body: []byte("{}")}).Append(nil),
	}
	for _, frame := range frames {
		for end := frameHeaderSize; end <= len(frame); end++ {
			f.Add(frame[frameHeaderSize:end])
		}
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		// Flags that the decoder does not know are not encoded again.
		if m := (Call{}); m.Decode(p) == nil && !bytes.Equal(m.Append(nil)[frameHeaderSize+declareFixed:], p[declareFixed:]) {
			t.Errorf("%x is decoded as %+v", p, m)
		}
		if m := (CallResult{}); m.Decode(p) == nil && !bytes.Equal(m.Append(nil)[frameHeaderSize:], p) {
			t.Errorf("%x is decoded as %+v", p, m)
		}
	})
}
