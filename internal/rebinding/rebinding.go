// Package rebinding keeps web pages out of a port that needs no token.
//
// In DNS rebinding, a foreign page makes its own name resolve to the broker.
// The browser then takes the port for the page's origin, and lets the page read
// and change everything. The request gives itself away by the foreign name in
// its Host header.
//
// A port with TLS needs no check, because the browser verifies the name.
package rebinding

import (
	stdnet "net"
	"net/http"
	"slices"
	"strings"
)

// privateSuffixes end names that nobody can register in the public DNS.
var privateSuffixes = []string{".local", ".internal", ".svc", ".home.arpa"}

// Guard says which requests a port trusts. The zero value trusts IP addresses
// and localhost.
type Guard struct {
	// Hosts are further names of the port. A port number in one is ignored.
	Hosts []string
	// Origins are those of the web pages that may use the port, or "*".
	Origins []string
}

// Refuses reports whether a request may come from a rebound page.
//
// On a loopback address every unknown name is refused. On other addresses,
// which include the inside of a container's port mapping, programs use names
// that the broker cannot know. There it refuses only a browser that uses a
// public name.
func (g Guard) Refuses(r *http.Request) bool {
	name := hostOf(r.Host)
	if g.knows(name) {
		return false
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*stdnet.TCPAddr)
	switch {
	case local == nil: // a call within the process
		return false
	case local.IP.IsLoopback():
		return true
	}
	return isPublic(name) && fromPlainPage(r) && !g.allowsPage(r)
}

func (g Guard) knows(name string) bool {
	// Browsers always send a name, and never ask the DNS for localhost.
	if name == "" || name == "localhost" || strings.HasSuffix(name, ".localhost") || stdnet.ParseIP(name) != nil {
		return true
	}
	return slices.ContainsFunc(g.Hosts, func(host string) bool { return hostOf(host) == name })
}

func (g Guard) allowsPage(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" { // a GET to the page's own origin has none
		origin = "http://" + r.Host
	}
	return slices.Contains(g.Origins, origin) || slices.Contains(g.Origins, "*")
}

// isPublic reports whether a name may be in the public DNS. That of a service
// in Docker or Kubernetes is not.
func isPublic(name string) bool {
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(name, suffix) }
	return strings.Contains(name, ".") && !slices.ContainsFunc(privateSuffixes, hasSuffix)
}

// fromPlainPage reports whether a browser may have sent r without TLS. It looks
// only at headers that a script cannot remove.
func fromPlainPage(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	switch {
	case strings.HasPrefix(origin, "http://"):
		return true
	case r.Header.Get("Sec-Fetch-Mode") != "":
		// Browsers send it only over TLS, here to a proxy, and scripts cannot
		// add it. The fetch of Node.js always sends it.
		return false
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return origin != ""
	}
	return origin != "" || r.Header["Accept-Language"] != nil
}

// hostOf returns the host of "host" or "host:port", without brackets, in lower
// case and without a final dot.
func hostOf(address string) string {
	host, _, err := stdnet.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
