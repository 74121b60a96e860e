package machine

import (
	"cmp"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// partitionPlan is a Plan in one partition. It merges the ranked subqueues,
// which it leaves as they are, with those that it has visited.
//
// A start only ever raises ranks. So the rank in a heap is a lower bound, and
// is corrected when it comes to the top.
type partitionPlan struct {
	*planning
	view  QueueView
	queue queue

	offers    [jobKinds]container.Heap[offer]
	unvisited [jobKinds]keyValue // the first of subqueues.ready that is not in offers; the zero value: none

	unreached op.Sequence // the next job of a plain backlog; 0 if there is none that may start
	room      int         // starts
	firsts    int         // starts of jobs that were never delivered
	dueTurn   turns

	rank   rank
	served uint64
	moved  bool // served has changed since its place in Plan.byRank was found
}

// share is how much of the workers a key has, with the starts of the Plan.
type share struct {
	room    int // starts that the limits per key allow
	running int
	served  uint64
	known   bool
}

// visit is a subqueue as a Plan has left it.
type visit struct {
	subqueue *subqueue
	share    *share // own, or planning.keyless
	own      share
	at       position
	best     [jobKinds]candidate
	dueTurn  turns
	closed   bool // it offers no more
}

// offer is a visit in the order of its rank.
type offer struct {
	rank  rank
	visit *visit
}

type offerOrder struct{}

func (offerOrder) Moved(*offer, int)       {}
func (offerOrder) Before(a, b *offer) bool { return a.rank < b.rank }

// noJobs stands for the subqueue of a plain queue that has had no start.
var noJobs subqueue

// begin needs view. It keeps the memory of an earlier use.
func (in *partitionPlan) begin(p *planning, lacksMemory bool) {
	*in = partitionPlan{planning: p, view: in.view, offers: [jobKinds]container.Heap[offer]{in.offers[0][:0], in.offers[1][:0]}}
	in.queue = in.view.queue()
	q := &in.queue
	in.dueTurn, in.served = q.dueTurn, q.served
	if p.policy.keyed && q.lacksRunningKeys() {
		return
	}

	// Unless it is set, max_unsettled leaves out jobs that wait for a retry.
	unacked := int(q.c.count)
	in.room = roomUnder(wire.MaxUnsettled, q.inFlight.Len())
	in.firsts = min(roomUnder(p.policy.maxUnsettled, unacked), roomUnder(int(q.m.entriesMax(q.g)), unacked))
	if lacksMemory {
		in.firsts = roomUnder(1, unacked)
	}
	if !p.policy.keyed && q.c.next > in.view.prioritized() {
		in.unreached = q.c.next
	}
	if t := &q.subqueues.timers; t.Len() > 0 {
		p.wakeAt(q.m.logTimeOfDelay(delayTime(t.First().Key)))
	}
	in.seed()
}

// seed makes the first offers.
func (in *partitionPlan) seed() {
	q := &in.queue
	if !in.policy.keyed {
		in.offer(in.visit(cmp.Or(q.subqueues.special[keyIgnored], &noJobs)))
	}
	if s := q.subqueues.special[keyNone]; s != nil {
		in.offer(in.visit(s))
	}
	in.rewind()
}

// rewind begins at the first of the ranked subqueues.
func (in *partitionPlan) rewind() {
	for kind := range jobKinds {
		in.unvisited[kind], _ = in.ready(kind).Ceiling(keyValue{})
	}
	if in.firsts == 0 {
		in.unvisited[kindNew] = keyValue{}
	}
}

// ready returns the ranked subqueues that may offer a job of a kind.
func (in *partitionPlan) ready(kind jobKind) *pairSet {
	if in.firsts == 0 {
		return &in.queue.subqueues.ready[readyRetries]
	}
	return &in.queue.subqueues.ready[kind]
}

// visitKey offers the subqueue of a key, unless it is visited already.
func (in *partitionPlan) visitKey(key keyID) {
	s := in.queue.subqueues.byKey[key]
	if int(s.visit) < in.used && in.visits[s.visit].subqueue == s {
		return
	}
	s.visit = uint32(in.used)
	v := in.visit(s)
	if v.share.room == 0 { // its key has used up its rate in another partition
		in.queue.rerank(s, in.now)
	}
	in.offer(v)
}

func (in *partitionPlan) visit(s *subqueue) *visit {
	in.queue.m.work.Visit(1)
	if in.used == len(in.visits) {
		in.visits = append(in.visits, &visit{})
	}
	v := in.visits[in.used]
	in.used++
	*v = visit{subqueue: s, dueTurn: s.dueTurn}
	v.share = &v.own
	served := s.served
	if s.key == keyNone {
		v.share, served = &in.keyless, in.queue.g.shared.keylessServed
	}
	if !v.share.known {
		room, next := in.queue.keyRoom(s, in.now)
		in.wakeAt(next)
		*v.share = share{room, in.queue.runningOf(s), served, true}
	}
	in.evaluate(v)
	return v
}

// evaluate finds the best jobs of a visit.
func (in *partitionPlan) evaluate(v *visit) {
	if in.firsts == 0 {
		v.at.skipFirsts()
	}
	var wake op.LogMillis
	v.best, wake = in.queue.candidates(v.subqueue, &v.at, in.now)
	in.wakeAt(wake)

	// A plain backlog continues the new jobs of the normal priority.
	hasBacklog := v.subqueue.key == keyIgnored && in.firsts > 0 && in.unreached != 0 && in.unreached <= in.view.Last
	if indexed := &v.best[kindNew]; hasBacklog && (indexed.seq == 0 || indexed.priority < wire.PriorityNormal) {
		*indexed = candidate{seq: in.unreached, section: sectionQueued, age: uint64(in.unreached)}
	}
}

func (in *partitionPlan) ranksOf(v *visit) [jobKinds]rank {
	if v.closed || v.share.room == 0 {
		return [jobKinds]rank{}
	}
	return ranksOf(&v.best, in.policy.fair, v.share.running, v.share.served)
}

func (in *partitionPlan) offer(v *visit) {
	for kind, rank := range in.ranksOf(v) {
		if rank != 0 {
			in.offers[kind].Push(offer{rank, v}, offerOrder{})
		}
	}
}

// best returns the subqueue whose turn it is, or nil. The rank is what counts
// between partitions.
func (in *partitionPlan) best() (rank, *visit) {
	if in.room == 0 {
		return 0, nil
	}
	if in.policy.fair {
		return in.bestOf(0)
	}
	// Without fair the turns are those of the partition, and not of each key.
	dueRank, due := in.bestOf(kindDue)
	newRank, fresh := in.bestOf(kindNew)
	switch {
	case due == nil:
	case fresh == nil || dueRank.level() < newRank.level():
		return dueRank.level(), due
	case dueRank.level() == newRank.level() && in.dueTurn.next(due.best[kindDue].priority) == kindDue:
		return dueRank.level(), due
	}
	return newRank.level(), fresh
}

// bestOf returns the offer of a kind that has the lowest rank.
func (in *partitionPlan) bestOf(kind jobKind) (rank, *visit) {
	offers := &in.offers[kind]
	for {
		if next := in.unvisited[kind]; next.Key != 0 && (len(*offers) == 0 || rank(next.Key) < (*offers)[0].rank) {
			in.unvisited[kind], _ = in.ready(kind).Ceiling(keyValue{next.Key, next.Value + 1})
			in.visitKey(keyID(next.Value))
			continue
		}
		if len(*offers) == 0 {
			return 0, nil
		}
		first := &(*offers)[0]
		if in.firsts == 0 {
			in.evaluate(first.visit) // its best job may be a new one
		}
		switch rank := in.ranksOf(first.visit)[kind]; rank {
		case first.rank:
			return rank, first.visit
		case 0:
			offers.Remove(0, offerOrder{})
		default:
			first.rank = rank
			offers.Fix(0, offerOrder{})
		}
	}
}

// takeTurns returns the job of a subqueue that best has returned: that of the
// higher priority, or else that of the kind whose turn it is.
func (in *partitionPlan) takeTurns(v *visit) candidate {
	due, fresh := &v.best[kindDue], &v.best[kindNew]
	switch {
	case due.seq == 0 || fresh.seq != 0 && fresh.priority > due.priority:
		return *fresh
	case fresh.seq == 0 || due.priority > fresh.priority:
		return *due
	case in.policy.fair:
		return v.best[v.dueTurn.next(due.priority)]
	}
	return v.best[in.dueTurn.next(due.priority)]
}

// take counts the start of a job, as Apply will.
func (in *partitionPlan) take(v *visit, job *candidate) {
	in.room--
	in.served, in.moved = in.clock, true
	in.dueTurn = in.dueTurn.after(job.priority, job.kind())
	v.dueTurn = v.dueTurn.after(job.priority, job.kind())
	v.share.room--
	v.share.running++
	v.share.served = in.clock

	in.advance(v, job)
	if job.section != sectionDelivered {
		if in.firsts--; in.firsts == 0 {
			in.rewind()
		}
	}
	if v.subqueue.ordered {
		v.closed = true // but for NextOfKey
	} else {
		in.evaluate(v)
	}
}

func (in *partitionPlan) pass(v *visit, job *candidate) {
	in.advance(v, job)
	in.evaluate(v)
	if v.subqueue.ordered { // its next job may be of the other kind, or of a higher priority
		in.offer(v)
	}
}

func (in *partitionPlan) hold(v *visit, job *candidate) {
	switch {
	case v.subqueue.ordered:
		v.closed = true
		return
	case job.seq >= in.view.c.next: // the cursor cannot leave it out
		in.unreached = 0
	default:
		v.at.pass(job)
	}
	in.evaluate(v)
}

// advance moves a visit past a job.
func (in *partitionPlan) advance(v *visit, job *candidate) {
	if job.seq < in.view.c.next {
		v.at.pass(job)
		return
	}
	in.unreached = in.queue.m.skipSettled(in.queue.g, in.queue.part, job.seq+1)
}
