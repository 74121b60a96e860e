package admin

import (
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/wire"
)

// params are the parameters of a question. They keep the first fault that is
// found in them, so a handler reads them all and checks once.
type params struct {
	url.Values
	failure *failure
}

// readParams refuses a parameter that the route does not list: a misspelt
// filter would otherwise match everything.
func readParams(r *http.Request) *params {
	names := paramNames(r)
	v, err := url.ParseQuery(r.URL.RawQuery)
	p := &params{Values: v}
	if err != nil {
		p.fail("%v", err)
	}
	for name := range v {
		if !slices.Contains(names, name) {
			p.fail("there is no parameter %q; there are %s", name, strings.Join(names, ", "))
		}
	}
	return p
}

func (p *params) fail(format string, args ...any) {
	if p.failure == nil {
		p.failure = badRequest(format, args...)
	}
}

// required returns a parameter that must not be empty.
func (p *params) required(name string) string {
	if p.Get(name) == "" {
		p.fail("%s is missing", name)
	}
	return p.Get(name)
}

// number returns a parameter, or fallback if it is missing.
func (p *params) number(name string, fallback, low, high uint64) uint64 {
	if p.Get(name) == "" {
		return fallback
	}
	n, err := strconv.ParseUint(p.Get(name), 10, 64)
	if err != nil || n < low || n > high {
		p.fail("%s must be a number from %d to %d, not %q", name, low, high, p.Get(name))
		return fallback
	}
	return n
}

// sequences returns a list of numbers.
func (p *params) sequences(name string) []uint64 {
	list, err := sequences(p.Get(name), name)
	if err != nil {
		p.fail("%v", err)
	}
	return list
}

// jobIDs parses the ids of jobs.
func (p *params) jobIDs(texts []string) []wire.JobID {
	ids := make([]wire.JobID, len(texts))
	for i, text := range texts {
		id, err := wire.ParseJobID(text)
		if err != nil {
			p.fail("%.60q: %v", text, err)
		}
		ids[i] = id
	}
	return ids
}

// readBody decodes the JSON body of a request. It stops at the first list or
// map that is over its limit.
func readBody(w http.ResponseWriter, r *http.Request, into any, example string) *failure {
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyBytesMax))
	if err == nil {
		err = boundedjson.Decode(data, into)
	}
	if err != nil {
		return badRequest("the body must be JSON such as %s: %v", example, err)
	}
	return nil
}
