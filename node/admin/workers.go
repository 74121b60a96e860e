package admin

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The list of all workers has up to listedMax of them, of up to
// listedGroupsMax groups. So has that of all schedules.
const (
	listedMax       = 1000
	listedGroupsMax = 100
)

func (h *handler) workers(w http.ResponseWriter, r *http.Request) {
	if a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryWorkers, Group: pathName(r)}); ok {
		reply(w, http.StatusOK, workersBody(&a))
	}
}

// allWorkers lists the workers of many groups, those in trouble first.
func (h *handler) allWorkers(w http.ResponseWriter, r *http.Request) {
	p := readParams(r)
	most := int(p.number("max", 100, 1, listedMax))
	_, topics, f := h.selectTopics(r.Context(), p)
	if f != nil {
		f.reply(w)
		return
	}
	type group struct {
		topic string
		*api.GroupOverview
	}
	var groups []group
	body := api.AllWorkers{Items: []api.GroupWorker{}}
	for _, t := range topics {
		for i := range t.Items {
			if g := &t.Items[i]; g.Workers > 0 {
				groups = append(groups, group{t.Topic, g})
			}
		}
		body.Total += t.Workers
	}
	slices.SortStableFunc(groups, func(a, b group) int { return cmp.Or(b.OnProbation-a.OnProbation, b.Failing-a.Failing) })

	for _, g := range groups[:min(len(groups), listedGroupsMax)] {
		if len(body.Items) >= most && g.OnProbation == 0 {
			break
		}
		a, f := h.query(r.Context(), inspect.Query{Kind: inspect.QueryWorkers, Group: innerGroup(g.topic, g.Group)}, queryTimeout)
		if f != nil && !f.isGone() {
			f.reply(w)
			return
		}
		for _, x := range workersBody(&a).Items {
			body.Items = append(body.Items, api.GroupWorker{Topic: g.topic, Group: g.Group, Worker: x})
		}
		// The healthy workers of a large group must not hide the broken one of
		// the next.
		slices.SortStableFunc(body.Items, func(a, b api.GroupWorker) int { return count(b.Probation) - count(a.Probation) })
		body.Items = body.Items[:min(len(body.Items), most)]
	}
	reply(w, http.StatusOK, body)
}

func workersBody(a *inspect.Answer) api.Workers {
	body := api.Workers{Items: []api.Worker{}, Total: a.Workers.Total}
	for _, x := range a.Workers.Items {
		body.Items = append(body.Items, api.Worker{
			Name: x.Name, Probation: x.OnProbation, NextJobMs: x.NextJob.Millis(), Running: x.Running, OldestRunningMs: x.OldestRunning.Millis(),
			Receives: x.Receives, LastReceiveMs: x.SinceReceive.Millis(), Successes: x.Successes, Failures: x.Failures,
		})
	}
	slices.SortFunc(body.Items, func(a, b api.Worker) int {
		switch {
		case a.Probation == b.Probation:
			return strings.Compare(a.Name, b.Name)
		case a.Probation:
			return -1
		}
		return 1
	})
	return body
}
