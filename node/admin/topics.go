package admin

import (
	"maps"
	"net/http"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The values of Topic.State.
const (
	topicActive             = "active"
	topicDamaged            = "damaged"
	topicDeadLettersDamaged = "dlq_damaged"
)

func topicBody(t *inspect.TopicInfo) Topic {
	body := Topic{Name: t.Name, Partitions: t.Partitions, State: topicActive, CreatedEpoch: t.CreatedEpoch, TopicID: t.ID, LastSeqs: uint64s(t.LastSeqs)}
	body.Kind = topicKind(t.Queue)
	body.Order = orderName(t.ByKey)
	body.DeadLetterTopic = t.DeadLetterTopic
	body.DeadLetters = t.DeadLetters
	if t.Queue {
		body.Backlog = new(api.Backlog(t.Counts))
	}
	if t.Attributes != "" {
		body.Attributes = maps.Collect(t.Attributes.All())
	}
	switch {
	case len(t.Damaged) > 0:
		body.State = topicDamaged
	case len(t.DeadLettersDamaged) > 0:
		body.State = topicDeadLettersDamaged
	case t.Paused:
		body.State = api.StatePaused
	}
	body.Damaged = append(damageBodies(t.Damaged), damageBodies(t.DeadLettersDamaged)...)
	for p, h := range t.Held {
		body.Items = append(body.Items, api.TopicPartition{
			Partition: uint16(p), FirstSeq: Uint64(h.FirstSeq), LastSeq: body.LastSeqs[p], Bytes: h.Bytes,
			Messages: Uint64(h.Messages), HeldBy: holderBody(h),
		})
	}
	return body
}

func holderBody(h inspect.Held) *api.Holder {
	switch at := Uint64(h.HeldAt); {
	case at == 0:
		return nil
	case h.HeldBy == "":
		return &api.Holder{Sequence: at, Reason: "delayed"}
	case wire.IsDefaultGroup(h.HeldBy):
		return &api.Holder{Sequence: at, Reason: "queue"}
	default:
		return &api.Holder{Sequence: at, Reason: "group", Group: h.HeldBy}
	}
}

func (h *handler) topics(w http.ResponseWriter, r *http.Request) {
	a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryTopics})
	if !ok {
		return
	}
	list := List[Topic]{Items: []Topic{}}
	for i := range a.Topics {
		list.Items = append(list.Items, topicBody(&a.Topics[i]))
	}
	reply(w, http.StatusOK, list)
}

func (h *handler) topic(w http.ResponseWriter, r *http.Request) {
	if a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryTopic, Topic: pathName(r)}); ok {
		body := topicBody(&a.Topics[0])
		body.Settings = settingBodies(a.Settings)
		reply(w, http.StatusOK, body)
	}
}
