package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Plan decides which jobs of a shared group start next, in a log of format 5.
// The leader uses one for each dispatch batch: Begin, and then Next and Take in
// turn. It changes no replicated state, and is valid until the next Apply.
//
// Its time depends on the jobs that it yields, and not on the backlog.
type Plan struct {
	planning
	room       int             // starts that a pause and max_running allow
	bucket     bucket          // of the group, less the starts so far
	partitions []partitionPlan // those that may have a job
	byRank     container.Heap[*partitionPlan]
	chosen     choice
	acks       []expectedAck // for the next Begin
}

// planning is what the partitions of a Plan share.
type planning struct {
	group   *sharedGroup
	policy  *policy
	now     op.LogMillis
	wake    op.LogMillis
	clock   uint64    // goes on from sharedGroup.clock
	spent   costClock // goes on from sharedGroup.spent
	keyless share     // the jobs without a key are one key, in whatever partition
	visits  []*visit
	used    int // of visits

	roomToStart int // first leases that max_started allows, in all partitions

	onlyFree bool // the group waits for its bucket, so only free wakes start
}

// choice is a job, and where the Plan has found it.
type choice struct {
	in   *partitionPlan
	from *visit
	job  candidate
	cost uint32
}

// PlannedJob is a job that a Plan yields.
type PlannedJob struct {
	Partition op.PartitionID
	Sequence  op.Sequence
	// Unreached says that the group has yet to move past the job. It may turn
	// out to be delayed.
	Unreached bool
}

// expectedAck is an ack that is applied before the batch of a Plan.
type expectedAck struct {
	JobPlace
	delivery op.DeliveryID
}

// ExpectAck tells the next Begin of an ack that is proposed and not applied.
// Its job then holds up neither its key nor a limit on running jobs.
func (p *Plan) ExpectAck(job JobPlace, delivery op.DeliveryID) {
	p.acks = append(p.acks, expectedAck{job, delivery})
}

// takeAcks returns the expected acks that will end a lease, each once and in
// the order of the jobs. It returns none if they cannot change the plan.
func (p *Plan) takeAcks(v View, id op.GroupID) []expectedAck {
	acks := p.acks
	p.acks = acks[:0]
	if !p.policy.keyed && p.policy.maxRunning == 0 {
		return nil
	}
	v.m.work.Visit(len(acks))
	acks = slices.DeleteFunc(acks, func(a expectedAck) bool {
		d, ok := v.Delivery(id, a.Partition, a.Sequence)
		return !ok || d.Delivery != a.delivery || d.State != DeliveryOut
	})
	slices.SortFunc(acks, func(a, b expectedAck) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Sequence, b.Sequence))
	})
	return slices.Compact(acks)
}

// refreshMax bounds the subqueues that one Begin ranks again.
const refreshMax = 1024

// Begin begins a plan for a shared group that exists. If memory is short, a
// partition starts a job for the first time only while it has no other one
// unacked.
//
// It returns false if keys remain to be ranked, because the settings have
// changed or many have come due. The plan is empty then, and the next Begin
// goes on with that work.
func (p *Plan) Begin(v View, id op.GroupID, now op.LogMillis, lacksMemory bool) bool {
	m, g := v.m, v.m.groups.find(id)
	for _, old := range p.visits[:p.used] {
		old.subqueue = nil // it may be removed before the next use
	}
	p.planning = planning{group: g.shared, policy: m.policyOf(g), now: now, wake: never, clock: g.shared.clock, spent: g.shared.spent, visits: p.visits}
	p.partitions, p.byRank = p.partitions[:0], p.byRank[:0]
	p.roomToStart = p.policy.roomToStart(g.shared)
	acks := p.takeAcks(v, id)
	p.room, p.bucket = p.policy.room(g.shared.tally.leases-len(acks)), m.bucketOf(g, limiterOfGroup, 0, now)
	if p.room > 0 {
		p.awaitBucket(1)
	}
	if p.room == 0 {
		return true
	}

	left := refreshMax
	for part := range op.PartitionID(g.partitions) {
		view := v.Queue(id, part)
		if !view.queue().refresh(now, &left) {
			p.room = 0
			return false
		}
		if view.c.next <= view.Last || view.c.count > 0 || view.c.deferred != nil {
			p.partitions = slices.Grow(p.partitions, 1)[:len(p.partitions)+1]
			p.partitions[len(p.partitions)-1].view = view
		}
	}
	for i := range p.partitions {
		p.partitions[i].begin(&p.planning, lacksMemory)
		p.byRank.Push(&p.partitions[i], partitionOrder{})
	}
	if p.policy.keyed && len(acks) > 0 {
		p.countAcks(acks)
	}
	return true
}

// awaitBucket reports whether the group's bucket cannot pay a cost yet. No job
// that costs anything starts then, so that cheap ones cannot starve a dear one.
func (p *Plan) awaitBucket(cost uint32) bool {
	wait := p.bucket.wait(cost)
	if wait == 0 {
		return false
	}
	p.wakeAt(p.now + wait)
	p.onlyFree = true
	if p.group.tally.free == 0 {
		p.room = 0
	}
	for i := range p.partitions {
		p.partitions[i].rewind()
	}
	return true
}

// countAcks ends the leases of jobs in their visits. That lowers ranks, so the
// visits are offered again, and it must come before the first Next.
func (p *Plan) countAcks(acks []expectedAck) {
	for _, a := range acks {
		p.partition(a.Partition).countAck(a.Sequence)
	}
	for i := range p.partitions {
		if in := &p.partitions[i]; in.keylessVisit != nil {
			in.offer(in.keylessVisit)
		}
	}
}

// partition returns the plan of a partition, or nil if that has no job.
func (p *Plan) partition(part op.PartitionID) *partitionPlan {
	at, ok := slices.BinarySearchFunc(p.partitions, part, func(in partitionPlan, part op.PartitionID) int { return cmp.Compare(in.view.part, part) })
	if !ok {
		return nil
	}
	return &p.partitions[at]
}

// Next returns the job that starts next:
//
//  1. None while the group is paused, or at one of its limits. Its rate does
//     not hold back a free wake, and max_started holds back only the jobs that
//     were never delivered.
//  2. Otherwise one of the highest priority that has a job that may start.
//  3. With fair, one of the key with the fewest running jobs, and among those
//     of the key that was served longest ago. With fair_by_cost too, one of
//     the key that has spent least (see costClock).
//  4. Within that, new jobs take turns with those that have come due.
//
// The same job comes again until Take, Pass or Hold is called, or Afford fails.
func (p *Plan) Next() (PlannedJob, bool) {
	if p.room == 0 { // 1
		return PlannedJob{}, false
	}
	in, from := p.lowestRank() // 2 and 3: a rank is priority, running, served
	if in == nil {
		return PlannedJob{}, false
	}
	return p.choose(in, from, in.takeTurns(from)), true // 4
}

// lowestRank returns the subqueue that has the lowest rank, and its partition.
// Between equals, partitions take turns.
func (p *Plan) lowestRank() (*partitionPlan, *visit) {
	for len(p.byRank) > 0 {
		in := p.byRank[0]
		switch rank, from := in.best(); {
		case from == nil:
			p.byRank.Remove(0, partitionOrder{})
		case rank != in.rank || in.moved:
			in.rank, in.moved = rank, false
			p.byRank.Fix(0, partitionOrder{})
			if p.byRank[0] == in {
				return in, from
			}
		default:
			return in, from
		}
	}
	return nil, nil
}

func (p *Plan) choose(in *partitionPlan, from *visit, job candidate) PlannedJob {
	p.chosen = choice{in, from, job, 1}
	if job.free {
		p.chosen.cost = 0
	}
	return PlannedJob{in.view.part, job.seq, job.seq >= in.view.c.next}
}

// Afford reports whether the rates can pay for the job that was returned last,
// given its op.Step.Price. If they cannot, the plan goes on without it and the
// jobs that must wait behind it, but at most until it expires. expiresIn is 0
// if it does not.
func (p *Plan) Afford(price uint32, expiresIn op.LogMillis) bool {
	if price == 0 { // a plan yields no job unless a cost of 1 can be paid
		return true
	}
	c := &p.chosen
	charged := c.in.queue.nextCharge(c.job.seq, joboption.Price(price))
	c.cost = charged.cost
	job := awaitedJob{c.job.seq, charged.required(), c.in.view.part, never}
	if expiresIn > 0 {
		job.until = p.now + expiresIn
	}
	if b := &c.from.share.budget; b.wait(job.cost) > 0 {
		b.saver, b.goal = c.from.subqueue, c.job
		c.in.await(c.from.subqueue, job)
		c.in.evaluate(c.from)
		return false
	}
	if p.awaitBucket(job.cost) {
		p.group.awaited = job
		p.wakeAt(job.until)
		return false
	}
	return true
}

// Take starts the job that was returned last. Without Afford it counts as one
// that has no cost of its own.
func (p *Plan) Take() {
	p.clock++
	if p.policy.fairByCost {
		p.spent.countStart(&p.chosen.from.share.spent, p.chosen.cost)
	}
	p.chosen.from.share.budget.take(p.chosen.cost)
	p.chosen.in.take(p.chosen.from, &p.chosen.job)
	p.pay(p.chosen.cost)
	if p.chosen.job.isFirst() {
		p.countFirst()
	}
}

// countFirst counts the first lease of a job against max_started. At the limit,
// all partitions go on with only the jobs that have started before.
func (p *Plan) countFirst() {
	p.roomToStart--
	if p.roomToStart > 0 {
		return
	}
	for i := range p.partitions {
		p.partitions[i].firsts = 0
		p.partitions[i].rewind()
	}
}

// pay counts a start against the group's limits.
func (p *Plan) pay(cost uint32) {
	p.room--
	if cost > 0 && p.bucket.limits() {
		p.group.awaited = awaitedJob{}
		p.bucket.take(cost)
		p.awaitBucket(1)
	}
}

// NextOfKey may follow Take. With order=key it returns the next job of the same
// key, if the receive that has got the last one may have it too.
func (p *Plan) NextOfKey() (PlannedJob, bool) {
	in, from := p.chosen.in, p.chosen.from
	if !from.subqueue.ordered || min(p.room, in.room, from.share.room) == 0 {
		return PlannedJob{}, false
	}
	in.evaluate(from)
	for _, job := range from.best {
		if job.seq > p.chosen.job.seq {
			return p.choose(in, from, job), true
		}
	}
	return PlannedJob{}, false
}

// Pass goes on without the job that Next returned last, because a step of the
// batch defers or skips it.
func (p *Plan) Pass() { p.chosen.in.pass(p.chosen.from, &p.chosen.job) }

// Hold goes on without the job that Next returned last, which cannot start now,
// and without those that must not overtake it.
func (p *Plan) Hold() { p.chosen.in.hold(p.chosen.from, &p.chosen.job) }

// HoldRetries is Hold for a job that waits for its next attempt, and for as
// many such jobs of its partition as can be left out in one step.
func (p *Plan) HoldRetries() {
	in, from := p.chosen.in, p.chosen.from
	from.at[sectionDelivered] = keyValue{Key: math.MaxUint64}
	from.at[sectionFree] = keyValue{Key: math.MaxUint64}
	from.closed = from.subqueue.ordered
	in.evaluate(from)
	if !p.policy.fair { // with fair, the keys with new jobs are in this set too
		in.unvisited[kindDue] = keyValue{}
	}
}

// HoldPartition is Hold for all jobs of that job's partition.
func (p *Plan) HoldPartition() { p.chosen.in.room = 0 }

// IsHeld reports whether rule 1 lets no further job start.
func (p *Plan) IsHeld() bool { return p.room == 0 }

// TakesNew reports whether a job of a partition could have its first start, if
// its key allowed that.
func (p *Plan) TakesNew(part op.PartitionID) bool {
	in := p.partition(part)
	return in != nil && !p.onlyFree && min(p.room, in.room, in.firsts) > 0
}

// TakePending may follow once Next has returned none. It starts a job whose
// publish is not applied yet, behind so many such jobs of its partition, or
// returns false. alone says that no other publish to the topic is pending: only
// then is it certain which key the job has.
func (p *Plan) TakePending(view *QueueView, before int, key op.KeyHash, alone bool) bool {
	in, room := p.partition(view.part), roomUnder(p.policy.maxUnsettled, 0)
	if in != nil {
		room = min(in.room, in.firsts)
	}
	isNext := in == nil || in.unreached > view.Last
	if p.policy.keyed {
		s := view.l.subqueues.find(keyIDOf(cmp.Or(key, op.NoKey)))
		mustSave := key == 0 && p.keyless.budget.saver != nil
		isNext = alone && !mustSave && !view.LacksIndex() && (s == nil || s.waiting() == 0 && !s.ordered)
	}
	if !isNext || p.room == 0 || p.roomToStart == 0 || p.onlyFree || before >= room {
		return false
	}
	p.pay(1)
	p.countFirst()
	return true
}

// Wake returns the log time at which a job may be able to start that could not
// so far, without any op. It is complete once Next has returned none.
func (p *Plan) Wake() (at op.LogMillis, ok bool) { return p.wake, p.wake != never }

// wakeAt notes a time for Wake. 0 is none.
func (p *planning) wakeAt(t op.LogMillis) {
	if t != 0 {
		p.wake = min(p.wake, t)
	}
}

// partitionOrder orders partitions by rank, and then the one that was served
// longest ago first.
type partitionOrder struct{}

func (partitionOrder) Moved(**partitionPlan, int) {}

func (partitionOrder) Before(a, b **partitionPlan) bool {
	return (*a).rank < (*b).rank || (*a).rank == (*b).rank && (*a).served < (*b).served
}

// partitionPlan is a Plan in one partition. It merges the ranked subqueues,
// which it leaves as they are, with those that it has visited.
//
// A start only ever raises ranks. So the rank in a heap is a lower bound, and
// is corrected when it comes to the top.
type partitionPlan struct {
	*planning
	view  QueueView
	queue queue

	keylessVisit *visit // or nil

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
	room    int // starts that its limit on running jobs allows
	budget  budget
	running int
	served  uint64
	spent   costShare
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
	spent    bool // best has started, so its priority is only a bound for the next job's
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
	if s := q.subqueues.special[keyNone]; s != nil && p.policy.fair {
		// With fair, only the jobs without a key tie between partitions. The
		// starts of other keys must not use up their turns.
		in.served = s.served
	}
	if p.policy.keyed && q.lacksRunningKeys() {
		return
	}

	// Unless it is set, max_unsettled leaves out jobs that wait for a retry.
	unacked := q.unacked()
	in.room = roomUnder(wire.MaxUnsettled, q.inFlight.Len())
	in.firsts = min(roomUnder(p.policy.maxUnsettled, unacked), roomUnder(int(q.m.entriesMax(q.g)), int(q.c.count)))
	if lacksMemory {
		in.firsts = roomUnder(1, unacked)
	}
	in.firsts = min(in.firsts, p.roomToStart)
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
		in.keylessVisit = in.visit(s)
		in.offer(in.keylessVisit)
	}
	in.rewind()
}

// rewind begins at the first of the ranked subqueues.
func (in *partitionPlan) rewind() {
	for kind := range jobKinds {
		in.unvisited[kind], _ = in.ready(kind).Ceiling(keyValue{})
	}
	if in.firsts == 0 || in.onlyFree {
		in.unvisited[kindNew] = keyValue{}
	}
}

// ready returns the ranked subqueues that may offer a job of a kind.
func (in *partitionPlan) ready(kind jobKind) *pairSet {
	if in.onlyFree {
		return &in.queue.subqueues.ready[readyFree]
	}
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
	if v.share.budget.limits() && v.best == [jobKinds]candidate{} { // its key may have used up its rate in another partition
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
		*v.share = share{room: in.queue.keyRoom(s), running: in.queue.runningOf(s), served: served, spent: *in.queue.costShareOf(s), known: true}
		v.share.budget.bucket = in.queue.m.bucketOf(in.queue.g, limiterOfKeys, s.key, in.now)
	}
	in.evaluate(v)
	return v
}

// countAck counts the end of a lease, as Apply will.
func (in *partitionPlan) countAck(seq op.Sequence) {
	tag, _ := in.queue.tagOf(seq)
	if tag.key < keyNone {
		return
	}
	s, v := in.queue.subqueues.find(tag.key), in.keylessVisit
	if tag.key != keyNone {
		in.visitKey(tag.key)
		v = in.visits[s.visit]
	} else if v == nil { // this partition starts nothing, but the others share the key
		v = in.visit(s)
	}
	v.share.running--
	v.share.room = in.queue.m.roomOfKey(in.queue.g, s.key, v.share.running)
	if first, _ := s.next(sectionDelivered, v.at[sectionDelivered]); s.ordered && op.Sequence(first.Value) == seq {
		v.at[sectionDelivered] = keyValue{first.Key, first.Value + 1}
		in.evaluate(v)
	}
	in.offer(v)
}

// evaluate finds the best jobs of a visit.
func (in *partitionPlan) evaluate(v *visit) {
	if in.firsts == 0 {
		v.at.skipFirsts()
	}
	v.spent = false
	if in.onlyFree {
		free, wake := in.queue.nextFree(v.subqueue, &v.at, in.now)
		v.best = [jobKinds]candidate{kindDue: free}
		in.wakeAt(wake)
		return
	}
	if v.subqueue.hasOnlyRuns() && !v.share.budget.limits() {
		v.best[kindNew] = in.queue.nextQueued(v.subqueue, &v.at)
	} else {
		var wake op.LogMillis
		v.best, wake = in.queue.candidates(v.subqueue, &v.at, &v.share.budget, in.now)
		in.wakeAt(wake)
	}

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
	return ranksOf(&v.best, in.policy.fair, in.policy.turnOf(v.share.running, v.share.served, v.share.spent))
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
		sharesBudget := first.visit == in.keylessVisit && in.keyless.budget.limits()
		if in.firsts == 0 || in.onlyFree || sharesBudget {
			in.evaluate(first.visit) // other starts may have ruled out its best job
		}
		switch rank := in.ranksOf(first.visit)[kind]; rank {
		case first.rank:
			if !first.visit.spent {
				return rank, first.visit
			}
			in.evaluate(first.visit)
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
	if !in.policy.fair || in.keylessVisit == nil || v == in.keylessVisit {
		in.served, in.moved = in.clock, true
	}
	in.dueTurn = in.dueTurn.after(job.priority, job.kind())
	v.dueTurn = v.dueTurn.after(job.priority, job.kind())
	v.share.room--
	v.share.running++
	v.share.served = in.clock

	in.advance(v, job)
	if job.isFirst() {
		if in.firsts--; in.firsts == 0 {
			in.rewind()
		}
	}
	switch {
	case v.subqueue.ordered:
		v.closed = true // but for NextOfKey
	case in.policy.fair && v.subqueue.hasOnlyRuns():
		v.spent = true // among many keys, few get a second turn in one batch
	default:
		in.evaluate(v)
	}
	in.endSaving(v, job)
}

// await notes which job of a subqueue waits for its key's bucket, so that later
// plans neither visit the key nor read the job's record too early.
func (in *partitionPlan) await(s *subqueue, job awaitedJob) {
	s.awaited = job
	if s.key >= keyFirst {
		in.queue.rerank(s, in.now)
	}
}

// endSaving lets a key go on if the plan has moved past the job that it has
// saved up for.
func (in *partitionPlan) endSaving(v *visit, job *candidate) {
	switch {
	case !v.share.budget.savesFor(v.subqueue, job):
	case v == in.keylessVisit:
		// Other partitions have withdrawn their offers. If this one went on
		// alone, they would never get a turn.
		in.wakeAt(in.now + 1)
	default:
		v.share.budget.saver = nil
		in.evaluate(v)
		in.offer(v)
	}
}

func (in *partitionPlan) pass(v *visit, job *candidate) {
	in.advance(v, job)
	in.evaluate(v)
	if v.subqueue.ordered { // its next job may be of the other kind, or of a higher priority
		in.offer(v)
	}
	in.endSaving(v, job)
}

func (in *partitionPlan) hold(v *visit, job *candidate) {
	if v.subqueue.awaited.seq == job.seq { // it now waits for something else
		in.await(v.subqueue, awaitedJob{})
	}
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
	in.endSaving(v, job)
}

// advance moves a visit past a job.
func (in *partitionPlan) advance(v *visit, job *candidate) {
	if job.seq < in.view.c.next {
		v.at.pass(job)
		return
	}
	in.unreached = in.queue.m.skipSettled(in.queue.g, in.queue.part, job.seq+1)
}
