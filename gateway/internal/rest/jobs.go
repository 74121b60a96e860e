package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// answer replies with the result of a call.
func (r request) answer(body any, err error) error {
	if errors.Is(err, service.ErrTooManyWaits) {
		r.W.Header().Set("Connection", "close") // an idle one would keep a third of what a wait takes
	}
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

// An answer to a wait for many jobs gets no further one beyond these.
const (
	endedJobsMax  = 100
	endedBytesMax = 1 << 20
)

// endedJobs is the answer to a wait for many jobs.
type endedJobs struct {
	Items  []json.RawMessage `json:"items"` // each an api.Job
	Failed []failedLookup    `json:"failed"`
}

type failedLookup struct {
	Job    string     `json:"job"`
	Status int        `json:"status"`
	Error  *api.Error `json:"error"`
}

func (e *endedJobs) fail(id string, err error) {
	f := service.FailureOf(err)
	e.Failed = append(e.Failed, failedLookup{id, f.Status, errorOf(f)})
}

func (r request) waitJobs() error {
	if !r.Caller.May(access.Publish|access.Consume|access.Operate, r.topic) {
		r.SkipBody()
		return service.Forbidden("this user has none of the rights publish, consume and operate on this topic: ask the operator")
	}
	wait, err := duration("wait", r.query.Get("wait"), api.JobWaitMax)
	if err != nil {
		return err
	}
	var body api.JobIDs
	if err := r.decode(&body); err != nil {
		return err
	}
	if len(body.Jobs) == 0 {
		return service.Invalid(`the body must be {"jobs": [...]}, with 1 to %d ids`, api.JobIDsMax)
	}

	ended := endedJobs{Items: []json.RawMessage{}, Failed: []failedLookup{}}
	var ids []string
	slices.Sort(body.Jobs)
	for _, id := range slices.Compact(body.Jobs) {
		if _, err := wire.ParseJobID(id); err != nil {
			ended.fail(id, service.Invalid("%v", err))
			wait = 0
		} else {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		err = r.collectEnded(&ended, ids, wait)
	}
	return r.answer(ended, err)
}

// collectEnded waits for jobs, and adds those that have ended to an answer
// until it is full.
func (r request) collectEnded(ended *endedJobs, ids []string, wait time.Duration) error {
	if err := r.RoomForAnswer(); err != nil {
		return err
	}
	size := 0
	err := r.Caller.WaitJobs(r.Context(), r.topic, r.query.Get("group"), ids, wait, func(id string, j api.Job, err error) bool {
		if err != nil {
			ended.fail(id, err)
			return len(ended.Failed) < endedJobsMax
		}
		item := bytes.Clone(r.Encode(j))
		ended.Items = append(ended.Items, item)
		size += len(item)
		return r.ReserveDecoded(len(item)) == nil && size < endedBytesMax && len(ended.Items) < endedJobsMax
	})
	// In a rolling upgrade, callers get the status that an older node gives.
	if code, _ := client.CodeOf(err); code == wire.CodeUnknownOp {
		return service.Invalid("the leader is too old to wait for many jobs: wait for each with GET").WithStatus(http.StatusMethodNotAllowed)
	}
	return err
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
