package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	stdnet "net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/wire"
)

// authFailPause is how long a wrong token waits for its refusal (errors.md,
// 0006).
const authFailPause = wire.AuthFailDelayMillis * time.Millisecond

// requireToken refuses requests that have none of the configured tokens, and
// those that a browser makes for a page of another origin.
func (h *handler) requireToken(next http.HandlerFunc) http.HandlerFunc {
	origin := http.NewCrossOriginProtection()
	return func(w http.ResponseWriter, r *http.Request) {
		if err := origin.Check(r); err != nil {
			f := newFailure(wire.CodeAuthFailed, "web pages of another origin may not change anything here")
			f.status = http.StatusForbidden
			f.reply(w)
			return
		}
		if !h.hasToken(r) {
			h.refuseToken(w, r, "a change requires a client token")
			return
		}
		next(w, r)
	}
}

// hasToken compares the token's digest with every configured digest, in
// constant time.
func (h *handler) hasToken(r *http.Request) bool {
	if len(h.options.TokenDigests) == 0 {
		return true
	}
	token, ok := bearer(r)
	if !ok {
		return false
	}
	digest := sha256.Sum256([]byte(token))
	found := 0
	for i := range h.options.TokenDigests {
		found |= subtle.ConstantTimeCompare(digest[:], h.options.TokenDigests[i][:])
	}
	return found == 1
}

// mayReadMessages reports whether a caller may see the contents of messages on
// a broker without users.
func (h *handler) mayReadMessages(r *http.Request) bool {
	return h.options.AnonymousRead || fromBrokerMachine(r) || h.hasToken(r)
}

// isStranger reports whether a caller is served without a token, though the
// contents of messages need one. It learns no id of a job.
func (h *handler) isStranger(r *http.Request) bool {
	return h.options.Users == nil && !h.mayReadMessages(r)
}

// fromBrokerMachine reports whether the caller runs on this machine, or reached
// the node that relays the request over loopback.
func fromBrokerMachine(r *http.Request) bool {
	// A proxy on this machine connects from here, but its caller is elsewhere.
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip"} {
		if r.Header[name] != nil {
			return false
		}
	}
	address, _, _ := strings.Cut(r.RemoteAddr, " ") // a relay appends "via node N"
	remote, err := netip.ParseAddrPort(address)
	if err != nil {
		return false
	}
	// A connection to one of the machine's own addresses comes from that one.
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*stdnet.TCPAddr)
	return remote.Addr().IsLoopback() || local != nil && local.IP.Equal(remote.Addr().AsSlice())
}

// bearer returns the token of a request, if it has one.
func bearer(r *http.Request) (string, bool) {
	// The scheme is not case-sensitive (RFC 9110, 11.1).
	scheme, token, ok := strings.Cut(r.Header.Get("Authorization"), " ")
	if !ok || !strings.EqualFold(scheme, "Bearer") {
		return "", false
	}
	return strings.TrimLeft(token, " "), true
}

// refuseToken answers a request without a valid token, after a pause.
func (h *handler) refuseToken(w http.ResponseWriter, r *http.Request, why string) {
	if h.options.Log != nil {
		h.limits.wrongTokens.Log(h.options.Log, "a wrong or missing token was refused", "port", "admin", "remote", r.RemoteAddr)
	}
	select {
	case <-time.After(authFailPause):
	case <-r.Context().Done():
	}
	w.Header().Set("WWW-Authenticate", "Bearer")
	newFailure(wire.CodeAuthFailed, why+": send Authorization: Bearer TOKEN, or use mortarmq --token-file").reply(w)
}
