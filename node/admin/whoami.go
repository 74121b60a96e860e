package admin

import (
	"net/http"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire/api"
)

// whoami answers from the rules alone, so it does
// not tell whether the topic exists.
func (h *handler) whoami(w http.ResponseWriter, r *http.Request) {
	_, given := bearer(r)
	me := api.Identity{Login: "none", May: []string{"watch", "read", "operate", "publish"}}
	switch {
	case h.options.Users != nil:
		login := h.login(r)
		if login == nil { // the users were reloaded behind the guard
			h.refuseToken(w, r, "this broker requires the token of a user")
			return
		}
		me = api.Identity{Login: "users", User: login.Name, May: mayDo(login.User, r.URL.Query().Get("topic"))}
	case len(h.options.TokenDigests) == 0:
	case !given:
		me = api.Identity{Login: "tokens", May: []string{"watch"}}
		if h.mayReadMessages(r) {
			me.May = append(me.May, "read")
		}
	case !h.hasToken(r):
		// It pauses as every refusal does, so guessing is no faster here.
		h.refuseToken(w, r, "the token is wrong")
		return
	default:
		me.Login = "tokens"
	}
	reply(w, http.StatusOK, me)
}

// mayDo returns Identity.May of a user.
func mayDo(u *access.User, topic string) []string {
	has := func(rights access.Rights) bool {
		return u.OperatesAll() || topic != "" && u.May(rights, topic)
	}
	may := []string{}
	if u.Monitor || has(endpoint.Reading) {
		may = append(may, "watch")
	}
	if has(endpoint.Reading) {
		may = append(may, "read")
	}
	if has(access.Operate) {
		may = append(may, "operate")
	}
	if has(access.Operate) && has(access.Publish) {
		may = append(may, "publish")
	}
	return may
}
