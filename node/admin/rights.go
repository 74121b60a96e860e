package admin

import (
	"context"
	"crypto/sha256"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// covers reports whether the permit of a route extends to all that a request
// has. It does not extend to a parameter that the table lacks, so a new one is
// closed to most users until it is listed there.
func (rt *route) covers(r *http.Request) bool {
	for name := range r.URL.Query() {
		listed := slices.Contains(rt.Admin.Params, endpoint.AnySetting) || slices.Contains(rt.Admin.Params, name)
		if !listed || slices.Contains(rt.Permit.Reserved, name) {
			return false
		}
	}
	return r.ContentLength == 0 || rt.Body != nil
}

// scopeKey finds the access.Scope of a request in its context. A request
// without one may ask the node everything.
type scopeKey struct{}

// guard lets only those users through to a route who may use it, and logs their
// changes.
func (h *handler) guard(rt route) http.HandlerFunc {
	p := rt.Permit
	if p.Change {
		rt.serve = h.requireToken(rt.serve)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		r = withParams(r, rt.Admin.Params...)
		if h.options.Users == nil {
			if p.ShowsData && !h.mayReadMessages(r) {
				h.refuseToken(w, r, "reading messages from another machine requires a client token")
				return
			}
			h.audited(access.Nobody, rt.serve)(w, r)
			return
		}
		user := &access.User{}
		if login := h.login(r); login != nil {
			user = login.User
		} else if !p.Public {
			h.refuseToken(w, r, "this broker requires the token of a user")
			return
		}
		serve := rt.serve
		switch {
		case user.OperatesAll(), user.Monitor && p.Monitor && rt.covers(r):
		case p.Public, p.Rights != 0 && rt.covers(r):
			r = r.WithContext(context.WithValue(r.Context(), scopeKey{}, &access.Scope{User: user, Rights: p.Rights}))
		default:
			serve = func(w http.ResponseWriter, _ *http.Request) { newFailure(wire.CodeNotPermitted, "").reply(w) }
		}
		h.audited(user.Name, serve)(w, r)
	}
}

// login returns the caller's login, or nil if it has none or there are no
// users.
func (h *handler) login(r *http.Request) *access.Login {
	if h.options.Users == nil {
		return nil
	}
	digest, isCall := r.Context().Value(digestKey{}).(access.Digest)
	if !isCall {
		token, _ := bearer(r)
		digest = sha256.Sum256([]byte(token))
	}
	return h.options.Users().Find(digest)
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
	login := h.login(r)
	return login != nil && login.May(endpoint.Reading, topic)
}

// hideOthers removes from the lists of an answer what is outside the scope.
func hideOthers(s *access.Scope, a *inspect.Answer) {
	a.Topics = slices.DeleteFunc(a.Topics, func(t inspect.TopicInfo) bool { return !s.Has(t.Name) })
	a.Groups = slices.DeleteFunc(a.Groups, func(g inspect.GroupInfo) bool { return !s.Has(g.Topic) })
}

// brokerFor returns the part of b that the caller may see. A caller with a
// scope gets enough for a probe and to find the leader, because the other
// fields may name topics.
func brokerFor(r *http.Request, b Broker) Broker {
	if scopeOf(r.Context()) == nil {
		return b
	}
	return Broker{NodeID: b.NodeID, Level: b.Level, Serving: b.Serving, Role: b.Role, LeaderEpoch: b.LeaderEpoch}
}
