package session

import (
	"bytes"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: whatever bytes arrive, in whatever pieces, nothing panics, nothing
// grows beyond its bound, and other connections are not disturbed.
func TestHostileBytes(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(Config{})
		w.check = func(w *world) {
			if err := check(w); err != nil {
				t.Fatal(err)
			}
		}
		w.lead()
		good := w.open(1)
		w.send(good, (&wire.Connect{ProtocolVersion: 1}).Append(nil))
		w.send(good, (&wire.Declare{Topic: []byte("t"), PartitionCount: 2}).Append(nil))
		w.endTurn()
		w.send(good, (&wire.Sub{Group: []byte("g"), TopicID: 1, Partition: wire.PartitionAny}).Append(nil))
		w.endTurn()
		evil := w.open(2)
		if rapid.Bool().Draw(t, "connected") {
			w.send(evil, (&wire.Connect{ProtocolVersion: 1, ClientFlags: rapid.Uint16().Draw(t, "flags")}).Append(nil))
		}
		w.manual = rapid.Bool().Draw(t, "manual")
		identified := rapid.Bool().Draw(t, "identified")
		if identified {
			w.identify(0)
		}
		for range rapid.IntRange(1, 12).Draw(t, "pieces") {
			w.send(evil, drawHostile(t))
			if rapid.Bool().Draw(t, "turn") {
				w.endTurn()
			}
			if rapid.IntRange(0, 4).Draw(t, "pass") == 0 {
				w.pass(3 * clock.Second)
				w.send(good, (&wire.Ping{}).Append(nil))
			}
			if rapid.Bool().Draw(t, "apply") {
				w.apply(2)
			}
		}
		if !identified {
			w.identify(0)
			w.endTurn()
		}
		good.take()
		w.send(good, (&wire.Ping{}).Append(nil))
		w.endTurn()
		f := good.take()
		for _, k := range f {
			if k.Op != wire.OpOK && k.Op != wire.OpNotice { // it may join the same group
				t.Fatalf("another connection was disturbed: %v", show(k))
			}
		}
		if len(f) == 0 || good.closed {
			t.Fatal("another connection got no answer")
		}
	})
}

// drawHostile draws bytes that are almost frames, or no frames at all.
func drawHostile(t *rapid.T) []byte {
	id := rapid.Uint16Range(0, 3)
	num := rapid.OneOf(rapid.Uint64Range(0, 5), rapid.Uint64())
	var b []byte
	switch rapid.IntRange(0, 12).Draw(t, "shape") {
	case 0:
		return rapid.SliceOfN(rapid.Byte(), 0, 200).Draw(t, "raw")
	case 1:
		n := rapid.SampledFrom([]uint32{0, 1, 2, 67584, 67585, 1 << 24, 1<<24 + 1, 1 << 31}).Draw(t, "length")
		b = []byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n), rapid.Byte().Draw(t, "op")}
	case 2:
		b = (&wire.Ack{
			SubscriptionID: id.Draw(t, "s"), TopicID: id.Draw(t, "t"), Partition: id.Draw(t, "p"), Seq: num.Draw(t, "seq"),
			DeliveryID: num.Draw(t, "d"), OwnershipEpoch: num.Draw(t, "o"), Flags: id.Draw(t, "f"),
		}).Append(nil)
	case 3:
		b = (&wire.Nack{
			SubscriptionID: id.Draw(t, "s"), TopicID: id.Draw(t, "t"), Partition: id.Draw(t, "p"), Seq: num.Draw(t, "seq"),
			DeliveryID: num.Draw(t, "d"), OwnershipEpoch: num.Draw(t, "o"), Reason: wire.NackReason(id.Draw(t, "r")),
		}).Append(nil)
	case 4:
		b = (&wire.Pull{
			SubscriptionID: id.Draw(t, "s"), MemberID: num.Draw(t, "m"), MembershipEpoch: uint32(num.Draw(t, "e")), AssignmentEpoch: uint32(num.Draw(t, "a")),
			OwnershipEpochs: bytes.Repeat([]byte{1}, 8*rapid.IntRange(0, 300).Draw(t, "n")), MaxMsgs: id.Draw(t, "max"), MaxBytes: uint32(num.Draw(t, "b")),
			WaitMs: uint16(num.Draw(t, "w")), MinBytes: uint32(num.Draw(t, "min")),
		}).Append(nil)
	case 5:
		b = (&wire.Sub{
			Group: []byte("g"), TopicID: id.Draw(t, "t"), Partition: wire.PartitionAny, CreditCount: uint16(num.Draw(t, "c")), CreditBytes: uint32(num.Draw(t, "b")),
		}).Append(nil)
	case 6:
		b = (&wire.ControlAck{
			NoticeID: num.Draw(t, "n"), NoticeKind: wire.NoticeKind(id.Draw(t, "k")), GroupID: id.Draw(t, "g"), OwnershipEpoch: num.Draw(t, "o"),
		}).Append(nil)
	case 7:
		b = (&wire.Credit{
			SubscriptionID: id.Draw(t, "s"), MembershipEpoch: uint32(num.Draw(t, "m")),
			Mode: wire.CreditMode(id.Draw(t, "mode")), CreditCount: uint16(num.Draw(t, "c")),
		}).Append(nil)
	case 8:
		b = (&wire.Heartbeat{SubscriptionID: id.Draw(t, "s"), MemberID: num.Draw(t, "m"), State: wire.HeartbeatState(id.Draw(t, "state"))}).Append(nil)
	case 9:
		b = (&wire.Declare{Topic: rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(t, "name"), PartitionCount: id.Draw(t, "p"), Flags: id.Draw(t, "f")}).Append(nil)
	case 10:
		for range rapid.IntRange(1, 1100).Draw(t, "pings") {
			b = (&wire.Ping{}).Append(b)
		}
	case 11:
		b = (&wire.Declare{Topic: []byte("t"), PartitionCount: 2, Flags: uint16(rapid.IntRange(0, 1).Draw(t, "delete"))}).Append(nil)
	default:
		b = (&wire.Pub{
			TopicID: id.Draw(t, "t"), Partition: id.Draw(t, "p"), ProducerID: num.Draw(t, "pid"), ProducerSeq: num.Draw(t, "seq"), Flags: id.Draw(t, "f"),
			Key: make([]byte, rapid.IntRange(0, 255).Draw(t, "key")), Value: make([]byte, rapid.IntRange(0, 2000).Draw(t, "value")),
		}).Append(nil)
	}
	if rapid.IntRange(0, 5).Draw(t, "bend") == 0 && len(b) > 0 {
		b[rapid.IntRange(0, len(b)-1).Draw(t, "at")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
	}
	return b[:rapid.IntRange(len(b)/2, len(b)).Draw(t, "cut")]
}
