package op

import (
	"encoding/hex"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/wire"
)

func drawPriority(t *rapid.T) wire.Priority {
	return wire.Priority(rapid.Int8Range(int8(wire.PriorityLowest), int8(wire.PriorityHighest)).Draw(t, "priority"))
}

// Goal: the bytes of a priority, before an op and in an index step, do not
// change.
func TestGoldenPriority(t *testing.T) {
	publish := Op{Kind: KindPublish, Topic: 1, Value: []byte("v")}
	plain := hex.EncodeToString(publish.Append(nil))
	publish.Priority = wire.PriorityLow
	deal := Op{Kind: KindDeal, Group: 3}
	deal.AppendStep(Step{Action: ActionIndex, Partition: 2, Count: 9, Sequence: 4, Priority: wire.PriorityLowest, Key: 6})

	for want, o := range map[string]*Op{
		"fd00000006" + "0100000001ff" + plain: &publish,
		"1d00000300010000000000000000" + "05000200000009" + "0000000000000004" + "00000000000000fe" + "0000000000000006": &deal,
	} {
		if got := hex.EncodeToString(o.Append(nil)); got != want {
			t.Errorf("the bytes have changed: %s\nwant %s", got, want)
		}
		checkGoldenOp(t, o.Kind.String(), want, o)
	}
}
