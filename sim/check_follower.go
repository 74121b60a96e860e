package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// followerWatch follows topics as the gateway does for server-sent events. Each
// reader fetches new messages, and waits at the leader when there are none. A
// reader must get each retained message once and in order, and must be woken
// when its topic grows. If it is the topic's only reader, it must not be woken
// earlier.
type followerWatch struct {
	blindCheck
	w        *world
	readers  []*topicFollower
	contents map[recordPlace]uint64 // a hash of each message's key and value
}

type topicFollower struct {
	rand  *prng.Rand
	name  string
	id    op.TopicID
	until clock.Instant
	next  []uint64 // the next sequence to read, by partition

	// These fields describe the reader's pending query.
	query  uint64 // its id, or 0 if there is none
	node   *simNode
	waits  bool
	grewAt clock.Instant // when the topic grew during the wait, by the node's clock; 0 if it has not
}

// wokenWithin is how soon a reader must be woken after its topic has grown. It
// is the interval of the leader's sweep, which finds messages that were not
// added by a publish.
const wokenWithin = 200 * clock.Millisecond

func (c *followerWatch) begin(e *plan.Event) {
	w, index := c.w, int(e.Int("topic"))
	if !w.Ready || index >= len(w.Plan.Topics) {
		return
	}
	t := w.Plan.Topics[index]
	r := &topicFollower{rand: prng.New(e.Seed), name: t.Name, id: op.TopicID(w.TopicIDs[index]), until: w.Now.Add(e.Span("for"))}
	if e.On("twin") {
		r.name, r.id = t.Name+".dlq", r.id.Twin()
	}
	r.next = slices.Repeat([]uint64{1}, t.Partitions)
	c.readers = append(c.readers, r)
	c.ask(r, false)
}

// ask sends the reader's next query. It waits for the topic to grow if waits is
// set, and otherwise reads the next messages.
func (c *followerWatch) ask(r *topicFollower, waits bool) {
	w, n := c.w, c.w.leader
	r.query = 0
	if w.Quiesced || w.Now >= r.until {
		return
	}
	if !n.serving() {
		w.After(changeRetry, func() { c.ask(r, waits) })
		return
	}
	q := query.New(inspect.ReadTail{Topic: r.name, From: slices.Clone(r.next), Max: 1 + r.rand.Intn(500)})
	if waits {
		q = query.New(operator.AwaitTopic{Topic: r.name, From: slices.Clone(r.next)})
	}
	r.query, r.node, r.waits, r.grewAt = n.query(q), n, waits, 0
}

// started resends the queries that were lost when the node's previous process
// ended.
func (c *followerWatch) started(n *simNode) {
	for _, r := range c.readers {
		if r.query != 0 && r.node == n {
			c.ask(r, false)
		}
	}
}

func (c *followerWatch) opApplied(_ *simNode, _ *op.Header, o *op.Op, res *machine.Result) {
	if a := &res.Append; a.Present && c.w.IsPlanned(a.Topic) {
		c.contents[recordPlace{a.Topic, a.Partition, a.Sequence}] = stage.Identity(o.Key, o.Value)
	}
}

// isAtEnd reports whether the reader has read every message of its topic that
// its node has.
func (r *topicFollower) isAtEnd() bool {
	for p, next := range r.next {
		if uint64(r.node.process.Machine().View().LastSeq(r.id, op.PartitionID(p)))+1 != next {
			return false
		}
	}
	return true
}

func (c *followerWatch) judges(check string) bool {
	return !c.w.Waived(PropertyFollower, check, c.w.model.ifRolledBack(), c.w.model.IfLoss())
}

func (c *followerWatch) answered(n *simNode, a *query.Reply) {
	i := slices.IndexFunc(c.readers, func(r *topicFollower) bool { return r.query == a.ID })
	if i < 0 {
		return
	}
	r, pause, page := c.readers[i], changeRetry, query.AnswerOf[inspect.Tail](a)
	switch isServed := a.Code == wire.CodeOK && n.serving() && !n.late.stop.begun; {
	case r.waits && isServed:
		c.w.Coverage.Reach("sim.follower_woken")
		pause = 0
		// The readers of one topic share a wait, which wakes them all.
		shares := slices.ContainsFunc(c.readers, func(other *topicFollower) bool { return other != r && other.id == r.id })
		hasServedAllTurn := n.wasLeading && n.epochStarted == 0
		if !shares && hasServedAllTurn && c.judges("a reader is not woken in vain") && r.isAtEnd() {
			c.w.Fail(PropertyFollower, "a reader of %s is woken at %v, and the topic has not grown", r.name, r.next)
		}
	case !r.waits && a.Code == wire.CodeOK:
		pause = clock.Duration(r.rand.Range(0, int64(40*clock.Millisecond)))
		if c.judges("a reader gets each message") {
			c.checkPage(r, &page)
		}
		r.next = page.Next
	}
	waits := !r.waits && a.Code == wire.CodeOK && len(page.Records) == 0
	r.query = 0
	c.w.After(pause, func() { c.ask(r, waits) })
}

func (c *followerWatch) checkPage(r *topicFollower, a *inspect.Tail) {
	v, next := r.node.process.Machine().View(), slices.Clone(r.next)
	skipTo := func(p uint16, seq uint64) {
		if seq < next[p] || uint64(v.Retention().NextKept(r.id, op.PartitionID(p), op.Sequence(next[p]))) < seq {
			c.w.Fail(PropertyFollower, "a reader of %s partition %d goes from %d to %d", r.name, p, next[p], seq)
		}
	}
	for i := range a.Records {
		rec, p := &a.Records[i], a.Partitions[i]
		skipTo(p, uint64(rec.Sequence))
		next[p] = uint64(rec.Sequence) + 1
		if stage.Identity(rec.Key, rec.Value) != c.contents[recordPlace{r.id, op.PartitionID(p), rec.Sequence}] {
			c.w.Fail(PropertyFollower, "a reader of %s partition %d gets other content at %d than the log has", r.name, p, rec.Sequence)
		}
	}
	for p, seq := range a.Next {
		skipTo(uint16(p), seq)
	}
}

func (c *followerWatch) afterTurn(n *simNode) {
	for _, r := range c.readers {
		if r.query == 0 || !r.waits || r.node != n || n.late.unfinished || len(n.queries) > 0 || r.isAtEnd() {
			continue
		}
		if r.grewAt == 0 {
			r.grewAt = n.late.mono
		}
		if c.judges("a reader is woken") && n.late.mono.Sub(r.grewAt) > wokenWithin {
			c.w.Fail(PropertyFollower, "a reader of %s still waits at %v, %d ms after the topic has grown", r.name, r.next, n.late.mono.Sub(r.grewAt).Millis())
		}
	}
}
