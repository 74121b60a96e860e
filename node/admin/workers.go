package admin

import (
	"net/http"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

func (h *handler) workers(w http.ResponseWriter, r *http.Request) {
	a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryWorkers, Group: pathName(r)})
	if !ok {
		return
	}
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
	reply(w, http.StatusOK, body)
}
