package endpoint

import (
	"cmp"
	"context"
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

// Args is what a caller adds to an endpoint to make a Request.
type Args struct {
	Query url.Values
	Body  any

	names      []string // for the wildcards of the path
	byName     bool     // Query names the job, so the path has no id
	idempotent bool     // the broker recognizes a repeat by the Body
}

// At returns arguments with names for the path's wildcards. The name of a group
// may be a wire.DefaultGroupName.
func At(names ...string) Args { return Args{names: names} }

// ErrIDAndName refuses a call that names its job twice.
var ErrIDAndName = errors.New("a job is meant by its id or by its name, not by both")

// AtJob is At for an endpoint of one job, which has an id or else a name. It
// refuses a malformed id, because an empty one would mean all jobs.
func AtJob(queue, group, id, name string) (Args, error) {
	if name == "" {
		_, err := wire.ParseJobID(id)
		return At(queue, id).With("group", group), err
	}
	if id != "" {
		return Args{}, ErrIDAndName
	}
	a := At(queue).With("group", group, "name", name)
	a.byName = true
	return a, nil
}

// ErrWorkflowGroup refuses a signal to a job of another group.
var ErrWorkflowGroup = errors.New("only the default group of a queue has workflows")

// SignalArgs is AtJob for Signal. It draws an id for a signal without one, so
// that it can be repeated.
func SignalArgs(queue, group, id, name string, s api.Signal) (Args, error) {
	if group != "" {
		return Args{}, ErrWorkflowGroup
	}
	a, err := AtJob(queue, "", id, name)
	s.ID = cmp.Or(s.ID, rand.Text())
	a.idempotent = true
	return a.WithBody(s), err
}

// With returns the arguments with further parameters, as pairs of name and
// value. Those whose value is empty are left out.
func (a Args) With(pairs ...string) Args {
	query := url.Values{}
	maps.Copy(query, a.Query)
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			query.Set(pair[0], pair[1])
		}
	}
	a.Query = query
	return a
}

// WithSettings returns the arguments with settings as their parameters. An
// empty value is sent too, for the broker to refuse.
func (a Args) WithSettings(settings map[string]string) Args {
	a.Query = url.Values{}
	for name, value := range settings {
		a.Query.Set(name, value)
	}
	return a
}

// WithBody returns the arguments with a body.
func (a Args) WithBody(body any) Args {
	a.Body = body
	return a
}

// NewRequest returns the request that calls an endpoint with these arguments.
func NewRequest(e *Endpoint, a Args) Request {
	names := a.names
	if e.ofQueue != nil && wire.IsDefaultGroup(names[0]) {
		e = e.ofQueue
		names = []string{strings.TrimPrefix(names[0], wire.DefaultGroupName(""))}
	}
	r := Request{Method: e.Admin.Method, Query: a.Query, Body: a.Body, Repeatable: e.Repeatable || a.idempotent, Long: e.Long}
	path := e.Admin.Path
	if a.byName {
		path = strings.Replace(path, "/{job}", "", 1)
		r.Repeatable = !e.Permit.Change // a repeat could hit a later job of that name
	}
	r.Path = fillWildcards(path, names)
	return r
}

// Sender sends a request, and decodes the JSON of its answer.
type Sender interface {
	Send(ctx context.Context, r Request, answer any) error
}

// Call sends a request, and returns the body of the answer.
func Call[T any](ctx context.Context, s Sender, e Of[T], args Args) (answer T, err error) {
	err = s.Send(ctx, NewRequest(e, args), &answer)
	return answer, err
}

func fillWildcards(path string, names []string) string {
	segments := strings.Split(path, "/")
	for i, s := range segments {
		if strings.HasPrefix(s, "{") {
			segments[i], names = escapeSegment(names[0]), names[1:]
		}
	}
	return strings.Join(segments, "/")
}

// escapeSegment returns any name as one segment of a path. It also escapes "."
// and "..", which would be taken for this segment and the one before.
func escapeSegment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

// UnlessZero returns v as the value of a parameter that is left out for zero.
func UnlessZero[T comparable](v T) string {
	var zero T
	if v == zero {
		return ""
	}
	return fmt.Sprint(v)
}

// RawAnswer takes the body of an answer without parsing it, for a caller that
// only passes it on.
type RawAnswer []byte
