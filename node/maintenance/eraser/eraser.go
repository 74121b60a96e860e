// Package eraser carries out erasures (docs/design/erasure.md). On the leader
// it scans for what they match and removes that. On every node it has the store
// clean its files. When all nodes are clean, the leader completes the erasure.
//
// Nothing of it is replicated. A new leader starts its scan from the beginning.
//
// # Invariants
//
//  1. An erasure becomes removed only after a pass that has found nothing, and
//     after all of this package's earlier ops were applied.
//  2. It becomes complete only after all nodes were clean at once, and have
//     all confirmed that afterwards. So none has copied from an unclean one.
//  3. A record that cannot be removed delays the erasures that may match it,
//     and no others.
package eraser

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
)

// Host is the interface through which an Eraser uses its node.
type Host interface {
	host.Node
	host.Proposer
	// Accepts reports whether the node leads and accepts changes.
	Accepts() bool
	Damaged(t op.TopicID, p op.PartitionID) bool
	JobTag(t op.TopicID) wire.JobTag
	// Unclean returns the nodes that have not reported that their files are
	// clean up to the entry removed, after they had applied the entry applied.
	// If one of them is not connected, it returns only that one.
	Unclean(removed, applied op.Number) []uint16
	// CleaningTrouble says why a node cannot clean its files, or returns "".
	CleaningTrouble(id uint16) string
}

const (
	// pendingMax limits the ops that are proposed and not applied.
	pendingMax = 16
	// pollPause is the pause while a pass or the nodes' cleaning must wait.
	pollPause = 100 * clock.Millisecond
	// roundPause is the pause between two rounds. Erasures that begin meanwhile
	// share the next one, and so its rewriting of segments.
	roundPause = 2 * clock.Second
	// A round waits until no erasure has begun for gatherPause, but at most for
	// gatherMax. So a loop of requests shares one round.
	gatherPause = 100 * clock.Millisecond
	gatherMax   = 2 * clock.Second
	// cleaningOverdue is how long a node's cleaning may take without a remark.
	cleaningOverdue = 5 * clock.Minute
)

// Eraser is the part of a node that carries out erasures.
type Eraser struct {
	host    Host
	view    machine.View
	matcher inspect.Matcher
	lead
}

// lead is the state of one leader epoch.
type lead struct {
	epoch   op.Epoch
	pending int
	round   *round // nil between rounds
	scanAt  clock.Instant

	newest uint32 // the last erasure that gather has seen
	// The next round begins at quietAt or at gatherEnd, whichever is earlier.
	// gatherEnd is 0 until an erasure begins after the last round's start.
	quietAt, gatherEnd clock.Instant

	searched   uint32 // up to this erasure, only leftovers remain
	delays            // of the last round
	mustRepeat bool   // the last round has released records

	cleaningSince map[uint32]clock.Instant // by erasure
	pollAt        clock.Instant
	// All nodes have reported that they are clean up to the entry agreed. They
	// must repeat that once they have applied the entry confirmAt.
	agreed, confirmAt op.Number
}

// New returns the Eraser of a node.
func New(h Host) *Eraser {
	e := &Eraser{host: h, view: h.View()}
	e.matcher = inspect.Matcher{View: e.view, JobTag: h.JobTag, Doomed: e.doomed}
	return e
}

// Tick does the work that is due. It is called in each turn.
func (e *Eraser) Tick() {
	removed := e.view.Erasures().LastRemoved()
	if removed == 0 && e.view.Erasures().Removing() == 0 || e.host.Phase() != host.Following && e.host.Phase() != host.Serving {
		return
	}
	if removed != 0 && removed <= e.host.Applied() {
		e.host.Store().Clean(removed)
	}
	if !e.host.Accepts() {
		return
	}
	if e.epoch != e.host.Epoch() {
		e.lead = lead{epoch: e.host.Epoch(), cleaningSince: map[uint32]clock.Instant{}}
	}
	e.gather()
	if e.view.Erasures().Removing() > 0 && e.host.Now() >= e.scanAt {
		e.scan()
	}
	if removed != 0 && e.host.Now() >= e.pollAt {
		e.pollAt = e.host.Now().Add(2 * pollPause)
		e.complete()
	}
}

// gather notices new erasures, and plans when the next round begins.
func (e *Eraser) gather() {
	_, newest := e.view.Erasures().Count()
	if newest == e.newest {
		return
	}
	now := e.host.Now()
	e.newest, e.quietAt, e.gatherEnd = newest, now.Add(gatherPause), cmp.Or(e.gatherEnd, now.Add(gatherMax))
	if e.round == nil && e.view.Erasures().Removing() >= machine.RemovingMax {
		// No further erasure can join, and its caller is waiting.
		e.scanAt, e.quietAt = now, now
	}
}

// Deadline returns when Tick is next due, even without an input.
func (e *Eraser) Deadline() clock.Instant {
	at := clock.Never
	if e.view.Erasures().LastRemoved() != 0 && e.host.Accepts() {
		at = e.pollAt
	}
	if e.view.Erasures().Removing() > 0 && e.host.Accepts() && (e.round == nil || !e.round.awaitsInput) {
		at = min(at, e.scanAt)
	}
	return max(at, e.host.Now())
}

// OnOutcome takes the result of an op with the ref host.RefErase.
func (e *Eraser) OnOutcome(res *machine.Result) {
	e.pending = max(0, e.pending-1)
	if e.round != nil {
		e.round.awaitsInput = false
		e.round.hasFailed = e.round.hasFailed || res.Code != wire.CodeOK
	}
}

func (e *Eraser) propose(o *op.Op) {
	if e.host.Propose(o, session.Ref{Kind: host.RefErase}) == wire.CodeOK {
		e.pending++
	} else if e.round != nil {
		e.round.hasFailed = true
	}
}

// complete completes the erasures of which all nodes are clean (invariant 2).
func (e *Eraser) complete() {
	if e.pending >= pendingMax {
		return
	}
	isConfirmed := e.agreed != 0 && len(e.host.Unclean(e.agreed, e.confirmAt)) == 0
	isAgreed, proposed := e.agreed != 0 && len(e.host.Unclean(e.agreed, 0)) == 0, false
	count, _ := e.view.Erasures().Count()
	e.view.Work().Visit(count / 32)
	for x, ok := e.view.Erasures().Next(0); ok; x, ok = e.view.Erasures().Next(x.Number) {
		if x.State != machine.ErasureRemoved {
			delete(e.cleaningSince, x.Number)
			continue
		}
		e.cleaningSince[x.Number] = cmp.Or(e.cleaningSince[x.Number], e.host.Now())
		switch {
		case isConfirmed && x.RemovedAt <= e.agreed:
			proposed = true
			e.propose(&op.Op{Kind: op.KindErase, Erasure: &op.ErasureChange{Action: op.EraseComplete, Number: x.Number, Time: uint64(e.host.Wall())}})
		case (!isAgreed || isConfirmed) && !proposed && len(e.host.Unclean(x.RemovedAt, 0)) == 0:
			e.agreed, e.confirmAt, isConfirmed, isAgreed = max(e.agreed, x.RemovedAt), e.host.Applied()+1, false, false
		}
	}
	if !isAgreed && len(e.host.Unclean(e.agreed, 0)) > 0 {
		e.agreed = 0
	}
	if proposed {
		e.pollAt = e.host.Now().Add(pollPause / 10) // an erasure with many rows takes several ops
	} else {
		host.ExtendLog(e.host) // a checkpoint needs a new entry, and so does a confirmation
	}
}

// WaitsFor returns a sentence for each thing that keeps x from being complete.
func (e *Eraser) WaitsFor(x *machine.Erasure) (reasons []string) {
	o, isBlocked := e.obstacles[x.Number]
	switch h, isHeld := e.holds[x.Number]; {
	case x.State == machine.ErasureRemoved:
		for _, id := range e.host.Unclean(x.RemovedAt, 0) {
			trouble := e.host.CleaningTrouble(id)
			if since, ok := e.cleaningSince[x.Number]; ok && trouble == "" && e.host.Now().Sub(since) > cleaningOverdue {
				trouble = "has not cleaned its files in five minutes: if that lasts, read its log"
			}
			reasons = append(reasons, fmt.Sprintf("node %d %s", id, cmp.Or(trouble, "is cleaning its files")))
		}
	case x.State != machine.ErasureRemoving || e.epoch != e.host.Epoch():
	case isBlocked:
		reasons = append(reasons, o.text)
	case isHeld && (h.needed.Need != workflows.NeedNone || !e.mustRepeat):
		reasons = append(reasons, h.text)
	}
	return reasons
}
