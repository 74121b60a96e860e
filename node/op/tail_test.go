package op

import (
	"bytes"
	"reflect"
	"testing"
)

// Goal: a tail is a flag, a length and its bytes behind the golden layout. One
// that is cut short, or is of a kind without tails, is an error.
func TestTail(t *testing.T) {
	for _, o := range samples() {
		want := append(o.Append(nil), 0, 2, 'a', 'b')
		want[1] |= 128
		var got Op
		if _, err := got.Decode(want[:len(want)-1]); err == nil {
			t.Errorf("%v: a tail that is cut short decodes", o.Kind)
		}
		rest, err := got.Decode(want)
		if (err == nil) != (o.tail() != nil) {
			t.Fatalf("%v: %v", o.Kind, err)
		}
		if err != nil {
			continue
		}
		*o.tail() = []byte("ab")
		if got.clean(); len(rest) > 0 || !reflect.DeepEqual(got, o) || !bytes.Equal(o.Append(nil), want) || o.Size() != len(want) {
			t.Errorf("got %+v, want %+v", got, o)
		}
	}
}
