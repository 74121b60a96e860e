// Package rest is MortarMQ's own API on the HTTP port (docs/reference/http.md).
// It turns requests into calls of package service, and their results into JSON
// with the conventions of the admin port. openapi.json describes it.
package rest

import (
	"bytes"
	_ "embed"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

//go:embed openapi.json
var openAPI []byte

const topicsPath = "/v1/topics/"

var (
	jsonType = httpio.ContentType{"application/json"}
	textType = httpio.ContentType{"text/plain; charset=utf-8"}
)

// API serves the requests. The zero value works.
type API struct {
	streams atomic.Int32 // of events
}

// request is a request about a topic.
type request struct {
	*httpio.Request
	api   *API
	topic string
	item  string // the segment of the path that the route has in braces
	query url.Values
}

// route is a path below that of a topic.
type route struct {
	method, tail string
	action       string // in the metrics, and the operationId in openapi.json
	params       []string
	// right, unless it is 0, is checked before the body is read.
	right access.Rights
	serve func(request) error
}

// match reports whether a path below a topic is that of the route. item is the
// segment that stands where the route has one in braces.
func (rt *route) match(tail string) (item string, ok bool) {
	before, rest, hasItem := strings.Cut(rt.tail, "{")
	if !hasItem {
		return "", tail == rt.tail
	}
	_, after, _ := strings.Cut(rest, "}")
	item, begins := strings.CutPrefix(tail, before)
	item, ends := strings.CutSuffix(item, after)
	return item, begins && ends && item != "" && !strings.Contains(item, "/")
}

var routes = []route{
	{"POST", "/messages", "publish", []string{"key", "priority", "delay", "at", "name", "replace"}, access.Publish, request.publish},
	{"POST", "/batch", "batch", nil, access.Publish, request.batch},
	{"POST", "/receive", "receive", []string{"group", "max", "wait", "lease", "worker"}, access.Consume, request.receive},
	{"POST", "/ack", "ack", nil, access.Consume, request.ack},
	{"POST", "/nack", "nack", nil, access.Consume, request.nack},
	{"POST", "/extend", "extend", nil, access.Consume, request.extend},
	{"GET", "/events", "events", []string{"from"}, 0, request.events},
	{"GET", "/keys", "keys", []string{"group", "max"}, 0, request.keys},
	{"POST", "/pause", "pause", []string{"group"}, access.Operate, request.pause},
	{"POST", "/resume", "resume", []string{"group"}, access.Operate, request.resume},
	{"GET", "/jobs", "list_jobs", []string{"group", "state", "key", "after", "max", "name", "wait"}, 0, orNamed(request.listJobs, request.showJob)},
	{"DELETE", "/jobs", "cancel_jobs", []string{"group", "state", "key", "name"}, access.Operate, orNamed(request.cancelJobs, request.cancelJob)},
	{"POST", "/jobs/retry", "retry_jobs", []string{"group", "state", "key", "name"}, access.Operate, orNamed(request.retryJobs, request.retryJob)},
	{"POST", "/jobs/wait", "wait_jobs", []string{"wait", "group"}, 0, request.waitJobs},
	{"GET", "/jobs/{job}", "show_job", []string{"wait", "group"}, 0, request.showJob},
	{"DELETE", "/jobs/{job}", "cancel_job", []string{"group"}, access.Operate, request.cancelJob},
	{"POST", "/jobs/{job}/retry", "retry_job", []string{"group"}, access.Operate, request.retryJob},
	{"GET", "/schedules", "list_schedules", []string{"after", "max"}, 0, request.listSchedules},
	{"PUT", "/schedules/{schedule}", "set_schedule", nil, access.Operate, request.setSchedule},
	{"GET", "/schedules/{schedule}", "show_schedule", nil, 0, request.showSchedule},
	{"DELETE", "/schedules/{schedule}", "delete_schedule", nil, access.Operate, request.deleteSchedule},
	{"POST", "/schedules/{schedule}/pause", "pause_schedule", nil, access.Operate, request.pauseSchedule},
	{"POST", "/schedules/{schedule}/resume", "resume_schedule", nil, access.Operate, request.resumeSchedule},
	{"POST", "/schedules/{schedule}/run", "run_schedule", nil, access.Operate, request.runSchedule},
	{"PUT", "", "create", nil, access.Create, request.create},
	{"PATCH", "", "change", nil, access.Operate, request.change},
	{"GET", "", "describe", nil, 0, request.describe},
	{"DELETE", "", "delete", nil, 0, request.delete},
}

// rightNames are as in users_file.
var rightNames = map[access.Rights]string{access.Publish: "publish", access.Consume: "consume", access.Create: "create", access.Operate: "operate"}

// Name returns the API's name in the metrics.
func (*API) Name() string { return "mortarmq" }

// Token returns the token of a request, or "".
func (*API) Token(r *http.Request) string { return httpio.Bearer(r) }

// Serve answers a request whose caller is known.
func (a *API) Serve(r *httpio.Request) {
	if err := a.route(r); err != nil {
		a.Refuse(r, service.FailureOf(err))
	}
}

// Refuse answers with an error.
func (*API) Refuse(r *httpio.Request, f *service.Failure) {
	switch f.Status {
	case http.StatusUnauthorized:
		r.W.Header().Set("WWW-Authenticate", "Bearer")
		f = f.WithStatus(f.Status)
		f.Message += ": send the header Authorization: Bearer TOKEN"
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		r.W.Header().Set("Retry-After", "1")
	}
	_ = r.Reply(f.Status, jsonType, r.Encode(errorOf(f))) // the caller has gone
}

func errorOf(f *service.Failure) *api.Error {
	return &api.Error{Code: fmt.Sprintf("%04X", uint16(f.Code)), Name: f.Code.String(), Message: f.Message}
}

// route does not use http.ServeMux, which would redirect a name such as "/".
func (a *API) route(r *httpio.Request) error {
	path := r.URL.EscapedPath()
	name, ok := strings.CutPrefix(path, topicsPath)
	if !ok {
		return serveFile(r, path)
	}
	tail := ""
	if i := strings.IndexByte(name, '/'); i >= 0 {
		name, tail = name[:i], name[i:]
	}

	var allowed []string
	for i := range routes {
		rt := &routes[i]
		switch item, ok := rt.match(tail); {
		case !ok:
		case rt.method == r.Method:
			return a.serve(r, rt, name, item)
		default:
			allowed = append(allowed, rt.method)
		}
	}
	if allowed == nil {
		return unknownPath(path)
	}
	return wrongMethod(r, allowed...)
}

func (a *API) serve(r *httpio.Request, rt *route, escapedName, escapedItem string) (err error) {
	r.Action = rt.action
	req := request{Request: r, api: a}
	if req.topic, err = topicName(escapedName); err != nil {
		return err
	}
	if req.item, err = url.PathUnescape(escapedItem); err != nil {
		return service.Invalid("the path: %v", err)
	}
	if req.query, err = parseQuery(r.URL.RawQuery, rt.params); err != nil {
		return err
	}
	if rt.right != 0 && !r.Caller.May(rt.right, req.topic) {
		r.SkipBody()
		return service.Forbidden("this user lacks the right %s on this topic: ask the operator", rightNames[rt.right])
	}
	if err = rt.serve(req); err == nil {
		return nil
	}

	f := service.FailureOf(err)
	if f.Code == wire.CodeUnknownTopic && !f.Unknown {
		f = f.WithStatus(f.Status)
		path := topicsPath + url.PathEscape(req.topic)
		f.Message = fmt.Sprintf(`there is no topic %q: make it with PUT %s, and the body {"queue": true} for a queue`, req.topic, path)
	}
	return f
}

func topicName(escaped string) (string, error) {
	name, err := url.PathUnescape(escaped)
	if err != nil {
		return "", service.Invalid("the topic's name: %v", err)
	}
	if wire.IsDLQName([]byte(name)) {
		return name, nil
	}
	if err := wire.CheckTopicName([]byte(name)); err != nil {
		message := strings.TrimPrefix(err.Error(), wire.CodeInvalidTopic.String()+": ")
		return "", &service.Failure{Status: http.StatusBadRequest, Code: wire.CodeInvalidTopic, Message: message}
	}
	return name, nil
}

// parseQuery refuses a parameter that would have no effect.
func parseQuery(raw string, known []string) (url.Values, error) {
	if raw == "" {
		return nil, nil
	}
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, service.Invalid("the query: %v", err)
	}
	for name, values := range query {
		switch {
		case len(known) == 0:
			return nil, service.Invalid("unknown parameter %.100q: this path takes none", name)
		case !slices.Contains(known, name):
			return nil, service.Invalid("unknown parameter %.100q: this path takes %s", name, strings.Join(known, ", "))
		case len(values) > 1:
			return nil, service.Invalid("the parameter %s is there twice", name)
		}
	}
	return query, nil
}

const index = `The HTTP port of MortarMQ

GET /openapi.json describes its API. For Amazon SQS, give an SDK this address
as its endpoint.
`

func serveFile(r *httpio.Request, path string) error {
	kind, body := textType, []byte(index)
	switch path {
	case "/":
	case "/openapi.json":
		kind, body = jsonType, openAPI
	default:
		return unknownPath(path)
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return wrongMethod(r, http.MethodGet, http.MethodHead)
	}
	r.Action = "document"
	_ = r.Reply(http.StatusOK, kind, body) // the caller has gone
	return nil
}

func unknownPath(path string) error {
	return service.Invalid("unknown path %.300q: GET /openapi.json lists them; write a / in a topic's name as %%2F", path).WithStatus(http.StatusNotFound)
}

func wrongMethod(r *httpio.Request, allowed ...string) error {
	list := strings.Join(allowed, ", ")
	r.W.Header().Set("Allow", list)
	return service.Invalid("this path takes %s, not %.20q", list, r.Method).WithStatus(http.StatusMethodNotAllowed)
}

func (r request) reply(status int, body any) error {
	_ = r.Reply(status, jsonType, r.Encode(body)) // the caller has gone
	return nil
}

// jsonBytesMax bounds a body that holds no message.
const jsonBytesMax = 256 << 10

// decode reads a body of JSON, whatever its Content-Type says. No body is like
// an empty object.
func (r request) decode(into any) error { return r.decodeUpTo(jsonBytesMax, into) }

func (r request) decodeUpTo(limit int, into any) error {
	body, err := r.ReadJSON(limit)
	if err != nil {
		return err
	}
	// It may be a file that was saved on Windows: curl -d @topic.json.
	if body = textfile.Decode(body); len(bytes.TrimSpace(body)) == 0 {
		return nil
	}
	if err := httpio.DecodeJSON(body, into); err != nil {
		return service.Invalid("%v", err)
	}
	return nil
}

// duration parses a duration as on the command line. "" is 0.
func duration(name, text string, longest time.Duration) (time.Duration, error) {
	d, err := units.Parameter(name, text, longest)
	if err != nil {
		return 0, service.Invalid("%v", err)
	}
	return d, nil
}
