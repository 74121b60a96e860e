package node

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// queriesMax bounds the queries that wait for an answer. One more is refused.
const queriesMax = 256

// After a turn in which queries have used up their budget, they rest if clients
// are busy. Otherwise each turn of a publish would have a piece of a scrape.
const (
	restPerEntry = clock.Microsecond / 2 // several times what a visit takes
	busyFor      = clock.Millisecond     // after an event of a connection
	hurryAfter   = 2 * clock.Second      // no rest then: the admin port waits 5 s
)

// queries are those not answered yet.
type queries struct {
	waiting    []waitingQuery // those that were put off come first
	others     []waitingQuery // memory for answerQueries
	lastChange uint64         // id of the change that was begun last
	busyUntil  clock.Instant
	restUntil  clock.Instant
	read       bool            // a read has ended since the queries were looked at
	lender     *catchup.Lender // nil until the first backup
	readIndex  readIndex
}

// waitingQuery is a query without an answer. It is looked at when something has
// happened and the turn has the budget, and at wait.Next at the latest.
type waitingQuery struct {
	inspect.Query
	wait   inspect.Wait
	change *change // nil for a question, and for a change that was not begun
	putOff bool    // it may be able to go on, and was not looked at
	round  uint64  // of readIndex, which it waits for; 0: none yet

	handingOver bool      // QueryTransfer has begun a handover
	goal        op.Number // QueryBackupBegin waits for a checkpoint with this entry
}

// isFree reports whether a look at the query takes no work.
func (q *waitingQuery) isFree() bool {
	return q.Kind == inspect.QueryBroker || q.Kind == inspect.QueryTransfer || q.change != nil && q.change.ended
}

// isQuestion reports whether the inspector answers the query.
func (q *waitingQuery) isQuestion() bool {
	return q.Kind < inspect.QueryGroupReset || q.Kind == inspect.QueryMessage
}

// addQuery queues a query. It is answered in this turn if that is possible.
func (n *Node) addQuery(q inspect.Query) {
	if len(n.queries.waiting) >= queriesMax {
		n.out.Answers = append(n.out.Answers, inspect.Answer{ID: q.ID, Code: wire.CodeBackpressure, Message: "too many requests to the admin port are waiting for an answer: try again"})
		return
	}
	n.queries.waiting = append(n.queries.waiting, waitingQuery{Query: q, wait: inspect.Wait{Since: n.now.Mono}})
}

// cancelQuery drops a query whose caller has gone, and answers it with a
// refusal: that tells the driver that nothing is built for it any more. A
// change that was begun continues, because its ops may be in the log.
func (n *Node) cancelQuery(id uint64) {
	i := slices.IndexFunc(n.queries.waiting, func(q waitingQuery) bool { return q.ID == id })
	if i < 0 {
		return // it was answered before
	}
	if n.queries.waiting[i].change == nil {
		n.queries.waiting = slices.Delete(n.queries.waiting, i, i+1)
	}
	a := inspect.Answer{ID: id}
	a.Refuse(wire.CodeInternal, "no client waits for the answer")
	n.out.Answers = append(n.out.Answers, a)
}

// deadline returns when the first waiting query is to be looked at again though
// nothing happened.
func (q *queries) deadline() clock.Instant {
	d := q.lender.Deadline()
	for i := range q.waiting {
		d = min(d, q.waiting[i].wait.Next)
	}
	return d
}

// answerQueries answers the queries that can be answered in this turn. Those
// that it has no budget for come first in the next one. A question that waits
// for a read is looked at only after an input or a read. Otherwise two of them
// that take several turns each would keep each other awake.
func (n *Node) answerQueries(inputs bool) {
	qs, now := &n.queries, n.now.Mono
	qs.lender.Tick(now, n.store)
	news := inputs || qs.read
	if qs.read = false; len(qs.waiting) == 0 {
		return
	}
	first, others, before := qs.waiting[:0], qs.others[:0], n.work.Turn().Entries
	for i := range qs.waiting {
		q := &qs.waiting[i]
		due := q.putOff || news || q.change != nil || q.wait.Next <= now
		if !due && q.isQuestion() || !q.isFree() && (now < qs.restUntil || n.work.Full(work.Queries)) {
			if q.putOff = due; q.putOff {
				q.wait.Next = max(now, qs.restUntil)
				first = append(first, *q)
			} else {
				others = append(others, *q)
			}
			continue
		}
		n.work.Step(work.Queries, stepQuery)
		q.wait.Next, q.putOff = clock.Never, false
		if a := (inspect.Answer{ID: q.ID}); n.answer(q, &a) {
			n.out.Answers = append(n.out.Answers, a)
		} else {
			others = append(others, *q)
		}
	}
	clear(qs.waiting[len(first):])
	qs.waiting, qs.others = append(first, others...), others
	clear(others)
	qs.readIndex.ask(n)
	if n.work.Full(work.Queries) && now < qs.busyUntil && !qs.hurry(now) {
		qs.restUntil = now.Add(restPerEntry * clock.Duration(n.work.Turn().Entries-before))
	}
}

// hurry reports whether a query has waited for too long to rest.
func (q *queries) hurry(now clock.Instant) bool {
	for i := range q.waiting {
		if now.Sub(q.waiting[i].wait.Since) >= hurryAfter {
			return true
		}
	}
	return false
}

// answer answers q into a. It returns false when q has to wait.
func (n *Node) answer(q *waitingQuery, a *inspect.Answer) bool {
	if !n.queries.readIndex.admit(n, q, a) {
		return a.Code != wire.CodeOK
	}
	if q.change == nil && !q.Permitted(n.view) {
		a.Refuse(wire.CodeNotPermitted, "")
		if n.phase != phaseServing { // it may not know the group yet
			a.Refuse(source{n}.NotServing())
		}
		return true
	}
	if q.Kind == inspect.QueryTransfer {
		return n.answerTransfer(q, a)
	}
	if q.Kind >= inspect.QueryBackupBegin && q.Kind <= inspect.QueryBackupEnd {
		return backups{n}.answer(q, a)
	}
	if !q.Kind.IsChange() {
		return n.inspector.Answer(&q.Query, &q.wait, a)
	}
	if q.change == nil && n.phase != phaseServing {
		a.Refuse(source{n}.NotServing())
		return true
	}
	return n.executeChange(q, a)
}
