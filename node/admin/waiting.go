package admin

import (
	"net/http"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// keysByDefault is how many keys are listed without the parameter max.
const keysByDefault = 20

func priorityBodies(ps *inspect.Priorities) (bodies []api.PriorityCount) {
	if ps == nil {
		return nil
	}
	for priority, n := range ps.All {
		bodies = append(bodies, api.PriorityCount{Priority: priority.String(), Waiting: n.Waiting, OldestMs: n.OldestMillis})
	}
	return bodies
}

// keys has the parameter max.
func (h *handler) keys(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	q := inspect.Query{Kind: inspect.QueryKeys, Group: pathName(r), Max: int(p.number("max", keysByDefault, 1, inspect.KeysMax))}
	if p.failure != nil {
		p.failure.reply(w)
		return
	}
	a, ok := h.queryOrReply(w, r, q)
	if !ok {
		return
	}
	body := api.Keys{Items: []api.KeyCount{}, Partial: a.Keys.Partial}
	for _, k := range a.Keys.Items {
		key, encoding := api.EncodeText([]byte(k.Key))
		body.Items = append(body.Items, api.KeyCount{Key: key, KeyEncoding: encoding, Waiting: k.Waiting, Running: k.Running})
	}
	reply(w, http.StatusOK, body)
}
