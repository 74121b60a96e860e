package shared

import (
	"math"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// reconnectGrace is how long workers get to connect again after an outage.
const reconnectGrace = 10 * clock.Second

// stallGraceFrom is the stall of a disk or quorum from which on clients may
// have given up their connections. A disk that is always a little slow earns no
// grace, or no lease would ever end.
const stallGraceFrom = 3 * clock.Second

// pauses keeps the leases of shared groups from expiring because of an outage
// (queues.md, "The clock of leases"). It does two things:
//
//   - A Pause op moves all deadlines by the time in which no worker could
//     extend them.
//   - For a grace after the outage, this leader expires no lease that began
//     before. The grace is not in the log, so several do not add up.
//
// Invariant 1: no Expire is proposed during an outage, or before its Pause is.
type pauses struct {
	*env
	refused    clock.Duration // owed: the node refused changes, or did not run
	stalled    clock.Duration // owed: its commits stalled
	newLeader  bool           // the first Pause of this epoch is still to come
	proposed   op.LogMillis   // the sum of the Pause ops in the log's queue
	dispatches int            // Deals in the log's queue

	graceEnds op.LogMillis
	graceUpTo op.DeliveryID // the last delivery that has the grace
}

// beginEpoch is called when this node begins to lead. Log time has run since
// the EpochStart was written, and no worker could extend during that commit.
func (p *pauses) beginEpoch() {
	p.host.TakeOutage()
	if p.view.Leases() > 0 {
		p.stalled = p.host.SinceWritten()
		p.newLeader = true
	}
}

// holds reports whether no lease may expire now.
func (p *pauses) holds() bool {
	return p.refused != 0 || p.stalled != 0 || p.newLeader
}

// deadlineOf returns the deadline of a lease once the proposed pauses are
// applied. The next Expire comes behind them, and perhaps behind a stall that
// no Pause covers yet. So the check in Apply alone would not protect the lease.
func (p *pauses) deadlineOf(d *machine.DeliveryView) op.LogMillis { return d.Due + p.proposed }

// graceOf returns until when the worker of a delivery may be reconnecting.
func (p *pauses) graceOf(d *machine.DeliveryView) op.LogMillis {
	if d.Delivery > p.graceUpTo {
		return 0
	}
	return p.graceEnds
}

// cover adds the outage since the last call to what is owed. Once the outage
// is over, it proposes the Pause and begins the grace.
func (p *pauses) cover() {
	refused, stalled := p.host.TakeOutage()
	p.refused += refused
	p.stalled += stalled
	if !p.holds() || p.host.Stalls() || p.host.Stopping() || p.host.Refusing() != wire.CodeOK {
		return
	}

	// A Deal in the log's queue has a deadline too, which runs since its write.
	if p.view.Leases()+p.dispatches > 0 && !p.proposePause() {
		return
	}
	p.refused, p.stalled = 0, 0
	p.newLeader = false
}

func (p *pauses) proposePause() bool {
	span := op.LogMillis(min((p.refused+p.stalled).Millis()+1, math.MaxUint32))
	p.proposal = op.Op{Kind: op.KindPause, DelayMillis: uint32(span)}
	if p.host.Propose(&p.proposal) != wire.CodeOK {
		return false
	}
	p.proposed += span

	// An earlier grace stands still during the outage, as leases do.
	p.graceEnds += span
	if grace := p.grace(); grace > 0 {
		p.graceEnds = max(p.graceEnds, p.host.LogTime()+op.LogMillis(grace.Millis()))
		p.graceUpTo, _ = p.host.DeliveryIDs()
	}
	return true
}

// grace returns how long workers may need to come back after the owed outage.
// A client's backoff grows with the outage, so a short one needs little.
func (p *pauses) grace() clock.Duration {
	if p.newLeader {
		return reconnectGrace
	}
	away := p.refused
	if p.stalled >= stallGraceFrom {
		away += p.stalled
	}
	return min(2*away, reconnectGrace)
}

// onOutcome is called with the outcome of a Pause.
func (p *pauses) onOutcome(o *op.Op, res *machine.Result) {
	if isFinal(res) {
		p.proposed -= min(p.proposed, op.LogMillis(o.DelayMillis))
	}
}
