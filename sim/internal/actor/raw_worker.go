package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// workerRole makes a raw client a consumer whose process dies when the handler
// of a poison message ends. It does what the protocol asks of a client with
// MARKS_WORK (broker.md, "A member that vanishes"):
//
//   - It sends WORKING, and has its OK, before the handler of a delivery with
//     attempt > 1 starts.
//   - It renews the leases of deliveries that wait or are being handled.
//   - It handles a suspect alone. Before that every handler has ended and its ACK
//     is answered. No other handler starts before the suspect's ACK is answered.
//
// When the connection breaks its handlers go on, as they do in a real process.
// They run beside the handlers of what the next connection delivers.
type workerRole struct {
	waiting []rawDelivery
	jobs    []workerJob
	renewAt clock.Instant
}

// workerJob is a delivery from just before its handler starts until its ACK is
// answered.
type workerJob struct {
	rawDelivery
	phase        workerPhase
	endsAt       clock.Instant // of the handler
	disconnected bool          // its connection is gone, so it cannot be acknowledged
}

type workerPhase uint8

const (
	workerMarking workerPhase = iota
	workerHandling
	workerSettling
)

func (k *workerRole) act(r *rawClient) {
	if !r.member.subscribed {
		r.subscribe(r.initialCredit(), wire.CodeOK)
	}
	if k.endHandlers(r) {
		return
	}
	k.startHandlers(r)
	if !r.member.joined {
		return
	}
	k.renew(r)
	r.giveCredit()
	if r.mayPull() {
		r.pull(&wire.Pull{MembershipEpoch: r.member.MembershipEpoch, MaxMsgs: 1000, MaxBytes: 1 << 20, WaitMs: 500, MinBytes: 1}, rawRequest{})
	}
}

// endHandlers ends the handlers whose time is over, and acknowledges their
// messages. It reports whether one of them killed the process.
func (k *workerRole) endHandlers(r *rawClient) (died bool) {
	for i := 0; i < len(k.jobs); i++ {
		j := &k.jobs[i]
		if j.phase != workerHandling || r.w.Now < j.endsAt {
			continue
		}
		switch {
		case j.poison:
			r.w.Coverage.Reach("sim.poisoned")
			r.crash(clock.Duration(r.rand.Range(0, int64(r.spec.Span("down")))))
			return true
		case j.disconnected:
			k.jobs = slices.Delete(k.jobs, i, i+1)
			i--
		default:
			j.phase = workerSettling
			r.settle(&j.rawDelivery, checker.Ack, j.OwnershipEpoch, 0, rawRequest{working: j.DeliveryID})
		}
	}
	return false
}

func (k *workerRole) startHandlers(r *rawClient) {
	for len(k.waiting) > 0 && k.mayStart(r) {
		j := workerJob{rawDelivery: k.waiting[0], phase: workerHandling}
		k.waiting = k.waiting[1:]
		if j.Attempt > 1 {
			j.phase = workerMarking
			r.sendWorking(&j.rawDelivery, rawRequest{working: j.DeliveryID, alsoCode: wire.CodeUnknownDelivery})
		} else {
			j.endsAt = r.w.Now.Add(k.think(r))
		}
		k.jobs = append(k.jobs, j)
	}
}

// think draws how long a handler takes.
func (k *workerRole) think(r *rawClient) clock.Duration {
	longest := r.spec.Int("think")
	return clock.Duration(r.rand.Range(longest/2, longest))
}

// mayStart reports whether the handler of the first waiting delivery may start.
func (k *workerRole) mayStart(r *rawClient) bool {
	if k.waiting[0].suspect() && len(k.jobs) > 0 {
		return false
	}
	busy := int64(0)
	for i := range k.jobs {
		if k.jobs[i].suspect() {
			return false
		}
		if k.jobs[i].phase != workerSettling {
			busy++
		}
	}
	return busy < r.spec.Int("handlers")
}

func (k *workerRole) nextAct(r *rawClient, soon clock.Instant) clock.Instant {
	at := r.w.Now.Add(100 * clock.Millisecond)
	for i := range k.jobs {
		if j := &k.jobs[i]; j.phase == workerHandling {
			at = min(at, j.endsAt)
		}
	}
	return max(soon, at)
}

func (k *workerRole) onMsg(_ *rawClient, d *rawDelivery) { k.waiting = append(k.waiting, *d) }

func (k *workerRole) onAnswer(r *rawClient, q *rawRequest, _ []byte, code wire.Code) {
	if q.working == 0 {
		if q.renews != 0 && code != wire.CodeOK { // the client has lost a delivery that waits
			k.dropWaiting(r, func(d *rawDelivery) bool { return d.DeliveryID == q.renews })
		}
		return
	}
	i := slices.IndexFunc(k.jobs, func(j workerJob) bool { return j.DeliveryID == q.working })
	if i < 0 {
		return
	}
	j := &k.jobs[i]
	if j.phase == workerMarking && code == wire.CodeOK {
		j.phase, j.endsAt = workerHandling, r.w.Now.Add(k.think(r))
		if j.suspect() {
			r.w.Coverage.Reach("sim.suspect_alone")
		}
		return
	}
	r.oweCredit(&j.rawDelivery)
	k.jobs = slices.Delete(k.jobs, i, i+1)
}

// renew renews leases well before they end.
func (k *workerRole) renew(r *rawClient) {
	if r.w.Now < k.renewAt {
		return
	}
	k.renewAt = r.w.Now.Add(r.w.Plan.Span("lease") / 5)
	for i := range k.waiting {
		r.sendProgress(&k.waiting[i], rawRequest{alsoCode: wire.CodeUnknownDelivery})
	}
	for i := range k.jobs {
		if j := &k.jobs[i]; j.phase == workerHandling && !j.disconnected {
			r.sendProgress(&j.rawDelivery, rawRequest{alsoCode: wire.CodeUnknownDelivery})
		}
	}
}

// dropWaiting forgets waiting deliveries and gives their credit back.
func (k *workerRole) dropWaiting(r *rawClient, drop func(*rawDelivery) bool) {
	k.waiting = slices.DeleteFunc(k.waiting, func(d rawDelivery) bool {
		if !drop(&d) {
			return false
		}
		r.oweCredit(&d)
		return true
	})
}

func (k *workerRole) onRevoked(r *rawClient, partition uint16, _ bool) {
	k.dropWaiting(r, func(d *rawDelivery) bool { return d.Partition == partition })
}

// onClosed keeps the handlers that run.
func (k *workerRole) onClosed() {
	k.waiting = nil
	k.jobs = slices.DeleteFunc(k.jobs, func(j workerJob) bool { return j.phase != workerHandling })
	for i := range k.jobs {
		k.jobs[i].disconnected = true
	}
}

func (k *workerRole) onCrash()                       { *k = workerRole{} }
func (k *workerRole) onStart(bool)                   {}
func (k *workerRole) onJoined(*rawClient)            {}
func (k *workerRole) assign(*rawClient, *plan.Event) {}
func (k *workerRole) quiesce(*rawClient)             {}
func (k *workerRole) unfinished(*rawClient) string   { return "" }
