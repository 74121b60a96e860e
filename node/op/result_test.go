package op

import (
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// Goal: an Ack keeps its result, also an empty one, and is no larger without.
func TestAckWithResult(t *testing.T) {
	plain := Op{Kind: KindAck, Group: 1, Sequence: 2, Delivery: 3}
	if plain.Size() != settleFixed || plain.HasExtension() {
		t.Errorf("an ack has %d bytes", plain.Size())
	}
	for _, result := range [][]byte{nil, []byte("x"), make([]byte, wire.MaxWorkflowValue), make([]byte, wire.MaxWorkflowValue+1)} {
		o, got := plain, Op{}
		o.HasResult, o.Value, o.Timestamp = true, result, 4
		b := o.Append(nil)
		_, err := got.Decode(b)
		if isValid := len(result) <= wire.MaxWorkflowValue; len(b) != o.Size() || isValid != (err == nil) || isValid && !reflect.DeepEqual(got, o) {
			t.Errorf("a result of %d bytes: %v", len(result), err)
		}
	}
}
