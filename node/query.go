package node

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// queriesMax bounds the queries that wait for an answer. One more is refused.
const queriesMax = 256

// queries are those not answered yet, in the order of their arrival.
type queries struct {
	waiting    []waitingQuery
	lastChange uint64 // id of the change that was begun last
}

// waitingQuery is a query without an answer. It is looked at in every turn, and
// there is a turn at wait.Next at the latest.
type waitingQuery struct {
	inspect.Query
	wait   inspect.Wait
	change *change // nil for a question, and for a change that was not begun

	handingOver bool // QueryTransfer has begun a handover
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
	d := clock.Never
	for i := range q.waiting {
		d = min(d, q.waiting[i].wait.Next)
	}
	return d
}

// answerQueries answers the queries that can be answered in this turn.
func (n *Node) answerQueries() {
	kept := n.queries.waiting[:0]
	for i := range n.queries.waiting {
		q := &n.queries.waiting[i]
		q.wait.Next = clock.Never
		a := inspect.Answer{ID: q.ID}
		if !n.answer(q, &a) {
			kept = append(kept, *q)
			continue
		}
		n.out.Answers = append(n.out.Answers, a)
	}
	clear(n.queries.waiting[len(kept):])
	n.queries.waiting = kept
}

// answer answers q into a. It returns false when q has to wait.
func (n *Node) answer(q *waitingQuery, a *inspect.Answer) bool {
	if q.Kind == inspect.QueryTransfer {
		return n.answerTransfer(q, a)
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
