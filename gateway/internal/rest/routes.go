package rest

import (
	"net/http"
	"reflect"
	"strings"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire/api"
)

// route is an endpoint of this port with its handler.
type route struct {
	*endpoint.Endpoint
	handler
}

type handler struct {
	serve func(request) error
	// body and answer, if set, take the place of the endpoint's types.
	body, answer reflect.Type
}

// handlers has the endpoints for which this port does more than forward.
var handlers = map[*endpoint.Endpoint]handler{
	endpoint.Publish.Endpoint: {serve: request.publish, answer: reflect.TypeFor[stored]()},
	endpoint.Batch.Endpoint:   {serve: request.batch, answer: reflect.TypeFor[outcomes]()},
	endpoint.Receive.Endpoint: {serve: request.receive, answer: reflect.TypeFor[api.List[delivery]]()},
	endpoint.Ack.Endpoint:     {serve: request.ack, body: reflect.TypeFor[ackBody](), answer: reflect.TypeFor[acked]()},
	endpoint.Nack.Endpoint:    {serve: request.nack, body: reflect.TypeFor[nackBody](), answer: reflect.TypeFor[outcomes]()},
	endpoint.Extend.Endpoint:  {serve: request.extend, body: reflect.TypeFor[extendBody](), answer: reflect.TypeFor[outcomes]()},
	endpoint.Events.Endpoint:  {serve: request.events},

	endpoint.CreateTopic.Endpoint: {serve: request.create},
	endpoint.ChangeTopic.Endpoint: {serve: request.change},
	endpoint.DeleteTopic.Endpoint: {serve: request.delete, answer: reflect.TypeFor[deletion]()},
	endpoint.Pause.Endpoint:       {serve: request.setPaused},
	endpoint.Resume.Endpoint:      {serve: request.setPaused},
	endpoint.Keys.Endpoint:        {serve: request.keys},
	endpoint.SetSchedule.Endpoint: {serve: request.setSchedule, body: reflect.TypeFor[scheduleBody]()},

	endpoint.Jobs.Endpoint:       {serve: orNamed(request.listJobs, request.showJob)},
	endpoint.Job.Endpoint:        {serve: request.showJob},
	endpoint.JobEnds.Endpoint:    {serve: request.waitJobs, answer: reflect.TypeFor[endedJobs]()},
	endpoint.CancelJob.Endpoint:  {serve: changeJob(endpoint.CancelJob)},
	endpoint.RetryJob.Endpoint:   {serve: changeJob(endpoint.RetryJob)},
	endpoint.CancelJobs.Endpoint: {serve: orNamed(request.changeJobs, changeJob(endpoint.CancelJob))},
	endpoint.RetryJobs.Endpoint:  {serve: orNamed(request.changeJobs, changeJob(endpoint.RetryJob))},

	endpoint.Save.Endpoint:        {serve: request.save, body: reflect.TypeFor[saveBody](), answer: reflect.TypeFor[saved]()},
	endpoint.Spawn.Endpoint:       {serve: request.spawn, body: reflect.TypeFor[spawnBody](), answer: reflect.TypeFor[workflow.Outcome]()},
	endpoint.Wait.Endpoint:        {serve: request.wait, body: reflect.TypeFor[waitBody](), answer: reflect.TypeFor[workflow.Outcome]()},
	endpoint.Steps.Endpoint:       {serve: request.forwardPage},
	endpoint.Children.Endpoint:    {serve: request.forwardPage},
	endpoint.Signal.Endpoint:      {serve: request.signal},
	endpoint.SignalNamed.Endpoint: {serve: request.signal},
}

var routes = listRoutes()

// listRoutes returns the routes in the order in which Allow names methods.
func listRoutes() (list []route) {
	for _, method := range []string{http.MethodPut, http.MethodPatch, http.MethodPost, http.MethodGet, http.MethodDelete} {
		for _, e := range endpoint.All {
			h, ok := handlers[e]
			if !ok {
				h.serve = request.forward
			}
			if e.HTTP.Method == method {
				list = append(list, route{e, h})
			}
		}
	}
	return list
}

// match reports whether a path below a topic is that of the route. item is the
// segment that stands where the route has one in braces.
func (rt *route) match(tail string) (item string, ok bool) {
	before, rest, hasItem := strings.Cut(rt.HTTP.Path, "{")
	if !hasItem {
		return "", tail == rt.HTTP.Path
	}
	_, after, _ := strings.Cut(rest, "}")
	item, begins := strings.CutPrefix(tail, before)
	item, ends := strings.CutSuffix(item, after)
	return item, begins && ends && item != "" && !strings.Contains(item, "/")
}

// forward passes a request on to the admin handler, which checks its values.
func (r request) forward() error {
	call := adminCall[any](r)
	if r.endpoint.Body != nil {
		call.Body = reflect.New(r.endpoint.Body).Interface()
		if err := r.decode(call.Body); err != nil {
			return err
		}
	}
	answer := reflect.New(r.endpoint.Answer).Interface()
	return r.answer(answer, r.Caller.Send(r.Context(), call.Request, answer))
}

// adminCall returns a request as the admin handler takes it, without its body.
func adminCall[T any](r request) endpoint.Call[T] {
	call := endpoint.Of[T]{Endpoint: r.endpoint}.At(r.topic, r.item)
	call.Query = r.query
	return call
}
