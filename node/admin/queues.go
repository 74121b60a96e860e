package admin

import (
	"fmt"
	"maps"
	"math"
	"net/http"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

func queueBody(t *inspect.TopicInfo) api.Queue {
	return api.Queue{
		Name: t.Name, TopicID: t.ID, Kind: topicKind(t.Queue), Order: orderName(t.ByKey), Partitions: t.Partitions,
		DeadLetterTopic: t.DeadLetterTopic, DeadLetters: t.DeadLetters, Backlog: api.Backlog(t.Counts), Receives: t.Receives,
		Paused: t.Paused, Held: string(t.HeldBy), Runnable: t.Runnable, Attributes: maps.Collect(t.Attributes.All()),
	}
}

// describedQueue returns the body for an answer about one queue.
func describedQueue(a *inspect.Answer) api.Queue {
	body := queueBody(&a.Topics[0])
	body.Settings = settingBodies(a.Settings)
	body.FormatVersion = a.Topics[0].FormatVersion
	body.Priorities = priorityBodies(a.Priorities)
	return body
}

func (h *handler) queue(w http.ResponseWriter, r *http.Request) {
	if a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryQueue, Topic: pathName(r)}); ok {
		reply(w, http.StatusOK, describedQueue(&a))
	}
}

func (h *handler) queues(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	q := inspect.Query{Kind: inspect.QueryQueues, Max: int(p.number("max", inspect.QueuesMax, 1, inspect.QueuesMax))}
	q.Queues = &inspect.QueueFilter{Prefix: p.Get("prefix"), DeadLetterTopic: p.Get("dead_letter_topic"), After: p.Get("after")}
	if p.failure != nil {
		p.failure.reply(w)
		return
	}
	a, ok := h.queryOrReply(w, r, q)
	if !ok {
		return
	}
	body := api.Queues{Items: []api.Queue{}, Next: a.NextName}
	for i := range a.Topics {
		body.Items = append(body.Items, queueBody(&a.Topics[i]))
	}
	reply(w, http.StatusOK, body)
}

// queueRedrive sends queries
// until the limit is reached, or until all messages that existed at its start
// are handled.
func (h *handler) queueRedrive(w http.ResponseWriter, r *http.Request) {
	v, f := strictQuery(r)
	p := &params{Values: v, failure: f}
	q := inspect.Query{Kind: inspect.QueryMove, Topic: pathName(r), Letters: inspect.Letters{To: p.Get("to")}}
	q.From, q.Until = p.sequences("from"), p.sequences("until")
	limit := p.number("limit", math.MaxUint64, 1, math.MaxUint64)

	var sum api.Moved
	for f = p.failure; f == nil; {
		var a inspect.Answer
		q.Max = int(min(limit-sum.Moved, redriveStep))
		a, f = h.query(r.Context(), q, changeTimeout)
		sum.Moved += a.Redriven
		sum.Skipped += a.Skipped
		noteLostNames(&a, &sum.Warning)
		if f == nil && (a.Done || sum.Moved == limit) {
			sum.Done = a.Done
			sum.Next = uint64s(a.Next)
			sum.Until = uint64s(a.Until)
			reply(w, http.StatusOK, sum)
			return
		}
		q.From = a.Next
		q.Until = a.Until
	}
	if sum.Moved > 0 {
		f.Partial = true
		f.Message += fmt.Sprintf("; %d were moved before that: repeat the redrive for the rest", sum.Moved)
	}
	f.reply(w)
}
