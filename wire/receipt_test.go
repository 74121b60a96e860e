// Goal: a receipt survives its text and its frames, and no changed text passes
// for one.
package wire

import (
	"errors"
	"testing"

	"pgregory.net/rapid"
)

func TestReceiptText(t *testing.T) {
	// Goal: the text is stable, because users store it.
	r := Receipt{Cluster: 1, TopicID: 2, GroupID: 3, Partition: 4, Sequence: 5, DeliveryID: 6}
	const text = "rAAAAAAAAAAEAAgADAAQAAAAAAAAABQAAAAAAAAAGDBmUAA"
	if r.String() != text {
		t.Fatalf("got %s", r)
	}
	changed := []string{"", "r", text[1:], text[:len(text)-1], text + "A", text + "\n", " " + text}
	for i := range len(text) {
		for _, c := range "B_\n=" {
			if rune(text[i]) != c {
				changed = append(changed, text[:i]+string(c)+text[i+1:])
			}
		}
	}
	for _, s := range changed {
		if _, err := ParseReceipt(s); !errors.Is(err, ErrReceipt) {
			t.Errorf("%q: %v", s, err)
		}
	}
}

func TestReceiptRoundTrips(t *testing.T) {
	// Goal: text, ACK, extend and NACK all name the receipt of their MSG.
	rapid.Check(t, func(t *rapid.T) {
		var m Msg
		fill(t, &m)
		r := m.Receipt(rapid.Uint64().Draw(t, "cluster"))
		parsed, err := ParseReceipt(r.String())
		ack, extend, nack := r.Ack(), r.Extend(7), r.Nack(NackRelease)
		if err != nil || parsed != r || ack.Receipt() != r || extend.Receipt() != r || nack.Receipt() != r {
			t.Fatalf("%+v: %+v, %v", r, parsed, err)
		}
		if shared := IsSharedMsg(m.Append(nil)[frameHeaderSize:]); shared != (m.Flags&FlagMsgShared != 0) {
			t.Fatalf("IsSharedMsg is %v for the flags %x", shared, m.Flags)
		}
	})
}

// FuzzReceipt checks that a receipt has one text.
func FuzzReceipt(f *testing.F) {
	f.Add(Receipt{Cluster: 1, DeliveryID: 2}.String())
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := ParseReceipt(text); err == nil && r.String() != text {
			t.Fatalf("%q is read as %s", text, r)
		}
	})
}
