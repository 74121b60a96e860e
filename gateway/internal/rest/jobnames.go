package rest

import (
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire"
)

// queryText returns a parameter, and whether it is there.
func (r request) queryText(name string) text { return text{r.query.Get(name), r.query.Has(name)} }

// nameMessage gives a message its name, if it has one. An empty name is
// refused: its sender would count on a uniqueness that it does not get.
func nameMessage(m *client.Message, name, replace text) error {
	m.Name, m.Replace = name.content, replace.content == "true"
	switch {
	case replace.given && !m.Replace && replace.content != "false":
		return service.Invalid("replace must be true or false, not %.40q", replace.content)
	case m.Replace && !name.given:
		return service.Invalid("replace needs a name")
	case name.given && wire.CheckJobName(m.Name) != nil:
		return service.Invalid("name: %v", wire.ErrJobName)
	}
	return nil
}

// orNamed serves a request about many jobs, unless it has a name. That stands
// for the id of one.
func orNamed(many, one func(request) error) func(request) error {
	return func(r request) error {
		switch {
		case !r.query.Has("name") && r.query.Has("wait"):
			return service.Invalid("wait needs a name or a job's id")
		case !r.query.Has("name"):
			return many(r)
		case wire.CheckJobName(r.query.Get("name")) != nil:
			return service.Invalid("name: %v", wire.ErrJobName)
		case r.query.Has("state") || r.query.Has("key") || r.query.Has("after") || r.query.Has("max"):
			return service.Invalid("a name stands for one job: leave out state, key, after and max")
		}
		return one(r)
	}
}
