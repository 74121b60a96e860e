package format

import (
	"bytes"
	"testing"
)

// Goal: a record that is for one group has bit 3 and names the group. A dead
// letter has the same envelope, and is for every group of its topic.
func TestOnlyGroup(t *testing.T) {
	envelope := (&Envelope{GroupName: []byte("billing")}).Append(nil)
	for kind, want := range map[RecordKind]string{RecordQuorum: "billing", RecordDeadLetter: ""} {
		b := (&Record{Kind: kind, Sequence: 1, Envelope: envelope, Value: []byte("v")}).Append(nil)
		r, _, err := DecodeRecord(b)
		if err != nil || string(r.OnlyGroup()) != want || string(r.Value) != "v" || !bytes.Equal(r.Append(nil), b) || (b[9]&8 != 0) != (want != "") {
			t.Errorf("%v: %+v, %v", kind, r, err)
		}
	}
}
