package admin

import (
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// selectedMax bounds the parameter jobs. So many ids fit into the URI of a
// change, also beside the longest names.
const selectedMax = 50

// changeSelected returns the handler that cancels or retries the jobs that a
// request lists. With the parameter state it spares those that have left it.
func (h *handler) changeSelected(kind inspect.QueryKind, states []wire.JobState) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p := readParams(r)
		q := selectJobs(r, p, states)
		q.Kind = kind
		q.Jobs.IDs = p.jobIDs(strings.Split(p.required("jobs"), ","))
		if len(q.Jobs.IDs) > selectedMax {
			p.fail("jobs may have %d ids", selectedMax)
		}
		if p.failure != nil {
			p.failure.reply(w)
			return
		}
		a, f := h.query(r.Context(), q, changeTimeout)
		if f != nil {
			f.Partial = a.Changed > 0
			f.reply(w)
			return
		}
		body := api.JobsChanged{Changed: a.Changed}
		noteLostNames(&a, &body.Warning)
		reply(w, http.StatusOK, body)
	}
}
