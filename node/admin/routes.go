package admin

import (
	"context"
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
)

// route is one row of the table of the port: a path, who may use it, and which
// parameters it takes.
type route struct {
	pattern string // for http.ServeMux
	serve   http.HandlerFunc
	permit  permit
	params  string // their names, with spaces between them
	about   string // its line in the answer to GET /
}

// Parameters that several routes take.
const (
	resetParams   = "to partition dry_run"
	purgeParams   = "group queue partition first last limit"
	redriveParams = "to only_failed_group " + purgeParams
	// anySetting stands for all names: the handler accepts only settings.
	anySetting = "*"
)

// routes returns the table, in the order in which GET / lists it.
func (h *handler) routes() []route {
	routes := []route{
		{"GET /healthz", h.healthy, forProbes, "", "200, or 503 with level and reason if an operator is needed"},
		{"GET /livez", h.live, forProbes, "", "200 unless the process hangs"},
		{"GET /readyz", h.ready, forProbes, "", "200 if clients are served and the node has caught up, otherwise 503"},
		{"GET /stats", h.stats, forMonitors, "topic group queue section",
			"?topic=T, ?group=G or ?section=broker|connections|delivery|journal|rejected: counters"},
		{"GET /v1/broker", h.broker, forAnyUser, "", "the broker's state"},
		{"GET /v1/leader", h.leader, forAnyUser, "", "the leader"},
		{"POST /v1/leader/transfer", h.leaderTransfer, forAdministrators, "to", "?to=NODE: hand the lead over to a follower"},
		{"GET /v1/whoami", h.whoami, forAnyUser, "topic", "?topic=T: the caller, and what it may do"},
		{"GET /v1/overview", h.overview, forWatchers, "topic kind search sort reverse skip max",
			"?search=TEXT&sort=ready&skip=N&max=N or ?topic=T: backlogs, rates, and why groups stand still"},
		{"GET /v1/history", h.history, forWatchers, "topic after", "?topic=T&after=UNIX_MS: this node's numbers of the last hour"},
		{"GET /v1/workers", h.allWorkers, forWatchers, "topic search max", "?search=TEXT&max=N or ?topic=T: the workers of many queues"},
		{"GET /v1/schedules", h.allSchedules, forReaders, "topic search after max",
			"?search=TEXT&after=NEXT&max=N or ?topic=T: the schedules of many queues"},
		{"GET /v1/jobs", h.findJobs, forReaders, "find topic after", "?find=TEXT&topic=T&after=NEXT: find a job by id, name or MessageId"},

		{"GET /v1/topics", h.topics, forAnyUser, "", "all topics"},
		{"GET /v1/topics/{name...}", h.topic, forAnyUser, "", "one topic"},
		{"PUT /v1/topics/{name}", h.topicCreate, forCreators.withBody(), "",
			"make a topic or queue as the body says, unless it exists"},
		{"PATCH /v1/topics/{name}", h.topicChange, forOperators.withBody(), "",
			"change settings, attributes and dead-letter topic as the body says"},
		{"POST /v1/topics/{name}/settings", h.topicSet, forOperators, anySetting,
			"?KEY=VALUE&KEY=default: change settings of a topic"},
		{"POST /v1/topics/{name}/pause", h.topicPause(pause), forOperators, "group", "?group=G: start no job, in all shared groups or in one"},
		{"POST /v1/topics/{name}/resume", h.topicPause(resume), forOperators, "group", "?group=G: undo that"},
		{"GET /v1/tail", h.tail, forReaders, "topic from back max",
			"?topic=T&back=N or &from=1,1, &max=N: a topic's records, without a consumer group"},
		{"GET /v1/search", h.search, forReaders, "topic partition from back time key header text max cut",
			"?topic=T&time=TIME&key=K&header=NAME=VALUE&text=TEXT&from=1,1: find messages"},
		{"GET /v1/message", h.message, forWatchers, "topic partition sequence",
			"?topic=T&partition=P&sequence=S: a message's state in each group"},
		{"POST /v1/topics/{name}/messages", h.publish, forOperators.withBody(), "", "publish the message in the body"},

		{"GET /v1/groups", h.groups, forAnyUser, "topic", "?topic=T: all groups, or those of a topic"},
		{"GET /v1/groups/{name}", h.group, forWatchers, "", "one group, with an item per partition"},
		{"GET /v1/groups/{name}/workers", h.workers, forWatchers, "", "the workers of a shared group, those on probation first"},
		{"GET /v1/groups/{name}/keys", h.keys, forReaders, "max", "?max=N: the keys with the most waiting jobs"},
		{"POST /v1/groups/{name}/settings", h.groupSet, forOperators, anySetting,
			"?KEY=VALUE&KEY=default: change settings of a group"},
		{"POST /v1/groups/{name}/pause", h.groupPause(pause), forOperators, "", "start no job in a shared group"},
		{"POST /v1/groups/{name}/resume", h.groupPause(resume), forOperators, "", "undo that"},
		{"POST /v1/groups/{name}/reset", h.groupReset, forOperators.except("partition dry_run"), resetParams,
			"?to=earliest|latest|SEQ|TIME: set the position of a group that has no members"},
		{"POST /v1/groups/{name}/reset/selected", h.groupReset, forOperators, resetParams,
			"?to=TO&partition=0,1&dry_run=true: reset some partitions, or say where to"},
		{"DELETE /v1/groups/{name}", h.groupDelete, forOperators, "", "delete a group that has no members"},
		{"POST /v1/groups/{name}/purge", h.groupPurge, forOperators, "", "drop all that a group has not settled"},

		{"GET /v1/queues", h.queues, forAnyUser, "prefix dead_letter_topic after max",
			"?prefix=P&dead_letter_topic=T&after=NAME&max=N: queues, by name"},
		{"GET /v1/queues/{name}", h.queue, forAnyUser, "", "one queue: its counts, settings and attributes"},
		{"GET /v1/queues/{name}/group", ofQueue(h.group), forWatchers, "", "a queue's default group, as /v1/groups/{name}"},
		{"GET /v1/queues/{name}/group/workers", ofQueue(h.workers), forWatchers, "", "as for a group"},
		{"GET /v1/queues/{name}/group/keys", ofQueue(h.keys), forReaders, "max", "as for a group"},
		{"POST /v1/queues/{name}/group/settings", ofQueue(h.groupSet), forOperators, anySetting, "as for a group"},
		{"POST /v1/queues/{name}/group/pause", ofQueue(h.groupPause(pause)), forOperators, "", "as for a group"},
		{"POST /v1/queues/{name}/group/resume", ofQueue(h.groupPause(resume)), forOperators, "", "as for a group"},
		{"POST /v1/queues/{name}/group/reset", ofQueue(h.groupReset), forOperators.except("partition dry_run"), resetParams,
			"as for a group"},
		{"POST /v1/queues/{name}/group/reset/selected", ofQueue(h.groupReset), forOperators, resetParams, "as for a group"},
		{"POST /v1/queues/{name}/group/purge", ofQueue(h.groupPurge), forOperators, "", "as for a group"},
		{"DELETE /v1/queues/{name}/group", ofQueue(h.groupDelete), forOperators, "", "as for a group; the topic stays"},
		{"GET /v1/queues/{name}/letters", h.namedDeadLetters, forReaders, "state from max values",
			"?state=live: the messages of a named dead-letter topic, as /v1/dlq"},
		{"POST /v1/queues/{name}/redrive", h.queueRedrive, forOperators, "to limit from until",
			"?to=TOPIC&limit=N: move the messages of a named dead-letter topic back"},

		{"GET /v1/queues/{name}/jobs", orNamed(h.jobs, h.job), forReaders, "group state key after max name wait",
			"?state=S&key=K&after=NEXT&max=N: a page of jobs; ?name=N&wait=30s: one job"},
		{"GET /v1/queues/{name}/jobs/{job}", h.job, forSubmitters, "group wait", "?wait=30s: one job, at once or when it has ended"},
		{"GET /v1/queues/{name}/ends", h.jobEnds, forSubmitters.withBody(), "group wait", "?wait=30s: which of the jobs in the body have ended"},
		{"DELETE /v1/queues/{name}/jobs/{job}", h.changeJob(inspect.QueryCancel), forOperators, "group", "cancel a job"},
		{"POST /v1/queues/{name}/jobs/{job}/retry", h.changeJob(inspect.QueryRetry), forOperators, "group", "make a job due now, or redrive a dead one"},
		{"DELETE /v1/queues/{name}/jobs", orNamed(h.changeJobs(inspect.QueryCancel, cancelStates), h.changeJob(inspect.QueryCancel)), forOperators,
			"group state key after name", "?state=S&key=K&after=NEXT: cancel many jobs; ?name=N: those of a name"},
		{"POST /v1/queues/{name}/jobs/retry", orNamed(h.changeJobs(inspect.QueryRetry, retryStates), h.changeJob(inspect.QueryRetry)), forOperators,
			"group state key after name", "?state=S&key=K&after=NEXT: retry many jobs; ?name=N: those of a name"},
		{"POST /v1/queues/{name}/jobs/cancel/selected", h.changeSelected(inspect.QueryCancel, cancelStates), forOperators, "group state jobs",
			"?jobs=JOB,JOB&state=S: cancel some jobs"},
		{"POST /v1/queues/{name}/jobs/retry/selected", h.changeSelected(inspect.QueryRetry, retryStates), forOperators, "group state jobs",
			"?jobs=JOB,JOB&state=S: retry some jobs"},

		{"GET /v1/queues/{name}/schedules", h.schedules, forReaders, "after max", "?after=NAME&max=N: a queue's schedules, by name"},
		{"GET /v1/queues/{name}/schedules/{schedule}", h.schedule, forReaders, "", "one schedule, with its next times"},
		{"PUT /v1/queues/{name}/schedules/{schedule}", h.scheduleSet, forOperators.withBody(), "", "make or change a schedule as the body says"},
		{"DELETE /v1/queues/{name}/schedules/{schedule}", h.scheduleDelete, forOperators, "", "delete a schedule; its jobs stay"},
		{"POST /v1/queues/{name}/schedules/{schedule}/pause", h.scheduleSwitch(op.SchedulePause), forOperators, "", "make no jobs until it is resumed"},
		{"POST /v1/queues/{name}/schedules/{schedule}/resume", h.scheduleSwitch(op.ScheduleResume), forOperators, "", "go on with its next time from now"},
		{"POST /v1/queues/{name}/schedules/{schedule}/run", h.scheduleRun, forOperators, "", "make a job of it now"},

		{"GET /v1/dlq", h.deadLetters, forReaders, "topic state from max values", "?topic=T&state=live: dead letters"},
		{"GET /v1/dlq/search", h.deadLetterSearch, forReaders, "topic named source group newest partition from key header text error max cut",
			"?topic=T&error=E&key=K&header=NAME=VALUE&text=TEXT&from=1,1: find dead letters"},
		{"GET /v1/dlq/errors", h.deadLetterErrors, forReaders, "topic named source group from key header text",
			"?topic=T&from=1,1: count dead letters by their error"},
		{"POST /v1/dlq/{name}/redrive", h.redrive, forOperators.except(redriveParams), redriveParams,
			"publish each dead letter back to its topic, once"},
		{"POST /v1/dlq/{name}/redrive/selected", h.redrive, forOperators, redriveParams,
			"?group=G&partition=P&first=S&last=S&limit=N&to=TOPIC: redrive some"},
		{"POST /v1/dlq/{name}/purge", h.purge, forOperators.except(purgeParams), purgeParams, "discard the dead letters"},
		{"POST /v1/dlq/{name}/purge/selected", h.purge, forOperators, purgeParams,
			"?group=G&partition=P&first=S&last=S&limit=N: purge some"},

		{"POST /v1/backups", h.backupBegin, forAdministrators, "", "begin a backup: keep a checkpoint with all that is acknowledged"},
		{"GET /v1/backups/{id}", h.backupRead, forAdministrators, "path offset max",
			"?path=P&offset=N&max=N: bytes of one of its files"},
		{"DELETE /v1/backups/{id}", h.backupEnd, forAdministrators, "", "end the backup"},
		{"POST /v1/backups/completed", h.backupCompleted, forAdministrators, "", "note for the metrics that a backup is complete"},
		{"GET /v1/explain", h.explain, forWatchers, "topic partition group queue",
			"?topic=T&partition=P&group=G: what blocks a partition"},
	}
	if !h.options.NoMetrics {
		routes = append(routes, route{"GET /metrics", h.oneScrape(h.metrics), forMonitors, "", "metrics for Prometheus"})
	}
	return routes
}

// paramsKey finds route.params in the context of a request.
type paramsKey struct{}

func withParams(r *http.Request, params string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), paramsKey{}, params))
}

// paramNames returns the parameters that the route of a request takes.
func paramNames(r *http.Request) []string {
	params, _ := r.Context().Value(paramsKey{}).(string)
	return strings.Fields(params)
}
