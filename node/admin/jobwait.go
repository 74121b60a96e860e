package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/question"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jobWait returns the parameter wait, or 0.
func jobWait(p *params) time.Duration {
	if !p.Has("wait") {
		return 0
	}
	wait, err := units.Duration(p.Get("wait"))
	if err != nil || wait < 0 || wait > api.JobWaitMax {
		p.fail("wait must be a duration from 0s to 1m, such as 30s, not %.40q", p.Get("wait"))
	}
	return wait
}

// awaitJob is the lookup q, after its job has ended or wait has passed. It
// returns earlier if the node stops.
func (h *handler) awaitJob(w http.ResponseWriter, r *http.Request, q inspect.Query, wait time.Duration) (inspect.Answer, bool) {
	if wait == 0 {
		return h.queryOrReply(w, r, q)
	}
	// The first lookup reads no record, and so holds no memory while it waits.
	first := q
	first.Jobs = new(*q.Jobs)
	first.Jobs.Brief, first.Jobs.Result = true, false
	a, ok := h.queryOrReply(w, r, first)
	if !ok {
		return a, false
	}
	if res, ok := r.Context().Value(reservationKey{}).(*reservation); ok {
		res.shrink(0)
	}

	q.Jobs = &inspect.JobQuery{IDs: []wire.JobID{a.Jobs[0].ID}, Brief: q.Jobs.Brief, Result: true}
	if !a.Jobs[0].HasFinalEnd() {
		if f := h.awaitEnd(r.Context(), q, wait); f != nil {
			f.reply(w)
			return a, false
		}
	}
	return h.queryOrReply(w, r, q)
}

// jobEnds answers with those of many jobs that have ended or do not exist. With
// wait it does so when there is one. It is a GET because it changes nothing,
// and has a body because the ids do not fit into a URI.
func (h *handler) jobEnds(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	q, wait := jobQuery(r, p, inspect.QueryJobEnd), jobWait(p)
	var body api.JobIDs
	p.failure = cmp.Or(p.failure, readBody(w, r, &body, `{"jobs": ["JOB", "JOB"]}`))
	if len(body.Jobs) == 0 {
		p.fail("jobs must have 1 to %d ids", api.JobIDsMax)
	}
	q.Jobs.IDs = p.jobIDs(body.Jobs)

	ids, f := askQueue(h, r, p, question.Ended{Jobs: q.Jobs.IDs})
	if f == nil && len(ids) == 0 && wait > 0 {
		if f = h.awaitEnd(r.Context(), q, wait); f == nil {
			ids, f = askQueue(h, r, p, question.Ended{Jobs: q.Jobs.IDs})
		}
	}
	if f != nil {
		f.reply(w)
		return
	}
	ended := api.JobIDs{Jobs: []string{}}
	for _, id := range ids {
		ended.Jobs = append(ended.Jobs, id.String())
	}
	reply(w, http.StatusOK, ended)
}

// awaitEnd fails only if too many wait. The next lookup finds any other fault.
// Meanwhile a connection to the admin port may make room for a new one.
func (h *handler) awaitEnd(ctx context.Context, q inspect.Query, wait time.Duration) (f *failure) {
	waits := h.limits.waits.Add(1)
	defer h.limits.waits.Add(-1)
	if most := h.options.MaxWaits; most > 0 && waits > int64(most) {
		return newFailure(wire.CodeBackpressure, fmt.Sprintf("the broker's memory limit lets %d requests wait for jobs: try again, or raise it", most))
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	q.Kind, q.Scope = inspect.QueryJobEnd, scopeOf(ctx)
	ask := func() {
		if a, _ := h.node.Query(ctx, q); a.Code == wire.CodeBackpressure {
			f = newFailure(a.Code, a.Message)
		}
	}
	if k, ok := ctx.Value(connKey{}).(*trackedConn); ok {
		k.WhileIdle(ask)
	} else {
		ask()
	}
	return f
}
