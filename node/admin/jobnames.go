package admin

import (
	"net/http"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// orNamed serves a request about many jobs, unless it has a name. That stands
// for the id of one.
func orNamed(many, one http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); {
		case query.Has("name"):
			one(w, r)
		case query.Has("wait"):
			badRequest("wait needs a name or a job's id").reply(w)
		default:
			many(w, r)
		}
	}
}

// resolveName gives a query the ids of the jobs that have the request's name,
// if it has one. The newer job comes first. A failure goes to p.
func (h *handler) resolveName(r *http.Request, p *params, q *inspect.Query) {
	if !p.Has("name") {
		return
	}
	switch err := wire.CheckJobName(p.Get("name")); {
	case err != nil:
		p.fail("name: %v", err)
	case q.Group != "":
		p.fail("names bind only the default group of a queue: leave out group, or give the job's id")
	case p.Has("state") || p.Has("key") || p.Has("task") || p.Has("after") || p.Has("max"):
		p.fail("a name stands for one job: leave out state, key, task, after and max")
	}
	if p.failure != nil {
		return
	}
	var a inspect.Answer
	a, p.failure = h.query(r.Context(), inspect.Query{Kind: inspect.QueryJob, Topic: q.Topic, Jobs: &inspect.JobQuery{Name: p.Get("name")}}, queryTimeout)
	for i := range a.Jobs {
		q.Jobs.IDs = append(q.Jobs.IDs, a.Jobs[i].ID)
	}
}

// noteLostNames sets the warning of a retry or a redrive if its answer calls
// for one.
func noteLostNames(a *inspect.Answer, warning *string) {
	if a.LostNames {
		*warning = "a retried job has lost its name, so it can run beside other jobs of that name or schedule; " +
			"for later retries to take turns, set retry_keeps_name=true on the queue"
	}
}
