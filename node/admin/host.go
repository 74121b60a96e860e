package admin

import (
	stdnet "net"
	"net/http"

	"github.com/mortarmq/mortarmq/internal/rebinding"
	"github.com/mortarmq/mortarmq/wire"
)

const textUnknownHost = "the Host header names an unknown host: use an IP address, localhost, or the host in listen_admin; " +
	"to open the console under a public name, add its origin to http_allowed_origins"

// checkHost refuses requests that may come from a foreign web page whose name
// was made to resolve to this port (DNS rebinding).
func (h *handler) checkHost(next http.Handler) http.Handler {
	guard := rebinding.Guard{Hosts: []string{h.listenAddr}, Origins: h.options.Origins}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if h.needsHostCheck(r) && guard.Refuses(r) {
			f := newFailure(wire.CodeAuthFailed, textUnknownHost)
			f.status = http.StatusForbidden
			f.reply(w)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// needsHostCheck reports whether a rebound page could gain something by r.
func (h *handler) needsHostCheck(r *http.Request) bool {
	o := &h.options
	// With TLS the browser verifies the name. The node that relays a request
	// has checked it already.
	if o.TLS != nil || cameOverRelay(r.Context()) {
		return false
	}
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(*stdnet.TCPAddr); ok && local.IP.IsLoopback() {
		return true
	}
	// A page has no token. If that keeps it from messages and changes, the
	// console may be opened under any name.
	tokenProtects := o.Users != nil || len(o.TokenDigests) > 0 && !o.AnonymousRead
	return !tokenProtects
}
