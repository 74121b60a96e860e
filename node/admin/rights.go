package admin

import (
	"context"
	"crypto/sha256"
	"net/http"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// opening opens a route to users who do not operate all topics. A route without
// one is closed to them, and so is a parameter that it does not list. So what
// is added to the port is closed until somebody has thought about it here.
type opening struct {
	rights  access.Rights // one of them on the topic that a query names, and on that of its group
	monitor bool          // a monitor needs no right
	public  bool          // it needs no token
	params  string
	body    bool // the request may have one
}

// openings are by the pattern of a route.
var openings = map[string]opening{
	"GET /healthz":                          {monitor: true, public: true},
	"GET /livez":                            {monitor: true, public: true},
	"GET /readyz":                           {monitor: true, public: true},
	"GET /v1/broker":                        {monitor: true, rights: access.Any},
	"GET /v1/leader":                        {monitor: true, rights: access.Any},
	"GET /metrics":                          {monitor: true},
	"GET /stats":                            {monitor: true, params: "topic group queue section"},
	"GET /v1/topics":                        {monitor: true, rights: access.Any},
	"GET /v1/topics/{name...}":              {monitor: true, rights: access.Any},
	"GET /v1/groups":                        {monitor: true, rights: access.Any, params: "topic"},
	"GET /v1/groups/{name}":                 {monitor: true, rights: reading},
	"GET /v1/explain":                       {monitor: true, rights: reading, params: "topic partition group queue"},
	"GET /v1/tail":                          {rights: reading, params: "topic from back max"},
	"GET /v1/whoami":                        {monitor: true, rights: access.Any, params: "topic"},
	"GET /v1/overview":                      {monitor: true, rights: reading, params: "topic search sort reverse skip max"},
	"GET /v1/history":                       {monitor: true, rights: reading, params: "topic after"},
	"GET /v1/search":                        {rights: reading, params: "topic partition from back time key header text max cut"},
	"GET /v1/dlq/search":                    {rights: reading, params: "topic partition from key header text error max cut"},
	"GET /v1/dlq/errors":                    {rights: reading, params: "topic from key header text"},
	"GET /v1/message":                       {monitor: true, rights: reading, params: "topic partition sequence"},
	"POST /v1/topics/{name}/messages":       {rights: access.Operate, body: true},
	"GET /v1/dlq":                           {rights: reading, params: "topic state from max values"},
	"POST /v1/groups/{name}/reset":          {rights: access.Operate, params: "to"},
	"POST /v1/groups/{name}/reset/selected": {rights: access.Operate, params: "to partition dry_run"},
	"POST /v1/topics/{name}/settings":       {rights: access.Operate, params: settingNames},
	"POST /v1/groups/{name}/settings":       {rights: access.Operate, params: settingNames},
	"DELETE /v1/groups/{name}":              {rights: access.Operate},
	"POST /v1/dlq/{name}/redrive":           {rights: access.Operate},
	"POST /v1/dlq/{name}/redrive/selected":  {rights: access.Operate, params: "group queue partition first last limit to only_failed_group"},
	"POST /v1/dlq/{name}/purge/selected":    {rights: access.Operate, params: "group queue partition first last limit"},
	"POST /v1/dlq/{name}/purge":             {rights: access.Operate},

	"PUT /v1/topics/{name}":                       {rights: access.Create, body: true},
	"PATCH /v1/topics/{name}":                     {rights: access.Operate, body: true},
	"POST /v1/groups/{name}/purge":                {rights: access.Operate},
	"GET /v1/queues":                              {monitor: true, rights: access.Any, params: "prefix dead_letter_topic after max"},
	"GET /v1/queues/{name}":                       {monitor: true, rights: access.Any},
	"GET /v1/queues/{name}/group":                 {monitor: true, rights: reading},
	"POST /v1/queues/{name}/group/settings":       {rights: access.Operate, params: settingNames},
	"POST /v1/queues/{name}/group/reset":          {rights: access.Operate, params: "to"},
	"POST /v1/queues/{name}/group/reset/selected": {rights: access.Operate, params: "to partition dry_run"},
	"POST /v1/queues/{name}/group/purge":          {rights: access.Operate},
	"DELETE /v1/queues/{name}/group":              {rights: access.Operate},
	"GET /v1/queues/{name}/letters":               {rights: reading, params: "state from max values"},
	"POST /v1/queues/{name}/redrive":              {rights: access.Operate, params: "to limit from until"},
}

const reading = access.Consume | access.Operate

// settingNames stands for all parameters: the handler takes only settings.
const settingNames = "*"

// showsMessages reports whether the route is one that consumers may read and
// monitors may not.
func (o opening) showsMessages() bool { return o.rights == reading && !o.monitor }

// covers reports whether the opening lists all that a request has.
func (o opening) covers(r *http.Request) bool {
	for name := range r.URL.Query() {
		if o.params != settingNames && !slices.Contains(strings.Fields(o.params), name) {
			return false
		}
	}
	return r.ContentLength == 0 || o.body
}

// scopeKey finds the access.Scope of a request in its context. A request
// without one may ask the node everything.
type scopeKey struct{}

// guard lets only those users through to a route who may use it, and logs their
// changes.
func (h *handler) guard(rt route) http.HandlerFunc {
	o := openings[rt.pattern]
	return func(w http.ResponseWriter, r *http.Request) {
		if h.options.Users == nil {
			if o.showsMessages() && !h.mayReadMessages(r) {
				h.refuseToken(w, r, "reading messages from another machine requires a client token")
				return
			}
			h.audited(access.Nobody, rt.serve)(w, r)
			return
		}
		token, _ := bearer(r)
		user := &access.User{}
		if login := h.options.Users().Find(sha256.Sum256([]byte(token))); login != nil {
			user = login.User
		} else if !o.public {
			h.refuseToken(w, r, "this broker requires the token of a user")
			return
		}
		serve := rt.serve
		switch {
		case user.OperatesAll(), user.Monitor && o.monitor && o.covers(r):
		case o.public, o.rights != 0 && o.covers(r):
			r = r.WithContext(context.WithValue(r.Context(), scopeKey{}, &access.Scope{User: user, Rights: o.rights}))
		default:
			serve = func(w http.ResponseWriter, _ *http.Request) { newFailure(wire.CodeNotPermitted, "").reply(w) }
		}
		h.audited(user.Name, serve)(w, r)
	}
}

// scopeOf returns the scope of a request, or nil.
func scopeOf(ctx context.Context) *access.Scope {
	s, _ := ctx.Value(scopeKey{}).(*access.Scope)
	return s
}

// mayRead reports whether the caller may see keys and values of a topic. A
// monitor may not.
func (h *handler) mayRead(r *http.Request, topic string) bool {
	if h.options.Users == nil {
		return h.mayReadMessages(r)
	}
	token, _ := bearer(r)
	login := h.options.Users().Find(sha256.Sum256([]byte(token)))
	return login != nil && login.May(reading, topic)
}

// hideOthers removes from the lists of an answer what is outside the scope.
func hideOthers(s *access.Scope, a *inspect.Answer) {
	a.Topics = slices.DeleteFunc(a.Topics, func(t inspect.TopicInfo) bool { return !s.Has(t.Name) })
	a.Groups = slices.DeleteFunc(a.Groups, func(g inspect.GroupInfo) bool { return !s.Has(g.Topic) })
}

// brokerFor returns what a request may know of the broker. With a scope that is
// enough for a probe and to find the leader. The rest may name topics.
func brokerFor(r *http.Request, b Broker) Broker {
	if scopeOf(r.Context()) == nil {
		return b
	}
	return Broker{NodeID: b.NodeID, Level: b.Level, Serving: b.Serving, Role: b.Role, LeaderEpoch: b.LeaderEpoch}
}
