package admin

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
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
		endpoint.FinishedJobs.Endpoint:   h.finishedJobs,
		endpoint.Tasks.Endpoint:          h.tasks,
		endpoint.CancelJob.Endpoint:      h.changeJob(inspect.QueryCancel),
		endpoint.RetryJob.Endpoint:       h.changeJob(inspect.QueryRetry),
		endpoint.CancelJobs.Endpoint:     orNamed(h.changeJobs(inspect.QueryCancel, cancelStates), h.changeJob(inspect.QueryCancel)),
		endpoint.RetryJobs.Endpoint:      orNamed(h.changeJobs(inspect.QueryRetry, retryStates), h.changeJob(inspect.QueryRetry)),
		endpoint.CancelSelected.Endpoint: h.changeSelected(inspect.QueryCancel, cancelStates),
		endpoint.RetrySelected.Endpoint:  h.changeSelected(inspect.QueryRetry, retryStates),

		endpoint.Steps.Endpoint:       h.steps,
		endpoint.Children.Endpoint:    h.children,
		endpoint.Signal.Endpoint:      h.signal,
		endpoint.SignalNamed.Endpoint: h.signal,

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

// answerUnknown answers unknown paths, and methods that a path does not take,
// in the port's own form. http.ServeMux would answer them with a line of text.
func answerUnknown(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse, pattern := mux.Handler(r)
		if pattern != "" {
			mux.ServeHTTP(w, r)
			return
		}
		answer := headOnly{header: http.Header{}, status: http.StatusOK}
		refuse.ServeHTTP(&answer, r)
		if answer.status != http.StatusMethodNotAllowed {
			unknownPath(w, r)
			return
		}
		allowed := answer.header.Get("Allow")
		w.Header().Set("Allow", allowed)
		f := newFailure(wire.CodeUnknownOp, r.URL.EscapedPath()+" does not support "+r.Method+": use "+allowed)
		f.status = http.StatusMethodNotAllowed
		f.reply(w)
	})
}

// unknownPath replies that the path does not exist.
func unknownPath(w http.ResponseWriter, r *http.Request) {
	f := newFailure(wire.CodeUnknownOp, "the admin port has no path "+r.URL.EscapedPath()+": GET / lists all paths")
	f.status = http.StatusNotFound
	f.reply(w)
}

// headOnly keeps the status and the header of an answer.
type headOnly struct {
	header http.Header
	status int
}

func (h *headOnly) Header() http.Header         { return h.header }
func (h *headOnly) WriteHeader(status int)      { h.status = status }
func (h *headOnly) Write(b []byte) (int, error) { return len(b), nil }

// A name may be a single slash, escaped as %2F in the path. But http.ServeMux
// takes a segment that is one slash for the end of the path. So such a segment
// passes the mux as a NUL, which no name has, and pathName reverses that.
const (
	slash           = "%2F"
	slashSubstitute = "%00"
)

// escapeSlash replaces segments that are a slash, see above. It refuses paths
// that have the substitute already.
func escapeSlash(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		segments := strings.Split(r.URL.EscapedPath(), "/")
		alone := false
		for i, s := range segments {
			if strings.Contains(s, slashSubstitute) {
				unknownPath(w, r)
				return
			}
			if strings.EqualFold(s, slash) {
				segments[i], alone = slashSubstitute, true
			}
		}
		if alone {
			u, inner := *r.URL, *r
			u.RawPath = strings.Join(segments, "/")
			u.Path, _ = url.PathUnescape(u.RawPath) // the path was valid with %2F, so it is with %00
			inner.URL = &u
			r = &inner
		}
		next.ServeHTTP(w, r)
	})
}

// pathName returns the topic or group that the path names.
func pathName(r *http.Request) string { return pathSegment(r, "name") }

// pathSegment returns what the path has in place of a wildcard of its route.
func pathSegment(r *http.Request, wildcard string) string {
	n := r.PathValue(wildcard)
	if n == "\x00" {
		return "/"
	}
	return n
}
