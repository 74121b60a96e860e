package admin

import (
	"context"
	"net/http"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
)

// route is an endpoint with its handler.
type route struct {
	*endpoint.Endpoint
	serve http.HandlerFunc
}

// routes returns the endpoints of this port, in the order of their table.
func (h *handler) routes() (routes []route) {
	handlers := h.handlers()
	for _, e := range endpoint.All {
		switch {
		case e.Admin.Method == "", e == endpoint.Metrics.Endpoint && h.options.NoMetrics:
		case e.OfGroup != nil:
			routes = append(routes, route{e, ofQueue(handlers[e.OfGroup])})
		default:
			routes = append(routes, route{e, handlers[e]})
		}
	}
	return routes
}

func (h *handler) handlers() map[*endpoint.Endpoint]http.HandlerFunc {
	return map[*endpoint.Endpoint]http.HandlerFunc{
		endpoint.Health.Endpoint:         h.healthy,
		endpoint.Live.Endpoint:           h.live,
		endpoint.Ready.Endpoint:          h.ready,
		endpoint.Stats.Endpoint:          h.stats,
		endpoint.Broker.Endpoint:         h.broker,
		endpoint.Leader.Endpoint:         h.leader,
		endpoint.TransferLeader.Endpoint: h.leaderTransfer,
		endpoint.Whoami.Endpoint:         h.whoami,
		endpoint.Overview.Endpoint:       h.overview,
		endpoint.History.Endpoint:        h.history,
		endpoint.AllWorkers.Endpoint:     h.allWorkers,
		endpoint.AllSchedules.Endpoint:   h.allSchedules,
		endpoint.FindJobs.Endpoint:       h.findJobs,

		endpoint.Topics.Endpoint:            h.topics,
		endpoint.Topic.Endpoint:             h.topic,
		endpoint.CreateTopic.Endpoint:       h.topicCreate,
		endpoint.ChangeTopic.Endpoint:       h.topicChange,
		endpoint.SetTopic.Endpoint:          h.topicSet,
		endpoint.Pause.Endpoint:             h.topicPause(pause),
		endpoint.Resume.Endpoint:            h.topicPause(resume),
		endpoint.Tail.Endpoint:              h.tail,
		endpoint.Search.Endpoint:            h.search,
		endpoint.Message.Endpoint:           h.message,
		endpoint.PublishAsOperator.Endpoint: h.publish,

		endpoint.Groups.Endpoint:        h.groups,
		endpoint.Group.Endpoint:         h.group,
		endpoint.Workers.Endpoint:       h.workers,
		endpoint.Keys.Endpoint:          h.keys,
		endpoint.SetGroup.Endpoint:      h.groupSet,
		endpoint.PauseGroup.Endpoint:    h.groupPause(pause),
		endpoint.ResumeGroup.Endpoint:   h.groupPause(resume),
		endpoint.ResetGroup.Endpoint:    h.groupReset,
		endpoint.ResetSelected.Endpoint: h.groupReset,
		endpoint.DeleteGroup.Endpoint:   h.groupDelete,
		endpoint.PurgeGroup.Endpoint:    h.groupPurge,

		endpoint.Queues.Endpoint:           h.queues,
		endpoint.Queue.Endpoint:            h.queue,
		endpoint.NamedDeadLetters.Endpoint: h.namedDeadLetters,
		endpoint.RedriveQueue.Endpoint:     h.queueRedrive,

		endpoint.Jobs.Endpoint:           orNamed(h.jobs, h.job),
		endpoint.Job.Endpoint:            h.job,
		endpoint.JobEnds.Endpoint:        h.jobEnds,
		endpoint.CancelJob.Endpoint:      h.changeJob(inspect.QueryCancel),
		endpoint.RetryJob.Endpoint:       h.changeJob(inspect.QueryRetry),
		endpoint.CancelJobs.Endpoint:     orNamed(h.changeJobs(inspect.QueryCancel, cancelStates), h.changeJob(inspect.QueryCancel)),
		endpoint.RetryJobs.Endpoint:      orNamed(h.changeJobs(inspect.QueryRetry, retryStates), h.changeJob(inspect.QueryRetry)),
		endpoint.CancelSelected.Endpoint: h.changeSelected(inspect.QueryCancel, cancelStates),
		endpoint.RetrySelected.Endpoint:  h.changeSelected(inspect.QueryRetry, retryStates),

		endpoint.Schedules.Endpoint:      h.schedules,
		endpoint.Schedule.Endpoint:       h.schedule,
		endpoint.SetSchedule.Endpoint:    h.scheduleSet,
		endpoint.DeleteSchedule.Endpoint: h.scheduleDelete,
		endpoint.PauseSchedule.Endpoint:  h.scheduleSwitch(op.SchedulePause),
		endpoint.ResumeSchedule.Endpoint: h.scheduleSwitch(op.ScheduleResume),
		endpoint.RunSchedule.Endpoint:    h.scheduleRun,

		endpoint.DeadLetters.Endpoint:       h.deadLetters,
		endpoint.SearchDeadLetters.Endpoint: h.deadLetterSearch,
		endpoint.DeadLetterErrors.Endpoint:  h.deadLetterErrors,
		endpoint.Redrive.Endpoint:           h.redrive,
		endpoint.RedriveSelected.Endpoint:   h.redrive,
		endpoint.Purge.Endpoint:             h.purge,
		endpoint.PurgeSelected.Endpoint:     h.purge,

		endpoint.BeginBackup.Endpoint:    h.backupBegin,
		endpoint.ReadBackup.Endpoint:     h.backupRead,
		endpoint.EndBackup.Endpoint:      h.backupEnd,
		endpoint.CompleteBackup.Endpoint: h.backupCompleted,
		endpoint.Explain.Endpoint:        h.explain,
		endpoint.Metrics.Endpoint:        h.oneScrape(h.metrics),
	}
}

// paramsKey finds the parameters of its route in the context of a request.
type paramsKey struct{}

func withParams(r *http.Request, params ...string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), paramsKey{}, params))
}

// paramNames returns the parameters that the route of a request takes.
func paramNames(r *http.Request) []string {
	params, _ := r.Context().Value(paramsKey{}).([]string)
	return params
}
