package checker

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
)

// forgedReceipts finds receipts that were accepted although no receive returned
// them.
func forgedReceipts(x *jobIndex) (found []Finding) {
	for i := range x.h.Calls {
		if c := &x.h.Calls[i]; c.Outcome == OK && x.receipts[c.Receipt] == nil {
			found = append(found, finding(PropertyReceipts, c.Return, "%v was answered with OK for the receipt %+v, which nobody was given", c.Kind, c.Receipt))
		}
	}
	return found
}

// The model of a job is the table in queues.md, "Receipts". Clients do not see
// all that happens to a job: a lease expires, a delivery is lost on its way, or
// the job becomes a dead letter. So the model takes such a step when an answer
// shows it, if the job can have taken it.

// jobState is the state of the model.
type jobState struct {
	delivery uint64 // the last one that a client saw
	phase    jobPhase
}

type jobPhase uint8

const (
	jobHeld     jobPhase = iota // under the delivery, in flight or expired
	jobReturned                 // by a nack, or out of attempts
	jobRejected                 // it waits to become a dead letter
	jobReplaced                 // by a delivery that nobody saw
	jobSettled
)

// jobOp is one operation of the model: a delivery, or a call with its receipt.
type jobOp struct {
	delivery  uint64
	call      *ReceiptCall // nil for a delivery
	from, to  Time
	mayVanish bool // the job may be settled without an ack by the end of this
	mayEnd    bool // the broker may have taken the delivery back for good
	mayWait   bool // an extend may be refused now, and accepted later

	chain int  // of equal renewals, from 1; 0 for none
	rank  byte // how many of its chain come before it
}

func (o *jobOp) span() (call, ret int64) { return searchInterval(o.from, o.to, 0) }

// receiptOrders lets porcupine search, for each job, an order of its deliveries
// and of the calls with their receipts that explains all answers.
func receiptOrders(x *jobIndex, steps int) (found []Finding, undecided []Job) {
	for _, life := range x.lives {
		ops := x.jobOps(life)
		start := jobSearch{taken: string(make([]byte, chainRenewals(ops)))}
		switch ok, conclusive := findOrder(ops, start, steps, jobSearch.step); {
		case !conclusive:
			undecided = append(undecided, life.Job)
		case !ok:
			found = append(found, finding(PropertyReceipts, ops[len(ops)-1].from, "%v: no order explains these answers: %s", life.Job, describeJobOps(ops)))
		}
	}
	return found, undecided
}

func (x *jobIndex) jobOps(life *jobLife) (ops []jobOp) {
	for _, g := range life.grants {
		for _, l := range g.leases {
			ops = append(ops, jobOp{delivery: g.id(), from: x.h.Receives[l.Receive].Call, to: l.At})
		}
		lastAttempt := life.group.Attempts > 0 && g.leases[0].Attempt >= life.group.Attempts
		var unknown [ReceiptExtend + 1]bool
		for _, c := range g.calls {
			o := jobOp{delivery: g.id(), call: c, from: c.Call, to: c.Return}
			o.mayVanish = x.mayHaveLeft(life.Job) || x.purgedBy(life.Job, c.Return)
			// To a client that does not know cancels, a cancelled job looks
			// settled.
			cancelled := slices.ContainsFunc(x.h.Cancels, func(k JobCancel) bool { return k.Job == life.Job && k.Call <= c.Return })
			o.mayEnd = o.mayVanish || lastAttempt || cancelled
			o.mayWait = life.group.LimitsRunning || g.behind

			// Each call that never returns doubles the search. The first one of
			// its kind can do all that later ones can.
			if c.Outcome == Unknown {
				if c.renews() || unknown[c.Kind] {
					continue
				}
				unknown[c.Kind], o.to = true, Forever
			}
			if c.Outcome != Refused || c.Code == wire.CodeStaleOwner || c.Code == wire.CodeUnknownDelivery {
				ops = append(ops, o)
			}
		}
	}
	slices.SortStableFunc(ops, func(a, b jobOp) int { return cmp.Compare(a.from, b.from) })
	return ops
}

// chainRenewals fixes the order of renewals that the model cannot tell apart,
// and returns the number of chains. If one of two begins and ends no later than
// the other, it can go first in any valid order. Without this, the search would
// try each subset of the renewals that pile up in a stall.
func chainRenewals(ops []jobOp) (chains int) {
	type kind struct {
		delivery                   uint64
		code                       wire.Code
		mayVanish, mayEnd, mayWait bool
	}
	last := map[kind]*jobOp{}
	for i := range ops {
		o := &ops[i]
		if o.call == nil || !o.call.renews() {
			continue
		}
		k := kind{o.delivery, o.call.Code, o.mayVanish, o.mayEnd, o.mayWait}
		if before := last[k]; before != nil && o.from <= before.to && before.to <= o.to && before.rank < math.MaxUint8 {
			if before.chain == 0 {
				chains++
				before.chain = chains
			}
			o.chain, o.rank = before.chain, before.rank+1
		}
		last[k] = o
	}
	return chains
}

// jobSearch is a state of the search. Porcupine compares states with ==.
type jobSearch struct {
	job   jobState
	taken string // a byte for each chain: the rank of its next renewal
}

func (s jobSearch) step(o *jobOp) (ok bool, next jobSearch) {
	if o.chain > 0 {
		if s.taken[o.chain-1] != o.rank {
			return false, s
		}
		taken := []byte(s.taken)
		taken[o.chain-1]++
		s.taken = string(taken)
	}
	ok, s.job = o.step(s.job)
	return ok, s
}

func (c *ReceiptCall) renews() bool { return c.Kind == ReceiptExtend && c.Length > 0 }

func (o *jobOp) step(s jobState) (bool, jobState) {
	c := o.call
	if c == nil {
		repeated := o.delivery == s.delivery && s.phase == jobHeld
		next := o.delivery > s.delivery && s.phase != jobSettled && s.phase != jobRejected
		return repeated || next, jobState{o.delivery, jobHeld}
	}

	current := o.delivery == s.delivery && s.phase <= jobRejected
	switch {
	case c.Outcome == Unknown && !current:
		return true, s
	case c.Outcome != Refused && c.renews():
		return current && s.phase == jobHeld, s
	case c.Outcome != Refused:
		after := [...]jobPhase{ReceiptAck: jobSettled, ReceiptNack: jobReturned, ReceiptReject: jobRejected, ReceiptExtend: jobReturned}[c.Kind]
		return current, jobState{s.delivery, max(s.phase, after)}
	case c.Code == wire.CodeStaleOwner && current:
		return s.phase != jobRejected, jobState{s.delivery, jobReplaced}
	case c.Code == wire.CodeStaleOwner:
		return s.phase != jobSettled, s

	// The remaining cases are for the answer UNKNOWN_DELIVERY.
	case s.phase == jobSettled:
		return true, s
	case current && c.renews() && o.mayWait:
		return true, s
	case current && c.renews():
		return s.phase != jobHeld || o.mayEnd, jobState{s.delivery, max(s.phase, jobReturned)}
	}
	return o.mayVanish, jobState{s.delivery, jobSettled}
}

func describeJobOps(ops []jobOp) string {
	var lines []string
	for _, o := range ops {
		what := "delivery"
		switch c := o.call; {
		case c == nil:
		case c.Outcome == Refused:
			what = fmt.Sprintf("%v (%v) of", c.Kind, c.Code)
		default:
			what = fmt.Sprintf("%v (%v) of", c.Kind, c.Outcome)
		}
		lines = append(lines, fmt.Sprintf("%s %x called at %d us", what, o.delivery, o.from/1000))
	}
	return strings.Join(lines, "; ")
}
