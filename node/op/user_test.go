package op

import (
	"bytes"
	"testing"
)

// Goal: the user of a publish lies behind its delay, and an op with a part of
// it does not decode.
func TestUser(t *testing.T) {
	b := (&Op{Kind: KindPublish, Flags: FlagDelay | FlagUser, DelayMillis: 5, User: 0x01020304}).Append(nil)
	if b[1] != 18 || !bytes.Equal(b[publishFixed:], []byte{0, 0, 0, 5, 1, 2, 3, 4}) {
		t.Fatalf("%x", b)
	}
	if _, err := new(Op).Decode(b[:len(b)-1]); err == nil {
		t.Fatal("it decodes")
	}
}
