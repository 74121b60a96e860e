package endpoint

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Request is a request of the admin API, whichever way it is sent.
type Request struct {
	Method, Path     string // names in the path are escaped
	Query            url.Values
	Body             any  // is sent as JSON, unless it is nil
	Repeatable, Long bool // as in Endpoint
}

// Target returns the path with its query.
func (r Request) Target() string {
	if len(r.Query) == 0 {
		return r.Path
	}
	return r.Path + "?" + r.Query.Encode()
}

// Call is a Request whose answer is a T. Its methods, and those of Of, leave
// the work to plain functions: each importer compiles them for each T.
type Call[T any] struct{ Request }

// At returns a call with names in place of the path's wildcards. The name of a
// group may be a wire.DefaultGroupName.
func (e Of[T]) At(names ...string) Call[T] { return Call[T]{requestAt(e.Endpoint, names...)} }

func requestAt(e *Endpoint, names ...string) Request {
	if e.ofQueue != nil && wire.IsDefaultGroup(names[0]) {
		return requestAt(e.ofQueue, strings.TrimPrefix(names[0], wire.DefaultGroupName("")))
	}
	return newRequest(e, e.Admin.Path, names...)
}

// ErrIDAndName refuses a call that names its job twice.
var ErrIDAndName = errors.New("a job is meant by its id or by its name, not by both")

// AtJob is At for an endpoint of one job, which has an id or else a name. It
// refuses a malformed id, because an empty one would mean all jobs.
func (e Of[T]) AtJob(queue, group, id, name string) (Call[T], error) {
	r, err := requestAtJob(e.Endpoint, queue, group, id, name)
	return Call[T]{r}, err
}

func requestAtJob(e *Endpoint, queue, group, id, name string) (Request, error) {
	if name == "" {
		_, err := wire.ParseJobID(id)
		return withParams(requestAt(e, queue, id), "group", group), err
	}
	if id != "" {
		return Request{}, ErrIDAndName
	}
	r := newRequest(e, strings.Replace(e.Admin.Path, "/{job}", "", 1), queue)
	r.Repeatable = !e.Permit.Change // a repeat could hit a later job of that name
	return withParams(r, "group", group, "name", name), nil
}

// SignalCall returns the call that signals a job, which has an id or else a
// name. It draws an id for a signal without one, so that it can be repeated.
func SignalCall(queue, group, id, name string, s api.Signal) (Call[api.Signalled], error) {
	c, err := Signal.AtJob(queue, "", id, name)
	if group != "" {
		err = ErrWorkflowGroup
	}
	s.ID = cmp.Or(s.ID, rand.Text())
	c.Repeatable = name == ""
	return c.WithBody(s), err
}

// ErrWorkflowGroup refuses a signal to a job of another group.
var ErrWorkflowGroup = errors.New("only the default group of a queue has workflows")

func newRequest(e *Endpoint, path string, names ...string) Request {
	segments := strings.Split(path, "/")
	for i, s := range segments {
		if strings.HasPrefix(s, "{") {
			segments[i], names = escapeSegment(names[0]), names[1:]
		}
	}
	return Request{Method: e.Admin.Method, Path: strings.Join(segments, "/"), Repeatable: e.Repeatable, Long: e.Long}
}

// escapeSegment returns any name as one segment of a path. It also escapes "."
// and "..", which would be taken for this segment and the one before.
func escapeSegment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

// With returns the call with further parameters, as pairs of name and value.
// Those whose value is empty are left out.
func (c Call[T]) With(pairs ...string) Call[T] { return Call[T]{withParams(c.Request, pairs...)} }

func withParams(r Request, pairs ...string) Request {
	query := url.Values{}
	maps.Copy(query, r.Query)
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			query.Set(pair[0], pair[1])
		}
	}
	r.Query = query
	return r
}

// WithSettings returns the call with settings as its parameters. An empty value
// is sent too, for the broker to refuse.
func (c Call[T]) WithSettings(settings map[string]string) Call[T] {
	c.Query = url.Values{}
	for name, value := range settings {
		c.Query.Set(name, value)
	}
	return c
}

// WithBody returns the call with a body.
func (c Call[T]) WithBody(body any) Call[T] {
	c.Body = body
	return c
}

// UnlessZero returns v as the value of a parameter that is left out for zero.
func UnlessZero[T comparable](v T) string {
	var zero T
	if v == zero {
		return ""
	}
	return fmt.Sprint(v)
}
