package rest

import (
	"net/http"
	"strconv"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire/api"
)

// answer replies with the result of a call.
func (r request) answer(body any, err error) error {
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, body)
}

func (r request) jobOptions() client.JobOptions {
	return client.JobOptions{Group: r.query.Get("group"), Name: r.query.Get("name")}
}

func (r request) showJob() error {
	wait, err := duration("wait", r.query.Get("wait"), api.JobWaitMax)
	if err != nil {
		return err
	}
	if err := r.RoomForAnswer(); err != nil {
		return err
	}
	if wait > 0 {
		return r.answer(r.Caller.WaitJob(r.Context(), r.topic, r.item, r.jobOptions(), wait))
	}
	return r.answer(r.Caller.Job(r.Context(), r.topic, r.item, r.jobOptions()))
}

func (r request) cancelJob() error {
	return r.answer(r.Caller.CancelJob(r.Context(), r.topic, r.item, r.jobOptions()))
}

func (r request) retryJob() error {
	return r.answer(r.Caller.RetryJob(r.Context(), r.topic, r.item, r.jobOptions()))
}

// jobSelection refuses an empty state or key, which would select more than its
// sender meant.
func (r request) jobSelection() (client.JobSelection, error) {
	s := client.JobSelection{Group: r.query.Get("group"), State: r.query.Get("state"), Key: r.query.Get("key")}
	if r.Method != http.MethodGet && (r.query.Has("state") && s.State == "" || r.query.Has("key") && s.Key == "") {
		return s, service.Invalid("state and key must not be empty: leave out what does not select")
	}
	return s, nil
}

func (r request) listJobs() error {
	s, err := r.jobSelection()
	if err != nil {
		return err
	}
	most := 0
	if text := r.query.Get("max"); text != "" {
		if most, err = strconv.Atoi(text); err != nil || most < 1 {
			return service.Invalid("max must be a number from 1 to 1000")
		}
	}
	if err := r.RoomForAnswer(); err != nil {
		return err
	}
	return r.answer(r.Caller.Jobs(r.Context(), r.topic, s, r.query.Get("after"), most))
}

func (r request) cancelJobs() error {
	s, err := r.jobSelection()
	if err != nil {
		return err
	}
	return r.answer(r.Caller.CancelJobs(r.Context(), r.topic, s))
}

func (r request) retryJobs() error {
	s, err := r.jobSelection()
	if err != nil {
		return err
	}
	return r.answer(r.Caller.RetryJobs(r.Context(), r.topic, s))
}
