package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// guestBucket bounds the state of a guest's token bucket on one node. Times are
// the node's uptime. The node debits a PUB at some time between request and
// answer, so the bucket is full again between earliest and latest.
type guestBucket struct {
	node             Node
	earliest, latest clock.Instant
	unanswered       clock.Duration // the cost of PUBs that may be debited at any time

	// Of the last PUB.
	cost               clock.Duration
	sentAt             clock.Instant
	incarnation, grant int
}

// costOf returns how much of the bucket's second a PUB takes. Those of a guest
// have one size, so the stricter rate decides.
func costOf(q access.Quota, bytes int) (cost clock.Duration) {
	if q.PublishesPerSecond > 0 {
		cost = clock.Second / clock.Duration(q.PublishesPerSecond)
	}
	if q.BytesPerSecond > 0 {
		cost = max(cost, clock.Second*clock.Duration(bytes)/clock.Duration(q.BytesPerSecond))
	}
	return cost
}

// useBucket chooses the bucket of the node at an address.
func (g *guest) useBucket(addr string) {
	n := g.w.nodes[slices.IndexFunc(g.w.nodes, func(n Node) bool { return n.Addr() == addr })]
	if g.buckets[n] == nil {
		g.buckets[n] = &guestBucket{node: n}
	}
	g.bucket = g.buckets[n]
}

// mayBeRefilled reports whether the node has started, or the user was removed,
// since the last PUB was sent.
func (b *guestBucket) mayBeRefilled(g *guest) bool {
	return b.incarnation != b.node.Incarnation() || slices.ContainsFunc(g.grants[b.grant:], func(x grant) bool { return x.tokens == [2]bool{} })
}

func (b *guestBucket) onSent(g *guest, bytes int) {
	if b.mayBeRefilled(g) {
		b.earliest = 0
	}
	b.cost, b.sentAt, b.incarnation, b.grant = costOf(g.quota, bytes), b.node.Uptime(), b.node.Incarnation(), len(g.grants)-1
	b.unanswered += b.cost
}

func (b *guestBucket) onAnswer(g *guest, code wire.Code) {
	w, now := g.w, b.node.Uptime()
	switch b.unanswered -= b.cost; code {
	case wire.CodeNotPermitted:
		return
	case wire.CodeRateLimited:
		if used := max(0, b.latest.Sub(b.sentAt)) + b.unanswered; used >= clock.Second-stage.Rounding {
			w.Coverage.Reach("sim.user_over_quota")
		} else if !w.Waived(PropertyRights, "no refusal within the quota", waiver.When(w.Plan.Knob("rate_limit") != 0, "the broker has a rate, too")) {
			w.Fail(PropertyRights, "%s is refused for its rate, and has used %d ms of its quota %+v", g.net.Name(), used.Millis(), g.quota)
		}
		return
	case wire.CodeOK:
		refilled := w.Waived(PropertyRights, "no publish beyond the quota", waiver.When(b.mayBeRefilled(g), "the bucket may be refilled"))
		if used := b.earliest.Sub(now); used > clock.Second+stage.Rounding && !refilled {
			w.Fail(PropertyRights, "%s may publish, though it has used %d ms of its quota %+v", g.net.Name(), used.Millis(), g.quota)
		}
		b.earliest = max(b.earliest, b.sentAt).Add(b.cost)
	default:
	}
	b.latest = max(b.latest, now).Add(b.cost)
}
