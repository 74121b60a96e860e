package session

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// expectExpiry checks whether an Expire was proposed ahead of any Extend.
func (w *queueWorld) expectExpiry(want bool) {
	w.t.Helper()
	first := slices.IndexFunc(w.proposed, func(o op.Op) bool { return o.Kind == op.KindExpire || o.Kind == op.KindExtend })
	if got := first >= 0 && w.proposed[first].Kind == op.KindExpire; got != want {
		w.t.Fatalf("at %d ms a lease has expired: %t", w.LogTime(), got)
	}
}

// Goal: a worker has half a lease for its first renewal, however long the lease
// took to commit.
func TestLeaseAfterSlowDeal(t *testing.T) {
	w, p := newCommitWorld(t, op.Configuration{})
	w.publish("a")
	w.commit()
	w.pass(6 * clock.Second)
	w.receive(p, 1, 1, 0)
	w.entryAge = 5000
	w.commit()
	w.expect(p, "a end")
	w.receive(p, 2, 1, wire.FlagReceiveWait)

	w.pass(900 * clock.Millisecond)
	w.expectExpiry(false)
	w.pass(200 * clock.Millisecond)
	w.expectExpiry(true)
}

// Goal: an expiry waits for a renewal behind DECLAREs, also on another
// connection, but not for ever.
func TestRenewalBehindDeclares(t *testing.T) {
	for declares, expires := range map[int]bool{10: false, 20: true} {
		w, p := newCommitWorld(t, op.Configuration{})
		w.publish("a")
		w.receive(p, 1, 1, wire.FlagReceiveWait)
		w.commit()
		var job wire.Msg
		frames := p.take()
		must(job.Decode(frames[slices.IndexFunc(frames, func(f wire.Frame) bool { return f.Op == wire.OpMsg })].Payload))

		other := w.worker(2)
		for i := range declares {
			w.send(other, (&wire.Declare{Topic: []byte{'a' + byte(i)}}).Append(nil))
		}
		renewal := job.Receipt(wire.ClusterTag(w.s.conns.cluster)).Extend(2000)
		w.send(other, renewal.Append(nil))
		for range declares + 3 {
			w.pass(400 * clock.Millisecond)
			w.commit()
		}
		w.expectExpiry(expires)

		w.proposed = nil
		w.pass(2 * clock.Second)
		w.expectExpiry(true)
	}
}
