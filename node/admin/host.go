package admin

import (
	stdnet "net"
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
)

// checkHost refuses requests over the loopback interface whose Host header
// names another host. It is against DNS rebinding: a page from elsewhere, whose
// name was made to lead to 127.0.0.1, could read and change everything through
// a browser on this machine. An address, localhost and the name in listen_admin
// are accepted. Over other interfaces every name is: the broker does not know
// its names in the network. With TLS the browser checks the name, and of a
// relayed request the node that took it.
func (h *handler) checkHost(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		checked := h.options.TLS != nil || cameOverRelay(r.Context())
		if !checked && overLoopback(r) && !h.isOurHost(r.Host) {
			f := newFailure(wire.CodeAuthFailed, "the Host header names an unknown host: use an IP address, localhost, or the host in listen_admin")
			f.status = http.StatusForbidden
			f.reply(w)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// overLoopback reports whether the request came to a loopback address.
func overLoopback(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(stdnet.Addr)
	if !ok {
		return false
	}
	tcp, ok := local.(*stdnet.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// isOurHost reports whether a Host header, with or without a port, is accepted.
// An empty one is: browsers always send it.
func (h *handler) isOurHost(host string) bool {
	name := hostOf(host)
	return name == "" || name == "localhost" || name == h.hostName || stdnet.ParseIP(name) != nil
}

// hostOf returns the host of "host" or "host:port", without brackets, in lower
// case and without a final dot.
func hostOf(address string) string {
	host, _, err := stdnet.SplitHostPort(address)
	if err != nil {
		host = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
